import { notFinite } from '../../outer/codecs/codec.ts';
import type { Fragment } from '../../outer/fragments/fragments.ts';
import { addPluginRules } from '../../outer/plugin-rules.ts';
import { allFinite } from '../../outer/registry.ts';
import type { OuterRates } from '../../outer/strategies.ts';
import type { EncodedFragment } from '../../protocol/frame.ts';
import { contentHash } from '../../protocol/hash.ts';
import { FloatFile } from '../../util/float-files.ts';
import { type Floats, floatBytes, freeNow, loadFloats, readInto, transferable } from '../../util/floats.ts';
import { loadPlugins } from '../../util/plugins.ts';
import { answerCalls } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { hashOf } from '../store/blobs.ts';
import {
  Aggregation,
  type AggregationSettings,
  type ChunkSum,
  type MaskedSumInput,
  type UpdateNorm,
} from './aggregation.ts';
import type { ColdStorage } from './global-state.ts';
import { SpillBuffer } from './spill-buffer.ts';
import { StateLoader, type StatePart, type StatePiece } from './state-pieces.ts';
import type { Digest, MergeResult, OnDisk } from './worker-aggregation.ts';

/** The worker thread behind `WorkerAggregation`. Result buffers are transferred, not copied. */
let aggregation: Aggregation | undefined;
let placed: StateLoader | undefined;
let cold: ColdStorage;

/** Cached hashes, by fragment. */
const digests: Digest[] = [];
let resets = 0;

function withHash({ delta, ...merged }: ReturnType<Aggregation['merge']>): MergeResult {
  const bytes = new Uint8Array(delta.buffer as ArrayBuffer);
  return { ...merged, delta: bytes, hash: hashOf(bytes) };
}

const calls = {
  begin(
    fragments: readonly Fragment[],
    settings: AggregationSettings,
    steps: readonly number[],
    bufferBytes: number,
    disk: OnDisk | undefined,
  ): void {
    cold = (length) =>
      disk !== undefined && 4 * length >= disk.minBytes ? FloatFile.create(disk, length) : new Float32Array(length);
    const newBuffer = (): SpillBuffer => new SpillBuffer(bufferBytes / fragments.length, true);
    const made = new Aggregation(fragments, settings, { steps }, newBuffer, cold);
    placed = new StateLoader(fragments, (part, fragment) => made.part(part, fragment));
    aggregation = made;
  },
  reset(steps: readonly number[]): void {
    aggregation!.reset(steps);
    placed = new StateLoader(aggregation!.fragments, (part, fragment) => aggregation!.part(part, fragment));
  },
  place(piece: StatePiece): void {
    placed!.put(piece);
    freeNow(piece.data);
  },
  placed(): void {
    placed!.requireAll();
    placed = undefined;
    digests.length = 0;
    resets++;
  },
  contribute: (fragment: number, island: string, encoded: EncodedFragment, maxNorm: number): UpdateNorm =>
    aggregation!.contribute(fragment, island, encoded, maxNorm),
  merge: (...given: Parameters<Aggregation['merge']>): MergeResult => withHash(aggregation!.merge(...given)),
  contributeMasked: (fragment: number, session: string, island: string, payload: Uint8Array<ArrayBuffer>): void =>
    aggregation!.contributeMasked(fragment, session, island, payload),
  mergeSum: (fragment: number, sum: MaskedSumInput): MergeResult => withHash(aggregation!.mergeSum(fragment, sum)),
  takeChunk: (fragment: number, sum: ChunkSum): boolean => aggregation!.takeChunk(fragment, sum),
  dropChunks: (fragment: number): void => aggregation!.dropChunks(fragment),
  mergeReduced: (...given: Parameters<Aggregation['mergeReduced']>): MergeResult =>
    withHash(aggregation!.mergeReduced(...given)),
  follow(fragment: number, delta: Uint8Array<ArrayBuffer>, rates: OuterRates | undefined, isCopy: boolean): void {
    const values = new Float32Array(delta.buffer, delta.byteOffset, delta.byteLength / 4);
    if (isCopy) aggregation!.followCopy(fragment, values);
    else aggregation!.follow(fragment, values, rates);
    freeNow(delta);
  },
  async digest(fragment: number): Promise<Digest> {
    const version = aggregation!.version(fragment);
    const known = digests[fragment];
    if (known?.version === version) return known;
    const resetsBefore = resets;
    const digest = { version, hash: await contentHash(floatBytes(aggregation!.part('parameters', fragment))) };
    // A rollback may have replaced the weights meanwhile.
    if (resets === resetsBefore) digests[fragment] = digest;
    return digest;
  },
  whole: (fragment: number): EncodedFragment => aggregation!.whole(fragment),
  sample(fragment: number, indices: readonly number[]): Float32Array {
    const parameters = aggregation!.part('parameters', fragment);
    return Float32Array.from(indices, (index) => loadFloats(parameters, index, index + 1)[0]!);
  },
  snapshot(fragment: number, onDisk: boolean): Floats {
    const parameters = aggregation!.array('parameters', fragment);
    if (!allFinite(parameters)) throw notFinite();
    const copy = onDisk ? cold(parameters.length) : new Float32Array(parameters.length);
    copy.set(parameters, 0);
    return copy;
  },
  steps: (): readonly number[] => aggregation!.fragments.map((_, fragment) => aggregation!.version(fragment)),
  elements: (part: StatePart, fragment: number): number => aggregation!.part(part, fragment).length,
  read(part: StatePart, fragment: number, begin: number, end: number): Float32Array {
    const copy = new Float32Array(end - begin);
    readInto(aggregation!.part(part, fragment), copy, begin);
    return copy;
  },
  settle: (): void => aggregation!.settle(),
  takeParameters: (fragment: number): Float32Array => aggregation!.array('parameters', fragment),
};

addPluginRules(await loadPlugins());

answerCalls(callerPort({ sharesFiles: true }), calls, (method, result) => {
  if (method === 'read' || method === 'takeParameters' || method === 'snapshot') return transferable(result as Floats);
  if (method === 'whole') return [(result as EncodedFragment).payload.buffer];
  if (method !== 'merge' && method !== 'mergeSum' && method !== 'mergeReduced') return [];
  const { encoded, delta } = result as MergeResult;
  return [encoded.payload.buffer, delta.buffer];
});
