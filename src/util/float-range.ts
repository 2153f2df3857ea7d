import { type Floats, isStored } from './floats.ts';

/** A view of the elements [begin, end), which shares the array's storage and its holders. */
export function rangeOf(floats: Floats, begin: number, end: number): Floats {
  if (end - begin === floats.length) return floats;
  if (!isStored(floats)) return floats.subarray(begin, end);
  const first = 4 * begin;
  const length = 4 * (end - begin);
  return {
    length: end - begin,
    bytes: {
      length,
      subarray: (from, to) => floats.bytes.subarray(first + from, first + Math.min(length, to)),
      set: (piece, offset) => floats.bytes.set(piece, first + offset),
    },
    readInto: (target, offset) => floats.readInto(target, begin + offset),
    set: (data: Float32Array, offset: number) => floats.set(data, begin + offset),
    allocate: (elements) => floats.allocate(elements),
    retain: () => floats.retain(),
    release: () => floats.release(),
  };
}
