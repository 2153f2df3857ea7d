import { PIECE_ELEMENTS } from '../../util/floats.ts';
import { narrowInto, roundToHalf } from './half.ts';
import { elementsOf } from './parameters.ts';
import { inMemory, type TensorSource, withElements } from './tensor-source.ts';

/** Joins, splits and compares tensors without loading them. Views of 16-bit tensors keep their raw bytes. */

/** The elements of the parts, one part after the other. */
export function concatenated(parts: readonly TensorSource[], shape: readonly number[]): TensorSource {
  const sizes = parts.map(elementsOf);
  const read = (begin: number, end: number): Float32Array =>
    gather(new Float32Array(end - begin), begin, sizes, (i, from, to) => parts[i]!.read(from, to));
  const type = parts[0]!.half?.type;
  if (type === undefined || parts.some(({ half }) => half?.type !== type)) return { shape, read };
  const bytes = sizes.map((size) => 2 * size);
  const readBytes = (begin: number, end: number): Uint8Array =>
    gather(new Uint8Array(end - begin), begin, bytes, (i, from, to) => parts[i]!.half!.read(from, to));
  return { shape, read, half: { type, byteLength: bytes.reduce((sum, size) => sum + size), read: readBytes } };
}

/** Fills `into` with the elements from `begin` on, of consecutive parts that have `sizes`. */
export function gather<T extends Float32Array | Uint8Array>(
  into: T,
  begin: number,
  sizes: readonly number[],
  read: (part: number, from: number, to: number) => ArrayLike<number>,
): T {
  for (let part = 0, start = -begin; start < into.length; start += sizes[part++]!) {
    const [from, to] = [Math.max(0, -start), Math.min(sizes[part]!, into.length - start)];
    if (from < to) into.set(read(part, from, to), start + from);
  }
  return into;
}

/** The inverse of {@link concatenated}: part `index` of a tensor whose parts have `shape`. */
export const partOf = (whole: TensorSource, index: number, shape: readonly number[]): TensorSource =>
  sliceOf(whole, index * elementsOf({ shape }), shape);

/** The consecutive elements from `offset` on, as a tensor of `shape`. */
export function sliceOf(whole: TensorSource, offset: number, shape: readonly number[]): TensorSource {
  const size = elementsOf({ shape });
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

/** The fewest rows that {@link withChangedRows} changes at once, so that a call's fixed costs stay small. */
const MIN_CHANGED_ROWS = 64;

/**
 * `source` after `change`, which modifies whole rows from row `first` on, in place. A chain of such views computes in
 * the reader's buffer: allocating an array for each step would take longer than the arithmetic.
 */
export function withChangedRows(
  source: TensorSource,
  change: (rows: Float32Array, first: number) => void,
): TensorSource {
  const { shape } = source;
  const columns = shape.at(-1)!;
  const step = columns * Math.max(MIN_CHANGED_ROWS, Math.floor(2 ** 16 / columns));
  const readInto = (target: Float32Array, begin: number): void => {
    for (let at = 0; at < target.length;) {
      const offset = (begin + at) % columns;
      const whole = offset === 0 ? Math.min(step, columns * Math.floor((target.length - at) / columns)) : 0;
      const rows = whole > 0 ? target.subarray(at, at + whole) : new Float32Array(columns);
      const start = begin + at - offset;
      if (source.readInto === undefined) rows.set(source.read(start, start + rows.length));
      else source.readInto(rows, start);
      change(rows, start / columns);
      if (whole === 0) target.set(rows.subarray(offset, offset + target.length - at), at);
      at += rows.length - offset;
    }
  };
  const read = (begin: number, end: number): Float32Array => {
    const values = new Float32Array(end - begin);
    readInto(values, begin);
    return values;
  };
  return { shape, read, readInto };
}

/** `source`, rounded to the 16-bit `type` and saved in it. */
export function inHalf(source: TensorSource, type: string): TensorSource {
  const readInto = ({ buffer, byteOffset, length }: Uint8Array, begin: number): void =>
    withElements(source, begin / 2, (begin + length) / 2, (values) =>
      narrowInto(new Uint16Array(buffer, byteOffset, values.length), values, type),
    );
  const read = (begin: number, end: number): Uint8Array => {
    const bytes = new Uint8Array(end + (end % 2) - begin + (begin % 2));
    readInto(bytes, begin - (begin % 2));
    return bytes.subarray(begin % 2, (begin % 2) + end - begin);
  };
  const half = { type, byteLength: 2 * elementsOf(source), read, readInto };
  return { ...withChangedRows(source, (rows) => roundToHalf(rows, type)), half };
}

/** A matrix with its axes swapped, in memory. */
export function transposed(matrix: TensorSource): TensorSource {
  const [rows, columns] = matrix.shape as readonly [number, number];
  const values = matrix.read(0, rows * columns);
  const result = new Float32Array(values.length);
  for (let row = 0; row < rows; row++)
    for (let column = 0; column < columns; column++) result[column * rows + row] = values[row * columns + column]!;
  return inMemory([columns, rows], result);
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
