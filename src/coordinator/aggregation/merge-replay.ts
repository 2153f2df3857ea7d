/** Replays logged merges on slices. A coordinator that restarts and a worker that is replaced take the same steps. */
import { encodedBytes } from '../../exchange/outer/codecs/numbers.ts';
import type { MergeRule } from '../../exchange/outer/merge.ts';
import type { OuterRates } from '../../exchange/outer/strategies.ts';
import { codecParts } from '../../exchange/protocol/codec-names.ts';
import { HelioError } from '../../util/errors.ts';
import type { MergeLog } from '../store/merge-log.ts';
import type { Payload, SliceUpdate } from './slice-calls.ts';
import { eachSlice, type OwnedSlice, type SliceMap } from './slice-map.ts';
import { ownBuffer } from './slice-worker.ts';
import type { Redo, WorkerPlace } from './worker-place.ts';

export interface ReplayedStep {
  readonly rates: OuterRates | undefined;
  readonly isCopy: boolean;
}

/** @param blobs the slice's entry in `MergeLog.slices` */
export function redoOf(
  { unit, layout }: OwnedSlice,
  blobs: readonly string[],
  decision: MergeLog['decision'],
  { rates, isCopy }: ReplayedStep,
): Redo {
  if (decision === undefined)
    return (call) => call('follow', [unit, { blob: blobs[0]!, offset: 0, bytes: 4 * layout.elements }, rates, isCopy]);
  return (call) => {
    let end = 0;
    const updates = decision.updates.map(({ codec, weight, squares, bytes: wholeBytes }, i): SliceUpdate => {
      const bytes = layout.within === undefined ? wholeBytes : encodedBytes(codecParts(codec).numbers, layout.elements);
      end += bytes;
      const stored = blobs.length === 1 ? { blob: blobs[0]!, offset: end - bytes } : { blob: blobs[i]!, offset: 0 };
      return { island: String(i), form: 'update', codec, weight, squares, stored: { ...stored, bytes } };
    });
    const sending = { asBytes: false, isHashed: false, asBlob: false };
    return call('merge', [{ unit, updates, rule: decision.rule as Partial<MergeRule>, log: 'nothing', sending }]);
  };
}

/** @throws HelioError HELIO-1001 if the merge was logged with other slices, HELIO-3001 if a blob is damaged */
export async function replayLog(map: SliceMap, fragment: number, log: MergeLog, step: ReplayedStep): Promise<void> {
  const slices = map.of(fragment);
  if (log.slices.length !== slices.length || (slices.length > 1 && log.sliceElements !== map.sliceElements))
    throw new HelioError(
      'HELIO-1001',
      `The merges since the last checkpoint were logged with ${slicingText(log.sliceElements)}, but run.yaml leads to ${slicingText(map.sliceElements)}.`,
      'Undo the change to `outer`, resume the run, stop it with Ctrl+C, and then make the change.',
    );
  const change = Symbol('replay');
  await eachSlice(slices, (owner) => {
    const redo = redoOf(owner, log.slices[owner.slice]!, log.decision, step);
    return redo((method, args) => owner.place.change(change, method, args, () => redo));
  });
}

const slicingText = (sliceElements: number | undefined): string =>
  sliceElements === undefined ? 'whole fragments' : `slices of ${sliceElements} values`;

/** Replays an outer step from the Δ of a whole fragment. @param read is called again for each lost worker */
export async function replayDelta(
  map: SliceMap,
  fragment: number,
  read: () => Promise<Uint8Array>,
  { rates, isCopy }: ReplayedStep,
): Promise<void> {
  const change = Symbol('replay');
  const done = new Map<WorkerPlace, OwnedSlice[]>();
  const delta = await read();
  await eachSlice(map.of(fragment), (owner) => {
    const { place, unit } = owner;
    const own = cut(delta, owner);
    // One journal entry stands for all slices that the worker has done, so that it reads Δ once.
    const record = (): Redo => {
      if (done.get(place)?.push(owner) !== undefined) return NOTHING;
      done.set(place, [owner]);
      return redoFromWhole(read, done.get(place)!, { rates, isCopy });
    };
    return place.change(change, 'follow', [unit, own, rates, isCopy], record, [own.buffer]);
  });
}

const NOTHING: Redo = async () => {};

const cut = (delta: Uint8Array, { begin, end }: OwnedSlice): Payload => ownBuffer(delta.subarray(4 * begin, 4 * end));

const redoFromWhole =
  (read: () => Promise<Uint8Array>, slices: readonly OwnedSlice[], { rates, isCopy }: ReplayedStep): Redo =>
  async (call) => {
    const delta = await read();
    for (const owner of slices) await call('follow', [owner.unit, cut(delta, owner), rates, isCopy]);
  };
