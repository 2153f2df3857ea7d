/**
 * The coordinator's side of the merge workers, which own the run's tensors slice by slice.
 *
 * ```text
 * WorkerAggregation   the run's methods, in the order of their calls (turns.ts)
 *   Uploads           pending updates                    SliceMerges   merges, and what the log keeps of them
 *   SliceState        checkpoints                        merge-replay  logged merges
 *   SliceMap          which worker owns which slice      WorkerPlace   replaces a lost worker
 *   slice-reads       values and hashes across slices
 * SliceWorker         in a thread or process: `Aggregation` on its slices
 * ```
 *
 * Results equal those of whole fragments, except for rounding in a clipped update's norm. Losing a merge thread fails
 * the run if the run has no slices, or if the thread held an upload that the log would not keep.
 */
import type { Fragment } from '../../exchange/outer/fragments/fragments.ts';
import { canSlice, sliceElementsOf } from '../../exchange/outer/slices.ts';
import type { OuterRates } from '../../exchange/outer/strategies.ts';
import { wordsOf } from '../../exchange/privacy/secure-sum/fixed-point.ts';
import type { EncodedFragment } from '../../exchange/protocol/frame.ts';
import { HelioError } from '../../util/errors.ts';
import { FloatFile, FloatFiles, type FloatFolder } from '../../util/float-files.ts';
import type { Floats } from '../../util/floats.ts';
import type { BlobStore } from '../store/blobs.ts';
import type { LoggedMerge } from '../store/merge-log.ts';
import { acceptedCodecsOf } from './accepted-codecs.ts';
import {
  Aggregation,
  type AggregationSettings,
  type ChunkSum,
  type UnmaskedSum,
  type UpdateNorm,
  type Weights,
} from './aggregation.ts';
import { needsMaskThreads, sumMasksInThreads } from './mask-threads.ts';
import { replayDelta, replayLog } from './merge-replay.ts';
import { mergeThreads, threadsFor } from './merge-threads.ts';
import type { MergeWorkers } from './merge-worker.ts';
import type { Encoding } from './slice-calls.ts';
import { eachSlice, SliceMap } from './slice-map.ts';
import { type MergeOptions, type MergeResult, type SliceListener, SliceMerges } from './slice-merges.ts';
import { hashParameters, readRange, readRangeInto, sampleParameters, takeParameters } from './slice-reads.ts';
import { type NamedBlobs, SliceState } from './slice-state.ts';
import { type AggregationState, piecesOf, type StatePart, type StatePieces } from './state-pieces.ts';
import { TransientBlobs } from './transient-blobs.ts';
import { Turns } from './turns.ts';
import { type SlicedUpload, Uploads } from './uploads.ts';
import { WorkerPlace } from './worker-place.ts';

export type { MergeOptions, MergeResult, SentSlice, SliceListener } from './slice-merges.ts';
export type { SlicedUpload } from './uploads.ts';

/** The version of a fragment, and the hash of its float32 parameters. */
export interface Digest {
  readonly version: number;
  readonly hash: string;
}

/** Where the outer optimizer's and the codec's arrays are kept if they have at least `minBytes`. */
export interface OnDisk extends FloatFolder {
  readonly minBytes: number;
}

export interface MergeHosting {
  /** The run's blob store. Without it, fragments are not sliced, and the caller logs each merge. */
  readonly blobs?: BlobStore | undefined;
  /** Default: threads. */
  readonly workers?: MergeWorkers | undefined;
  /** Default: up to one per core, by the model's size. */
  readonly threads?: number | undefined;
  /** False keeps the islands' individual updates out of the log. Default true. */
  readonly logsUploads?: boolean;
}

const BUFFER_BYTES = 2 ** 30;
/** Copies of a larger sliced model are kept on disk. */
const MAX_SNAPSHOT_BYTES = 2 ** 28;

const outerStepsOf = (fragments: readonly Fragment[], { steps, skipped = [] }: StatePieces): number[] =>
  fragments.map((_, fragment) => (steps[fragment] ?? 0) - (skipped[fragment] ?? 0));

export class WorkerAggregation {
  readonly fragments: readonly Fragment[];
  /** Maximum size in bytes of an update, by fragment. */
  readonly mostBytes: readonly number[];
  /** Undefined if every fragment is one slice. */
  readonly sliceElements: number | undefined;
  readonly isRemote: boolean;
  readonly #settings: AggregationSettings;
  readonly #blobs: BlobStore | undefined;
  /** Whether the workers keep checkpoints and the log by slice, from which a lost one is rebuilt. */
  readonly #isDistributed: boolean;
  readonly #disk: OnDisk | undefined;
  readonly #files = new FloatFiles();
  readonly #closing = new AbortController();
  readonly #turns = new Turns();
  readonly #map: SliceMap;
  readonly #state: SliceState;
  readonly #transient: TransientBlobs;
  readonly #uploads: Uploads;
  readonly #merges: SliceMerges;
  /** Hashes of the current parameters, by fragment. */
  readonly #digests = new Map<number, Promise<string>>();
  #skipped: readonly number[] = [];

  private constructor(
    fragments: readonly Fragment[],
    settings: AggregationSettings,
    bufferBytes: number,
    disk: Omit<OnDisk, 'table'> | undefined,
    { blobs, workers: given, threads, logsUploads = true }: MergeHosting,
  ) {
    const sliceElements = blobs && sliceElementsOf(settings, fragments);
    const workers = given ?? mergeThreads(sliceElements ? (threads ?? threadsFor(elementsIn(fragments))) : 1, blobs);
    const { isRemote } = workers;
    if (isRemote && (blobs === undefined || !canSlice(settings, fragments))) throw needsWholeFragments();
    const isDistributed = isRemote || sliceElements !== undefined;
    const open = (place: number): WorkerPlace => new WorkerPlace(workers, place, this.#closing.signal, isDistributed);
    const map = new SliceMap(fragments, sliceElements, isDistributed ? workers.count : 1, open);
    const transient = new TransientBlobs(blobs, this.#turns);
    const uploads = new Uploads({
      ...{ map, transient, isDistributed, turns: this.#turns, accepted: acceptedCodecsOf(settings, fragments) },
      isStored: (fragment, bytes) => isRemote || (isDistributed && this.#merges.expectsToLog(fragment, bytes)),
    });
    const setup = { settings, disk, bufferBytes: isRemote ? bufferBytes : bufferBytes / map.places.length };
    this.fragments = fragments;
    this.mostBytes = fragments.map((fragment) => Aggregation.mostBytes(fragment, settings));
    this.sliceElements = sliceElements;
    this.isRemote = isRemote;
    this.#settings = settings;
    this.#blobs = blobs;
    this.#isDistributed = isDistributed;
    this.#disk = disk && { ...disk, table: this.#files.table };
    this.#map = map;
    this.#state = new SliceState(map, setup, isDistributed);
    this.#transient = transient;
    this.#uploads = uploads;
    this.#merges = new SliceMerges({
      ...{ map, uploads, transient, settings, isDistributed },
      hasBlobs: blobs !== undefined,
      mayLogUploads: logsUploads,
    });
  }

  /**
   * @param state named arrays or pieces; either is streamed to the workers
   * @param bufferBytes memory for pending updates, per machine; the rest spills to disk
   * @param disk default: all state is in memory
   * @throws HelioError HELIO-3001 if the state does not fit the fragments
   */
  static async begin(
    fragments: readonly Fragment[],
    settings: AggregationSettings,
    state: StatePieces | (Pick<AggregationState, 'parameters'> & Partial<AggregationState>),
    bufferBytes = BUFFER_BYTES,
    disk?: Omit<OnDisk, 'table'>,
    hosting: MergeHosting = {},
  ): Promise<WorkerAggregation> {
    const aggregation = new WorkerAggregation(fragments, settings, bufferBytes, disk, hosting);
    const source: StatePieces =
      'pieces' in state
        ? state
        : { steps: state.steps ?? [], pieces: { [Symbol.iterator]: () => piecesOf(fragments, state) } };
    try {
      aggregation.#skipped = source.skipped ?? [];
      await aggregation.#load(source);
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
  restore(state: StatePieces, versions: readonly number[]): Promise<void> {
    return this.#changing(undefined, () => {
      const steps = outerStepsOf(this.fragments, state);
      this.#skipped = versions.map((version, fragment) => version - (steps[fragment] ?? 0));
      this.#uploads.dropAll();
      return this.#load(state);
    });
  }

  /** By fragment: the difference between its version and its outer steps. Empty before the first rollback. */
  get skipped(): readonly number[] {
    return this.#skipped;
  }

  /** How every merge is encoded for islands. */
  get broadcast(): Encoding {
    return this.#merges.broadcast;
  }

  /** A folder for arrays that are too large for memory. They last until {@link close}. */
  get scratch(): FloatFolder | undefined {
    return this.#disk;
  }

  /** @throws HelioError HELIO-4004 if the update cannot be decoded. @see Aggregation.contribute */
  contribute(fragment: number, island: string, encoded: EncodedFragment, maxNorm: number): Promise<UpdateNorm> {
    return this.#turns.shared(() => this.#uploads.contribute(fragment, island, encoded, maxNorm));
  }

  /** Like {@link contribute}, slice by slice. @throws HelioError HELIO-4004 if the run does not accept the codec */
  beginUpload(fragment: number, encoding: Encoding): SlicedUpload {
    return this.#uploads.begin(fragment, encoding);
  }

  /** @see Aggregation.merge */
  merge(
    ...given: [
      fragment: number,
      weights: Weights,
      later?: readonly string[],
      rates?: OuterRates | undefined,
      options?: MergeOptions,
    ]
  ): Promise<MergeResult> {
    const [fragment, weights, later = [], rates, options = {}] = given;
    return this.#changing(fragment, () =>
      this.#merges.merge(fragment, weights, rates, options).finally(() => this.#uploads.keepOnly(fragment, later)),
    );
  }

  /** @throws HelioError HELIO-4004 if the payload's size does not match the fragment */
  contributeMasked(fragment: number, session: string, island: string, payload: Uint8Array<ArrayBuffer>): Promise<void> {
    const { place, unit } = this.#map.at(fragment, 0);
    return this.#turns.alone(() => place.call('contributeMasked', [unit, session, island, payload], [payload.buffer]));
  }

  /** A large set of masks is first summed in other threads. */
  mergeSum(fragment: number, sum: UnmaskedSum): Promise<MergeResult> {
    const words = wordsOf(this.fragments[fragment]!.elements);
    // Federated analytics adds its masks with carry, two words per integer, so threads cannot sum them in parallel.
    const usesThreads = this.#settings.secureAggregation?.whole !== true && needsMaskThreads(sum.masks, words);
    return this.#changing(fragment, async () =>
      this.#merges.mergeSum(fragment, usesThreads ? { ...sum, masks: await sumMasksInThreads(sum.masks, words) } : sum),
    );
  }

  /** @throws HelioError HELIO-4004 if the chunk sum has the wrong size. @see Aggregation.takeChunk */
  takeChunk(fragment: number, sum: ChunkSum): Promise<boolean> {
    const { place, unit } = this.#map.at(fragment, 0);
    return this.#turns.alone(() => place.call('takeChunk', [unit, sum], [sum.payload.buffer]));
  }

  dropChunks(fragment: number): Promise<void> {
    const { place, unit } = this.#map.at(fragment, 0);
    return this.#turns.alone(() => place.call('dropChunks', [unit]));
  }

  mergeReduced(
    ...[fragment, others, later = [], rates]: Parameters<Aggregation['mergeReduced']>
  ): Promise<MergeResult> {
    const scales = others.map(({ island, scale }) => ({ island, weight: scale }));
    return this.#changing(fragment, () =>
      this.#merges.mergeReduced(fragment, scales, rates).finally(() => this.#uploads.keepOnly(fragment, later)),
    );
  }

  /** Replays a committed outer step from its pseudo-gradient, whose buffer may be transferred to a worker. */
  follow(fragment: number, delta: Uint8Array, rates?: OuterRates, isCopy = false): Promise<void> {
    return this.#changing(fragment, async () => {
      await replayDelta(this.#map, fragment, async () => delta, { rates, isCopy });
      this.#merges.steps[fragment]!++;
    });
  }

  /**
   * Replays a committed merge from the blob store.
   *
   * @throws HelioError HELIO-1001 if it was logged with other slices, HELIO-3001 if a blob is missing or damaged
   */
  replay(fragment: number, { blob, log, isCopy }: LoggedMerge, rates?: OuterRates): Promise<void> {
    const step = { rates, isCopy: isCopy === true };
    return this.#changing(fragment, async () => {
      if (log === undefined) await replayDelta(this.#map, fragment, () => this.#blobs!.get(blob), step);
      else await replayLog(this.#map, fragment, log, step);
      // A merge without updates takes no outer step.
      if (log?.decision?.updates.length !== 0) this.#merges.steps[fragment]!++;
    });
  }

  /** A fragment's version and hash, after all merges requested so far. */
  digest(fragment: number): Promise<Digest> {
    return this.#turns.shared(async () => {
      const hash = this.#digests.get(fragment) ?? hashParameters(this.#map, fragment);
      this.#digests.set(fragment, hash);
      return { version: this.#versionOf(fragment), hash: await hash };
    });
  }

  /** The float32 slices of the current version, for a joining island. */
  currentSlices(fragment: number, listener: SliceListener): Promise<void> {
    return this.#turns.alone(() => this.#merges.current(fragment, listener));
  }

  whole(fragment: number): Promise<EncodedFragment> {
    return this.#turns.shared(async () => {
      const { buffer } = await readRange(
        this.#map,
        'parameters',
        fragment,
        0,
        this.fragments[fragment]!.elements,
        true,
      );
      return { form: 'parameters', codec: 'f32', payload: new Uint8Array(buffer as ArrayBuffer) };
    });
  }

  sample(fragment: number, indices: readonly number[]): Promise<Float32Array> {
    return this.#turns.shared(() => sampleParameters(this.#map, fragment, indices));
  }

  /** A copy of a fragment's parameters, on disk if it is large. The caller releases it. */
  snapshot(fragment: number): Promise<Floats> {
    const { elements } = this.fragments[fragment]!;
    const disk = this.#disk;
    const isLarge = this.#isDistributed && 4 * elementsIn(this.fragments) >= MAX_SNAPSHOT_BYTES;
    return this.#turns.shared(async () => {
      // An all-gather keeps views of a snapshot for each joining island, which on disk would be copies.
      if (disk === undefined || (4 * elements < disk.minBytes && !isLarge) || this.#settings.topology === 'butterfly')
        return readRange(this.#map, 'parameters', fragment, 0, elements, true);
      const file = FloatFile.create(disk, elements);
      await readRangeInto(this.#map, file, 'parameters', fragment, 0, true).catch((error: unknown) => {
        file.release();
        throw error;
      });
      return file;
    });
  }

  async elements(part: StatePart, fragment: number): Promise<number> {
    return this.#state.elements(part, fragment);
  }

  /** Copies a range of one state array, such as parameters or momentum. No merge may run between related reads. */
  read(part: StatePart, fragment: number, begin: number, end: number): Promise<Float32Array> {
    return this.#turns.shared(() => readRange(this.#map, part, fragment, begin, end, false));
  }

  /**
   * Has the workers write parts of their slices as files of a checkpoint.
   *
   * @param isKept whether the store keeps the files until the next such call, so that lost workers can start from them
   * @returns undefined in a run without slices or remote workers, whose checkpoints are written from {@link read}
   */
  async saveSlices(parts: readonly StatePart[], isKept: boolean): Promise<NamedBlobs | undefined> {
    if (!this.#isDistributed) return undefined;
    return this.#turns.shared(() => this.#state.save(parts, isKept ? [...this.#merges.steps] : undefined));
  }

  /** Versions, by fragment: the outer steps taken, and those {@link skipped}. */
  steps(): Promise<readonly number[]> {
    return this.#turns.shared(async () => this.fragments.map((_, fragment) => this.#versionOf(fragment)));
  }

  /** Tail averaging, if enabled: replaces the parameters with the running average of the merged models. */
  settle(): Promise<void> {
    return this.#changing(undefined, async () => {
      const change = Symbol('settle');
      await eachSlice(this.#map.all, ({ place, unit }) =>
        place.change(change, 'settle', [unit], () => (call) => call('settle', [unit])),
      );
      this.#merges.steps = this.#merges.steps.map((taken) => taken + 1);
    });
  }

  /** Moves the final parameters out of the workers, by name. No call may follow. */
  async takeResult(): Promise<ReadonlyMap<string, Float32Array>> {
    await this.settle();
    return takeParameters(this.#map);
  }

  async close(): Promise<void> {
    this.#closing.abort();
    this.#uploads.dropAll();
    await Promise.all(this.#map.places.map((place) => place.close()));
    await this.#transient.settled();
    this.#files.close();
  }

  #load(state: StatePieces): Promise<void> {
    const steps = outerStepsOf(this.fragments, state);
    this.#merges.steps = [...steps];
    return this.#state.load(state, steps);
  }

  /** Runs work that changes the parameters of one fragment, or of all. */
  #changing<T>(fragment: number | undefined, work: () => Promise<T>): Promise<T> {
    return this.#turns.alone(() => {
      if (fragment === undefined) this.#digests.clear();
      else this.#digests.delete(fragment);
      return work();
    });
  }

  #versionOf(fragment: number): number {
    return this.#merges.steps[fragment]! + (this.#skipped[fragment] ?? 0);
  }
}

const elementsIn = (fragments: readonly Fragment[]): number =>
  fragments.reduce((sum, { elements }) => sum + elements, 0);

const needsWholeFragments = (): HelioError =>
  new HelioError(
    'HELIO-1001',
    'This run cannot use merge workers on other machines, because its model or settings need whole fragments.',
    'Start it without merge workers, or see docs/reference/feature-combinations.md.',
  );
