import { PIECE_ELEMENTS } from '../../util/floats.ts';
import { elementsOf } from './parameters.ts';
import type { TensorSource } from './tensor-source.ts';

/** Joins, splits and compares tensors without loading them. Views of 16-bit tensors keep their raw bytes. */

/** Parts of equal size, one after the other. */
export function concatenated(parts: readonly TensorSource[], shape: readonly number[]): TensorSource {
  const size = elementsOf(parts[0]!);
  const read = (begin: number, end: number): Float32Array =>
    gather(new Float32Array(end - begin), begin, size, (i, from, to) => parts[i]!.read(from, to));
  const type = parts[0]!.half?.type;
  if (type === undefined || parts.some(({ half }) => half?.type !== type)) return { shape, read };
  const readBytes = (begin: number, end: number): Uint8Array =>
    gather(new Uint8Array(end - begin), begin, 2 * size, (i, from, to) => parts[i]!.half!.read(from, to));
  return { shape, read, half: { type, byteLength: 2 * size * parts.length, read: readBytes } };
}

function gather<T extends Float32Array | Uint8Array>(
  into: T,
  begin: number,
  partSize: number,
  read: (part: number, from: number, to: number) => ArrayLike<number>,
): T {
  for (let filled = 0; filled < into.length; ) {
    const from = (begin + filled) % partSize;
    const count = Math.min(partSize - from, into.length - filled);
    into.set(read(Math.floor((begin + filled) / partSize), from, from + count), filled);
    filled += count;
  }
  return into;
}

/** The inverse of {@link concatenated}: part `index` of a tensor whose parts have `shape`. */
export function partOf(whole: TensorSource, index: number, shape: readonly number[]): TensorSource {
  const size = elementsOf({ shape });
  const offset = index * size;
  const { half } = whole;
  return {
    shape,
    read: (begin, end) => whole.read(offset + begin, offset + end),
    ...(half && {
      half: {
        type: half.type,
        byteLength: 2 * size,
        read: (begin, end) => half.read(2 * offset + begin, 2 * offset + end),
      },
    }),
  };
}

/** A tensor that is computed in whole rows, [first, last), whenever a range is read. */
export function byRows(shape: readonly number[], compute: (first: number, last: number) => Float32Array): TensorSource {
  const columns = shape.at(-1)!;
  return {
    shape,
    read(begin, end) {
      const first = Math.floor(begin / columns);
      return compute(first, Math.ceil(end / columns)).subarray(begin - first * columns, end - first * columns);
    },
  };
}

export function haveEqualValues(a: TensorSource, b: TensorSource): boolean {
  if (a === b) return true;
  if (a.shape.join() !== b.shape.join()) return false;
  const elements = elementsOf(a);
  for (let begin = 0; begin < elements; begin += PIECE_ELEMENTS) {
    const end = Math.min(elements, begin + PIECE_ELEMENTS);
    const [x, y] = [a.read(begin, end), b.read(begin, end)];
    for (let i = 0; i < x.length; i++) if (x[i] !== y[i]) return false;
  }
  return true;
}
