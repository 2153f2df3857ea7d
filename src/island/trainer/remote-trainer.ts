import type { DataOffer } from '../../exchange/protocol/delivery.ts';
import type { RlBatch, RlPrompts } from '../../exchange/protocol/rl.ts';
import type { SiteMetrics } from '../../exchange/protocol/site-metrics.ts';
import type { Floats, StoredFloats } from '../../util/floats.ts';
import { answerCalls, type Thread, type ThreadPort } from '../../util/remote-calls.ts';
import type { RangePosition } from '../core/assigned-work.ts';
import type { FragmentClock } from '../core/fragment-clock.ts';
import { buffersOf, type ExchangeState } from '../core/fragment-exchange.ts';
import type {
  Assignment,
  GeneratedGroups,
  IslandTrainer,
  KeptProgress,
  LearnedBatch,
  StagedProgress,
} from '../core/trainer-interface.ts';

const RELEASE_TIMEOUT_MS = 10_000;

/** Runs a trainer in a separate thread, so that heartbeats and messages continue while the engine computes. */
export class RemoteTrainer implements IslandTrainer {
  readonly #thread: Thread;
  #isPrepared = false;

  constructor(thread: Thread) {
    this.#thread = thread;
  }

  async prepare(assignment: Assignment, fragments: readonly Floats[]): Promise<void> {
    await this.#thread.call('prepare', [assignment, fragments]);
    this.#isPrepared = true;
  }
  countExamples(): Promise<number | undefined> {
    return this.#thread.call('countExamples', []);
  }
  step(dataLead = 0, mayQueueNext = false, assigned?: RangePosition): ReturnType<IslandTrainer['step']> {
    return this.#thread.call('step', [dataLead, mayQueueNext, assigned]);
  }
  canStage(): Promise<boolean> {
    return this.#thread.call('canStage', []);
  }
  capture(fragment: number): Promise<void> {
    return this.#thread.call('capture', [fragment]);
  }
  readCaptured(fragment: number, begin: number, end: number): Promise<Float32Array<ArrayBuffer>> {
    return this.#thread.call('readCaptured', [fragment, begin, end]);
  }
  stage(fragment: number, id: number, begin: number, piece: Float32Array<ArrayBuffer>): Promise<void> {
    return this.#thread.call('stage', [fragment, id, begin, piece], [piece.buffer]);
  }
  takeStaged(fragment: number, id: number, kept: StagedProgress, place: number): Promise<void> {
    return this.#thread.call('takeStaged', [fragment, id, kept, place]);
  }
  saved(): Promise<void> {
    return this.#thread.call('saved', []);
  }
  generate(request: RlPrompts | null): Promise<GeneratedGroups | null> {
    return this.#thread.call('generate', [request]);
  }
  learn(batch: RlBatch, version: number): Promise<LearnedBatch | null> {
    return this.#thread.call('learn', [batch, version]);
  }
  snapshot(fragment: number): Promise<Float32Array> {
    return this.#thread.call('snapshot', [fragment]);
  }
  snapshotInto(fragment: number, target: StoredFloats): Promise<void> {
    return this.#thread.call('snapshotInto', [fragment, target]);
  }
  take(fragment: number, parameters: Floats, kept: KeptProgress, place: number): Promise<void> {
    return this.#thread.call('take', [fragment, parameters, kept, place]);
  }
  evaluate(part: number, of: number): ReturnType<IslandTrainer['evaluate']> {
    return this.#thread.call('evaluate', [part, of]);
  }
  siteMetrics(): Promise<SiteMetrics | null> {
    return this.#thread.call('siteMetrics', []);
  }
  save(checkpoint: string | null, clocks: readonly FragmentClock[], exchange: ExchangeState): Promise<void> {
    return this.#thread.call('save', [checkpoint, clocks, exchange], buffersOf(exchange));
  }
  restore(checkpoint: string | null, versions: readonly number[]): ReturnType<IslandTrainer['restore']> {
    return this.#thread.call('restore', [checkpoint, versions]);
  }
  skipTo(runStep: number): Promise<number> {
    return this.#thread.call('skipTo', [runStep]);
  }
  renewData(offer: DataOffer): Promise<void> {
    return this.#thread.call('renewData', [offer]);
  }
  stepInputs(handle: number): Promise<Float32Array<ArrayBuffer>> {
    return this.#thread.call('stepInputs', [handle]);
  }
  freeSteps(handles: readonly number[]): Promise<void> {
    return this.#thread.call('freeSteps', [handles]);
  }
  optimizerState(): Promise<Uint8Array<ArrayBuffer> | null> {
    return this.#thread.call('optimizerState', []);
  }
  adoptOptimizer(state: Uint8Array<ArrayBuffer>, ifNewer: boolean): Promise<boolean> {
    return this.#thread.call('adoptOptimizer', [state, ifNewer], [state.buffer]);
  }
  keep(): Promise<string | null> {
    return this.#thread.call('keep', []);
  }
  async release(): Promise<void> {
    // End an unprepared trainer at once: it has no state to lose, and may be blocked waiting for its data.
    if (!this.#isPrepared) return this.#thread.end();
    // A step may be blocked on data from an unreachable host.
    let timer: ReturnType<typeof setTimeout> | undefined;
    const late = new Promise((resolve) => {
      timer = setTimeout(resolve, RELEASE_TIMEOUT_MS);
    });
    await Promise.race([this.#thread.call('release', []), late]).finally(() => clearTimeout(timer));
    await this.#thread.end();
  }
}

/** Serves {@link RemoteTrainer} calls in the worker thread. Snapshots and restored arrays are moved, not copied. */
export function answerAsTrainer(port: ThreadPort, trainer: IslandTrainer): void {
  const handOver = (method: string, result: unknown): readonly ArrayBuffer[] => {
    if (['snapshot', 'readCaptured', 'stepInputs'].includes(method))
      return [(result as Float32Array<ArrayBuffer>).buffer];
    if (method === 'optimizerState' && result !== null) return [(result as Uint8Array<ArrayBuffer>).buffer];
    const restored = method === 'restore' ? (result as Awaited<ReturnType<IslandTrainer['restore']>>) : null;
    return restored === null ? [] : buffersOf(restored.exchange);
  };
  answerCalls(port, trainer, handOver, [
    'readCaptured',
    'stage',
    'saved',
    'stepInputs',
    'freeSteps',
    'dropDataConnections',
    'readBatch',
  ]);
}
