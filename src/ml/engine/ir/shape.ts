import { HelioError } from '../../../util/errors.ts';
import { type Builder, type Shape, TOKEN_CHUNK, type Value } from './ir.ts';

export const sizeOf = (shape: Shape): number => shape.reduce((product, d) => product * d, 1);

/** 0, 1, 2 … */
export const wholeNumbers = (count: number): BigInt64Array =>
  BigInt64Array.from({ length: count }, (_, i) => BigInt(i));

/** Whether a shape has a `DYNAMIC` dimension. */
export const isDynamic = (shape: Shape): boolean => shape.some((d) => d < 0);

export const hasTokenChunks = (shape: Shape): boolean => shape.some((d) => d <= TOKEN_CHUNK);

export const sameShape = (a: Shape, b: Shape): boolean => a.length === b.length && a.every((d, i) => d === b[i]);

export const show = (shape: Shape): string => `[${shape.join(', ')}]`;

/** Sizes of the blocks that cover `length`; the last may be shorter. Dynamic blocks are equal. */
export const blocksOf = (length: number, block: number): readonly number[] =>
  Array.from({ length: Math.ceil(length / block) }, (_, i) =>
    block < 0 ? block : Math.min(block, length - i * block),
  );

/** An error in graph construction, such as a shape mismatch. It indicates a bug in a model definition. */
export const graphError = (op: string, detail: string): HelioError =>
  new HelioError('HELIO-2001', `${op}: ${detail}.`, 'This is a bug in the model definition that builds the graph.');

/** NumPy's broadcasting rule for two shapes. */
export function broadcast(op: string, a: Shape, b: Shape): Shape {
  const rank = Math.max(a.length, b.length);
  return Array.from({ length: rank }, (_, i) => {
    const da = a[i - rank + a.length] ?? 1;
    const db = b[i - rank + b.length] ?? 1;
    if (da !== db && da !== 1 && db !== 1) throw graphError(op, `shapes ${show(a)} and ${show(b)} do not broadcast`);
    return da === 1 ? db : da;
  });
}

/** Undoes broadcasting in a gradient: sums `value` down to `shape`. */
export function sumTo(g: Builder, value: Value, shape: Shape): Value {
  if (sameShape(value.shape, shape)) return value;
  if (value.shape.length === 2 && shape.length === 1 && !isDynamic(value.shape)) return columnSums(g, value);
  const lead = value.shape.length - shape.length;
  const axes = value.shape.flatMap((d, i) => (i < lead || (shape[i - lead] === 1 && d !== 1) ? [i] : []));
  const summed = g.one('ReduceSum', [value], { axes, keepDims: 1 });
  return sameShape(summed.shape, shape) ? summed : g.one('Reshape', [summed], { shape });
}

/** Sums a matrix over its rows as a product with ones, which is several times faster than a reduction over axis 0. */
function columnSums(g: Builder, matrix: Value): Value {
  const [rows, columns] = matrix.shape as readonly [number, number];
  const ones = g.shared(`ones ${rows}`, () => g.constant(new Float32Array(rows).fill(1), [1, rows]));
  return g.one('Reshape', [g.one('Gemm', [ones, matrix])], { shape: [columns] });
}

export function permute(shape: Shape, permutation: readonly number[]): Shape {
  return permutation.map((axis) => shape[axis]!);
}

export function swapLastTwo(rank: number): number[] {
  const permutation = Array.from({ length: rank }, (_, i) => i);
  permutation[rank - 1] = rank - 2;
  permutation[rank - 2] = rank - 1;
  return permutation;
}
