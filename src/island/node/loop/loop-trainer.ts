import type { DataOffer } from '../../../exchange/protocol/delivery.ts';
import type { Manifest } from '../../../exchange/protocol/manifest.ts';
import { areSameBatches, batchAt, type Ranges, sliceRanges } from '../../../exchange/protocol/ranges.ts';
import { maxTokensPerStep, unitOf } from '../../../exchange/protocol/run-file/job.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import type { Evaluation } from '../../../ml/training/trainer.ts';
import { HelioError } from '../../../util/errors.ts';
import type { Floats } from '../../../util/floats.ts';
import { integer } from '../../../util/format.ts';
import type { Thread } from '../../../util/remote-calls.ts';
import type { FragmentClock } from '../../core/fragment-clock.ts';
import type { ExchangeState } from '../../core/fragment-exchange.ts';
import type { Keep } from '../../core/state.ts';
import type { Assignment, IslandTrainer, KeptProgress, StepGrant, TakenSteps } from '../../core/trainer-interface.ts';
import type { OpenedBatches } from './batch-reader.ts';
import type { Disclosure } from './disclosure.ts';
import type { LoopChannel } from './loop-channel.ts';
import type { LoopOptions, Poll } from './messages.ts';
import { restoredClock, storedClock } from './stored-clocks.ts';

export interface LoopParts {
  readonly channel: LoopChannel;
  readonly options: LoopOptions;
  readonly disclosure: Disclosure;
  readonly job: Job;
  readonly manifest: Manifest;
  /** The thread with the `BatchReader`; undefined for a loop that reads its own data. */
  readonly batches: Thread | undefined;
  say(sentence: string): void;
}

/** An array in the loop's `Buffers`. Null stands for the arrays of the slice owners. */
export type LoopArray = { readonly buffer: string } | null;

const MAX_REPORTED_LOSS = 1e300;
const MAX_TIMER_MS = 2 ** 31 - 1;
/** The session interrupts a grant after a second, so its last step may begin that late. */
const GRANT_MS = 1_000;

const bounded = (value: number): number => Math.max(-MAX_REPORTED_LOSS, Math.min(MAX_REPORTED_LOSS, value));

/**
 * Calls a Python training loop (`python/src/heliotrope/torch/loop.py`) whose ranks hold the global model in slices.
 * `WholeLoopTrainer` adds the transfer of whole fragments.
 */
export class LoopTrainer implements IslandTrainer {
  protected readonly parts: LoopParts;
  #run = '';
  #fragments = 0;
  #examples: number | undefined;
  /** The steps of a restored round. */
  #restoredSteps = 0;
  /** Tokens that were reported before their step. */
  #tokens = 0;
  #isInterrupted = false;
  #expected: Ranges = [];
  readonly #warnings = new Set<string>();

  constructor(parts: LoopParts) {
    this.parts = parts;
  }

  async prepare(assignment: Assignment, _fragments: readonly Floats[]): Promise<void> {
    const { channel, manifest, batches } = this.parts;
    const { run, job, preparation, base, stateFolder: state, data, fragments } = assignment;
    [this.#run, this.#fragments] = [run, fragments.length];
    const opened = await batches?.call<OpenedBatches>('openBatches', [assignment]);
    channel.readBatch = (part, number) => batches!.call('readBatch', [part, number]);
    await channel.call('prepare', {
      ...{ run, job, state, shard: data.shard, tensors: manifest.tensors, data: opened?.data },
      preparation: opened === undefined ? preparation : '',
      base: base !== null && 'file' in base ? base.file : null,
    });
    await channel.call('assign_slices', this.sliceElements);
    this.#examples = opened ? opened.examples : ((await channel.call<number | null>('count_examples')) ?? undefined);
    this.parts.disclosure.explainWeight(job, this.#examples);
  }

  protected get sliceElements(): number | null {
    return this.parts.manifest.sliceElements!;
  }

  /** A fragment's latest global parameters. */
  protected newest(_fragment: number): LoopArray {
    return null;
  }

  async countExamples(): Promise<number | undefined> {
    return this.parts.disclosure.isNoisy ? undefined : this.#examples;
  }

  async train(grant: StepGrant): Promise<TakenSteps> {
    const { channel, options, batches } = this.parts;
    this.#isInterrupted = false;
    if (batches !== undefined) await this.#assignBatches(grant, batches);
    const stalled = Promise.withResolvers<never>();
    const fail = (): void =>
      stalled.reject(
        new HelioError(
          'HELIO-5001',
          `The training loop has taken no step for ${integer(options.stepTimeoutS)} s.`,
          'Check what is blocking it. If a step really takes this long, pass a larger step_timeout_s.',
        ),
      );
    const timer = setTimeout(fail, Math.min(MAX_TIMER_MS, 1000 * options.stepTimeoutS + GRANT_MS));
    const polled = Promise.race([channel.go(this.#isInterrupted ? 1 : grant.steps, grant.place), stalled.promise]);
    return this.#taken(await polled.finally(() => clearTimeout(timer)));
  }

  interrupt(): void {
    this.#isInterrupted = true;
    this.parts.channel.interrupt();
  }

  /** Names the batch of each granted step, and of one more, which the loop requests ahead. */
  #assignBatches({ steps, place, dataLead, assigned }: StepGrant, batches: Thread): Promise<void> {
    if (assigned !== undefined && (assigned.steps === 0 || !areSameBatches(assigned.ranges, this.#expected))) {
      this.#expected = assigned.ranges;
      // A failed thread also fails the next batch.
      batches.call('expectBatches', [sliceRanges(assigned.ranges, assigned.steps)]).catch(() => {});
    }
    const next = Array.from({ length: steps + 1 }, (_, i) =>
      assigned === undefined
        ? [Math.max(0, place + i + dataLead), 0]
        : [batchAt(assigned.ranges, assigned.steps + i), (assigned.steps + i + 1) * (assigned.scheduleStride - 1)],
    );
    const known = next.filter(([batch]) => batch !== undefined);
    return this.parts.channel.call('assign_steps', place, known, assigned?.rateFactor ?? 1);
  }

  #taken({
    steps,
    skippedSteps,
    computeS,
    loss,
    gradNorm,
    learningRate,
    noisySteps,
    saves,
    ...poll
  }: Poll): TakenSteps {
    if (noisySteps !== null) this.parts.disclosure.stepped(noisySteps);
    const tokens = this.#tokens + poll.tokens;
    this.#tokens = steps === 0 ? tokens : 0;
    return {
      ...{ steps, skippedSteps, tokens, saves, skipped: false, computeMs: 1000 * computeS },
      ...{ loss: bounded(loss), gradNorm: bounded(gradNorm) },
      ...(learningRate >= 0 && learningRate < MAX_REPORTED_LOSS && { learningRate }),
      countedTokens: steps === 0 ? 0 : this.#counted(steps, tokens, steps > skippedSteps),
    };
  }

  /** At most the run's batch size per step. */
  #counted(steps: number, tokens: number, hasTrained: boolean): number {
    const { job, options } = this.parts;
    const [unit, max] = [unitOf(job), maxTokensPerStep(job)];
    if (tokens === 0 && hasTrained && options.hasOwnModel)
      this.#warnOnce(
        'none',
        `steps report 0 ${unit}, so this island has little weight in merges: pass tokens= to join()`,
      );
    if (tokens > steps * max)
      this.#warnOnce(
        'many',
        `a step here has ${integer(Math.floor(tokens / steps))} ${unit}; the run counts only ${integer(max)} of them, its own batch size`,
      );
    // In a secure sum, steps without tokens count as empty, and the sum would never be opened.
    return Math.max(Math.min(tokens, steps * max), job.outer.secureAggregation === undefined ? 0 : steps);
  }

  #warnOnce(kind: string, sentence: string): void {
    if (!this.#warnings.has(kind)) this.parts.say(sentence);
    this.#warnings.add(kind);
  }

  /** Copies a fragment's parameters for an upload. Training may resume before `copied` resolves. */
  read(fragment: number, into: LoopArray): Promise<{ readonly copied: Promise<void> }> {
    this.parts.disclosure.recordSteps(this.#run);
    return this.parts.channel.read(fragment, into);
  }

  /** Loads a fragment's latest global parameters into the model. @param from the parameters that `keep` names */
  async apply(fragment: number, keep: Keep, from: LoopArray = null): Promise<void> {
    if (keep.kind === 'share' && keep.share === 1) return;
    const [share, origin] = keep.kind === 'share' ? [keep.share, null] : [keep.scale ?? 1, keep.from];
    await this.parts.channel.call('take', fragment, this.newest(fragment), share, from, origin);
  }

  async evaluate(part: number, of: number): Promise<Evaluation> {
    const newest = this.newest(0) && Array.from({ length: this.#fragments }, (_, fragment) => this.newest(fragment));
    const result = await this.parts.channel.call<Required<Evaluation>>('evaluate', newest, part, of);
    const { lossSum, tokens, correct, base } = result;
    return { lossSum, tokens, ...(correct !== null && { correct }), ...(base !== null && { base }) };
  }

  /** A user's loop stores the island's state only in its own checkpoints. */
  protected stores(checkpoint: string | null): boolean {
    return checkpoint === null || !this.parts.options.hasOwnModel;
  }

  save(checkpoint: string | null, clocks: readonly FragmentClock[], _exchange?: ExchangeState): Promise<void> {
    return this.saveFrom(checkpoint, clocks, null);
  }

  protected async saveFrom(
    checkpoint: string | null,
    clocks: readonly FragmentClock[],
    codecState: readonly LoopArray[] | null,
  ): Promise<void> {
    if (this.stores(checkpoint)) await this.parts.channel.call('save', checkpoint, clocks.map(storedClock), codecState);
  }

  async restore(checkpoint: string | null, versions: readonly number[]): ReturnType<IslandTrainer['restore']> {
    const restored = await this.restoreInto(checkpoint, versions, null);
    return restored && { ...restored, exchange: { residuals: [], memories: [] } };
  }

  /** Unless the checkpoint continues the run's current round, the model gets the global parameters. */
  protected async restoreInto(
    checkpoint: string | null,
    versions: readonly number[],
    codecState: readonly LoopArray[] | null,
  ): Promise<{ readonly clocks: readonly FragmentClock[] | null } | null> {
    type Restored = { readonly clocks: readonly unknown[] | null } | null;
    const restored = await this.parts.channel.call<Restored>('restore', checkpoint, versions, codecState);
    const clocks = restored?.clocks?.map(restoredClock) ?? null;
    if (clocks !== null) this.#restoredSteps = Math.min(...clocks.map(({ steps }) => steps));
    else for (const fragment of versions.keys()) await this.apply(fragment, { kind: 'share', share: 0 });
    return restored && { clocks };
  }

  async skipTo(runStep: number): Promise<number> {
    if (this.parts.options.hasOwnModel) await this.parts.channel.call('go_to', runStep);
    return runStep + this.#restoredSteps;
  }

  async renewData(offer: DataOffer): Promise<void> {
    await this.parts.batches?.call('renewBatches', [offer]);
  }

  step(): never {
    throw new TypeError('a training loop takes its own steps');
  }

  snapshot(_fragment: number): Promise<Float32Array> {
    throw new TypeError('the ranks hold the parameters');
  }

  take(_fragment: number, _parameters: Floats, _kept: KeptProgress): Promise<void> {
    throw new TypeError('the ranks hold the parameters');
  }

  async release(): Promise<void> {}
}
