/** Reads a fragment's arrays from the workers that own its slices. The caller keeps merges from running meanwhile. */
import { unpack } from '../../exchange/outer/fragments/fragments.ts';
import { type Floats, freeIfUnshared } from '../../util/floats.ts';
import { hashOf } from '../store/blobs.ts';
import { eachSlice, type SliceMap } from './slice-map.ts';
import type { StatePart } from './state-pieces.ts';
import { inLanes } from './turns.ts';
import { LANES } from './worker-place.ts';

/** Copies the values [begin, end). @throws HelioError HELIO-2002 if `mustBeFinite`, and a value is not */
export async function readRange(
  map: SliceMap,
  part: StatePart,
  fragment: number,
  begin: number,
  end: number,
  mustBeFinite: boolean,
): Promise<Float32Array> {
  const [first, second] = map.ranges(fragment, begin, end);
  if (first !== undefined && second === undefined) {
    const { place, unit, begin: offset } = first.owner;
    const values = await place.call('read', [unit, part, begin - offset, end - offset, mustBeFinite]);
    return values.byteLength === values.buffer.byteLength ? values : values.slice();
  }
  const values = new Float32Array(end - begin);
  await readRangeInto(map, values, part, fragment, begin, mustBeFinite);
  return values;
}

/** Like {@link readRange}, but fills `target` with the values that begin at `from`. */
export function readRangeInto(
  map: SliceMap,
  target: Floats,
  part: StatePart,
  fragment: number,
  from: number,
  mustBeFinite: boolean,
): Promise<void> {
  return inLanes(map.ranges(fragment, from, from + target.length), LANES, async ({ owner, begin, end }) => {
    const { place, unit, begin: offset } = owner;
    moveInto(target, await place.call('read', [unit, part, begin - offset, end - offset, mustBeFinite]), begin - from);
  });
}

export async function sampleParameters(
  map: SliceMap,
  fragment: number,
  indices: readonly number[],
): Promise<Float32Array> {
  const values = new Float32Array(indices.length);
  const positions = Map.groupBy(indices.keys(), (i) => map.at(fragment, indices[i]!));
  await eachSlice([...positions.keys()], async (owner) => {
    const own = positions.get(owner)!;
    const sampled = await owner.place.call('sample', [owner.unit, own.map((i) => indices[i]! - owner.begin)]);
    for (const [k, i] of own.entries()) values[i] = sampled[k]!;
  });
  return values;
}

/** The content hash (`protocol/hash.ts`). Slices consist of whole pieces. */
export async function hashParameters(map: SliceMap, fragment: number): Promise<string> {
  const digests: Uint8Array[] = [];
  await eachSlice(map.of(fragment), async ({ place, unit, slice }) => {
    digests[slice] = await place.call('pieceDigests', [unit]);
  });
  return hashOf(Buffer.concat(digests));
}

/** Moves all parameters out of the workers, by name. */
export async function takeParameters(map: SliceMap): Promise<ReadonlyMap<string, Float32Array>> {
  const parameters = new Map<string, Float32Array>();
  for (const [fragment, layout] of map.fragments.entries()) {
    const slices = map.of(fragment);
    let packed: Float32Array = new Float32Array(slices.length === 1 ? 0 : layout.elements);
    await eachSlice(slices, async ({ place, unit, begin }) => {
      const values = await place.call('takeParameters', [unit]);
      if (slices.length === 1) packed = values;
      else moveInto(packed, values, begin);
    });
    for (const [name, data] of unpack(layout, packed)) parameters.set(name, data);
  }
  return parameters;
}

function moveInto(target: Floats, values: Float32Array, offset: number): void {
  target.set(values, offset);
  freeIfUnshared(values);
}
