import type { Agreement } from '../../outer/agreement.ts';
import { type Fragment, unpack } from '../../outer/fragments/fragments.ts';
import type { OuterRates } from '../../outer/strategies.ts';
import { wordsOf } from '../../privacy/secure-sum/fixed-point.ts';
import type { EncodedFragment } from '../../protocol/frame.ts';
import { FloatFiles, type FloatFolder } from '../../util/float-files.ts';
import type { Floats } from '../../util/floats.ts';
import { ThreadClient } from '../../util/threads.ts';
import {
  Aggregation,
  type AggregationSettings,
  type ChunkSum,
  type MaskedSumInput,
  type UnmaskedSum,
  type UpdateNorm,
} from './aggregation.ts';
import { needsMaskThreads, sumMasksInThreads } from './mask-threads.ts';
import { type AggregationState, piecesOf, type StatePart, type StatePieces } from './state-pieces.ts';

/** The encoded broadcast, and the averaged float32 pseudo-gradient with its hash, for the store. */
export interface MergeResult {
  readonly encoded: EncodedFragment;
  readonly delta: Uint8Array<ArrayBuffer>;
  /** Set if the merge copied one island's parameters, which `delta` then holds. */
  readonly isCopy?: true;
  readonly hash: string;
  readonly agreement: Agreement;
  /** The fraction of updates whose norm was within the adaptive clipping bound. */
  readonly within?: number;
}

/** The version of a fragment, and the hash of its float32 parameters. */
export interface Digest {
  readonly version: number;
  readonly hash: string;
}

/** Where the outer optimizer's and the codec's arrays are kept if they have at least `minBytes`. */
export interface OnDisk extends FloatFolder {
  readonly minBytes: number;
}

const BUFFER_BYTES = 2 ** 30;

const outerStepsOf = ({ steps, skipped = [] }: StatePieces): readonly number[] =>
  steps.map((version, fragment) => version - (skipped[fragment] ?? 0));

/** Runs `Aggregation` in a worker thread, so that merges do not block heartbeats and messages. Calls run in order. */
export class WorkerAggregation {
  readonly fragments: readonly Fragment[];
  /** Maximum size in bytes of an update, by fragment. */
  readonly mostBytes: readonly number[];
  readonly #isWhole: boolean;
  /** An all-gather keeps views of a snapshot for each joining island, which on disk would be copies. */
  readonly #isButterfly: boolean;
  readonly #thread = new ThreadClient(new URL('./aggregation-thread', import.meta.url), 'aggregation', undefined, {
    sharesFiles: true,
  });
  readonly #files = new FloatFiles();
  #skipped: readonly number[] = [];

  private constructor(fragments: readonly Fragment[], settings: AggregationSettings) {
    this.fragments = fragments;
    this.#isWhole = settings.secureAggregation?.whole === true;
    this.#isButterfly = settings.topology === 'butterfly';
    this.mostBytes = fragments.map((fragment) => Aggregation.mostBytes(fragment, settings));
  }

  /**
   * @param state named arrays or pieces; either is streamed to the thread
   * @param bufferBytes memory for pending updates of all fragments; the rest spills to disk
   * @param disk default: all state is in memory
   * @throws HelioError HELIO-3001 if the state does not fit the fragments
   */
  static async begin(
    fragments: readonly Fragment[],
    settings: AggregationSettings,
    state: StatePieces | (Pick<AggregationState, 'parameters'> & Partial<AggregationState>),
    bufferBytes = BUFFER_BYTES,
    disk?: Omit<OnDisk, 'table'>,
  ): Promise<WorkerAggregation> {
    const aggregation = new WorkerAggregation(fragments, settings);
    const thread = aggregation.#thread;
    try {
      const onDisk = disk && { ...disk, table: aggregation.#files.table };
      const source: StatePieces =
        'pieces' in state ? state : { steps: state.steps ?? [], pieces: piecesOf(fragments, state) };
      aggregation.#skipped = source.skipped ?? [];
      await thread.call('begin', [fragments, settings, outerStepsOf(source), bufferBytes, onDisk]);
      await aggregation.#place(source);
    } catch (error) {
      await aggregation.close();
      throw error;
    }
    return aggregation;
  }

  /**
   * Replaces all tensors with a saved state, and drops the pending updates. The outer optimizer and the tail average
   * continue at that state's step, and the versions at `versions`.
   *
   * @throws HelioError HELIO-3001 if the state is damaged; the tensors are then unusable
   */
  async restore(state: StatePieces, versions: readonly number[]): Promise<void> {
    const steps = outerStepsOf(state);
    this.#skipped = versions.map((version, fragment) => version - (steps[fragment] ?? 0));
    await this.#thread.call('reset', [steps]);
    await this.#place(state);
  }

  async #place({ pieces }: StatePieces): Promise<void> {
    for await (const piece of pieces) await this.#thread.call('place', [piece], [piece.data.buffer]);
    await this.#thread.call('placed', []);
  }

  /** By fragment: the difference between its version and its outer steps. Empty before the first rollback. */
  get skipped(): readonly number[] {
    return this.#skipped;
  }

  /** @throws HelioError HELIO-4004 if the update cannot be decoded. @see Aggregation.contribute */
  contribute(fragment: number, island: string, encoded: EncodedFragment, maxNorm: number): Promise<UpdateNorm> {
    return this.#thread.call('contribute', [fragment, island, encoded, maxNorm], [encoded.payload.buffer]);
  }

  merge(...given: Parameters<Aggregation['merge']>): Promise<MergeResult> {
    return this.#thread.call('merge', given);
  }

  /** @throws HelioError HELIO-4004 if the payload's size does not match the fragment */
  contributeMasked(fragment: number, session: string, island: string, payload: Uint8Array<ArrayBuffer>): Promise<void> {
    return this.#thread.call('contributeMasked', [fragment, session, island, payload], [payload.buffer]);
  }

  /** A large set of masks is first summed in other threads. No other call may be made meanwhile. */
  mergeSum(fragment: number, sum: UnmaskedSum): Promise<MergeResult> {
    const merge = (masks: MaskedSumInput['masks']): Promise<MergeResult> =>
      this.#thread.call('mergeSum', [fragment, { ...sum, masks }]);
    const words = wordsOf(this.fragments[fragment]!.elements);
    // Federated analytics adds its masks with carry, two words per integer, so threads cannot sum them in parallel.
    return !this.#isWhole && needsMaskThreads(sum.masks, words)
      ? sumMasksInThreads(sum.masks, words).then(merge)
      : merge(sum.masks);
  }

  /** @throws HelioError HELIO-4004 if the chunk sum has the wrong size. @see Aggregation.takeChunk */
  takeChunk(fragment: number, sum: ChunkSum): Promise<boolean> {
    return this.#thread.call('takeChunk', [fragment, sum], [sum.payload.buffer]);
  }

  dropChunks(fragment: number): Promise<void> {
    return this.#thread.call('dropChunks', [fragment]);
  }

  mergeReduced(...given: Parameters<Aggregation['mergeReduced']>): Promise<MergeResult> {
    return this.#thread.call('mergeReduced', given);
  }

  /** Replays a committed outer step. @param delta is transferred to the thread */
  follow(fragment: number, delta: Uint8Array, rates?: OuterRates, isCopy = false): Promise<void> {
    const { buffer, byteLength } = delta;
    const own = byteLength === buffer.byteLength ? (delta as Uint8Array<ArrayBuffer>) : delta.slice();
    return this.#thread.call('follow', [fragment, own, rates, isCopy], [own.buffer]);
  }

  /** A fragment's version and hash, after all merges requested so far. */
  async digest(fragment: number): Promise<Digest> {
    const skipped = this.#skipped[fragment] ?? 0;
    const { version, hash } = await this.#thread.call<Digest>('digest', [fragment]);
    return { version: version + skipped, hash };
  }

  whole(fragment: number): Promise<EncodedFragment> {
    return this.#thread.call('whole', [fragment]);
  }

  sample(fragment: number, indices: readonly number[]): Promise<Float32Array> {
    return this.#thread.call('sample', [fragment, indices]);
  }

  /** A copy of a fragment's parameters, on disk if it is large. The caller releases it. */
  snapshot(fragment: number): Promise<Floats> {
    return this.#thread.call('snapshot', [fragment, !this.#isButterfly]);
  }

  elements(part: StatePart, fragment: number): Promise<number> {
    return this.#thread.call('elements', [part, fragment]);
  }

  /** Copies a range of one state array, such as parameters or momentum. No merge may run between related reads. */
  read(part: StatePart, fragment: number, begin: number, end: number): Promise<Float32Array> {
    return this.#thread.call('read', [part, fragment, begin, end]);
  }

  /** Versions, by fragment: the outer steps taken, and those {@link skipped}. */
  async steps(): Promise<readonly number[]> {
    const steps = await this.#thread.call<readonly number[]>('steps', []);
    return steps.map((taken, fragment) => taken + (this.#skipped[fragment] ?? 0));
  }

  /** Tail averaging, if enabled: replaces the parameters with the running average of the merged models. */
  settle(): Promise<void> {
    return this.#thread.call('settle', []);
  }

  /** Transfers the final parameters out of the thread, by name. No call may follow. */
  async takeResult(): Promise<ReadonlyMap<string, Float32Array>> {
    await this.settle();
    const parameters = new Map<string, Float32Array>();
    for (const [fragment, layout] of this.fragments.entries()) {
      const packed = await this.#thread.call<Float32Array>('takeParameters', [fragment]);
      for (const [name, data] of unpack(layout, packed)) parameters.set(name, data);
    }
    return parameters;
  }

  async close(): Promise<void> {
    await this.#thread.end();
    this.#files.close();
  }
}
