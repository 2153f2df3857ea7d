import { loadWasm } from '../../util/wasm.ts';
import { bfloat16ToFloat32, float16ToFloat32, float32ToBfloat16, float32ToFloat16 } from '../tensor/half.ts';
import { elementsOf } from '../tensor/parameters.ts';
import type { TensorSource } from '../tensor/tensor-source.ts';
import { byRows, withChangedRows } from '../tensor/tensor-views.ts';
import { type LowRankUpdate, rankOf, withUpdate } from './low-rank.ts';
import { KERNELS_BASE64 } from './merge-half-wasm.ts';

/** Merges a LoRA update into a matrix with SIMD, a few rows at a time. The sum is float32, or rounded to 16 bits. */

/** The kernel sums this many columns at once. */
const TILE = 32;
const PAGE_BYTES = 2 ** 16;

type MergeRows = (first: number, last: number) => Uint16Array<ArrayBuffer>;

const suitsKernel = ({ shape }: TensorSource, outFirst: boolean): boolean => outFirst && shape[1]! % TILE === 0;

/** Like `withUpdate`, but faster. The last bit of a sum may differ. */
export function withFloatUpdate(weight: TensorSource, outFirst: boolean, update: LowRankUpdate): TensorSource {
  if (!suitsKernel(weight, outFirst)) return withUpdate(weight, outFirst, update);
  return withChangedRows(weight, ({ buffer, byteOffset, byteLength, length }, first) => {
    const bytes = new Uint8Array(buffer, byteOffset, byteLength);
    bytes.set(mergeInKernel('addToFloat32', bytes, update, first, first + length / weight.shape[1]!));
  });
}

/** Like {@link withFloatUpdate}, but a 16-bit `weight` keeps its type. */
export function withRoundedUpdate(weight: TensorSource, outFirst: boolean, update: LowRankUpdate): TensorSource {
  const { half, shape } = weight;
  const columns = shape[1]!;
  // A dequantized base is float32.
  const exact = withFloatUpdate(weight, outFirst, update);
  if (half === undefined) return exact;
  const [round, widen] =
    half.type === 'BF16' ? [float32ToBfloat16, bfloat16ToFloat32] : [float32ToFloat16, float16ToFloat32];
  const mergeRows: MergeRows =
    half.type === 'BF16' && suitsKernel(weight, outFirst)
      ? (first, last) =>
          new Uint16Array(
            mergeInKernel(
              'addToBfloat16',
              half.read(2 * first * columns, 2 * last * columns),
              update,
              first,
              last,
            ).slice().buffer,
          )
      : (first, last) => round(exact.read(first * columns, last * columns));
  const read = (begin: number, end: number): Uint8Array => {
    const first = Math.floor(begin / (2 * columns));
    const { buffer } = mergeRows(first, Math.ceil(end / (2 * columns)));
    return new Uint8Array(buffer, begin - 2 * first * columns, end - begin);
  };
  return { ...byRows(shape, (first, last) => widen(mergeRows(first, last))), half: { ...half, read } };
}

type AddUpdate = (
  w: number,
  a: number,
  aStride: number,
  b: number,
  rows: number,
  columns: number,
  rank: number,
) => void;

interface Kernel {
  readonly memory: { readonly buffer: ArrayBuffer; grow(pages: number): number };
  readonly FREE: { readonly value: number };
  readonly addToBfloat16: AddUpdate;
  readonly addToFloat32: AddUpdate;
}
let kernel: Kernel | undefined;

/** @param weights rows [first, last) of a matrix [out, in] @returns the sums, in the same type, until the next call */
function mergeInKernel(
  add: 'addToBfloat16' | 'addToFloat32',
  weights: Uint8Array,
  update: LowRankUpdate,
  first: number,
  last: number,
): Uint8Array<ArrayBuffer> {
  kernel ??= loadWasm(KERNELS_BASE64).exports as unknown as Kernel;
  const [rank, rows, columns] = [rankOf(update), last - first, update.a.shape[1]!];
  // Widths are often powers of two. Without padding, all rows of A would compete for the same cache sets.
  const stride = columns + TILE;
  const aAt = kernel.FREE.value;
  const weightsAt = aAt + 4 * rank * stride;
  const bAt = weightsAt + weights.length;
  const missingBytes = bAt + 4 * rows * rank - kernel.memory.buffer.byteLength;
  if (missingBytes > 0) kernel.memory.grow(Math.ceil(missingBytes / PAGE_BYTES));
  const { buffer } = kernel.memory;
  const [a, b] = [update.a.read(0, elementsOf(update.a)), update.b.read(first * rank, last * rank)];
  for (let r = 0; r < rank; r++)
    new Float32Array(buffer, aAt + 4 * r * stride).set(a.subarray(r * columns, (r + 1) * columns));
  new Float32Array(buffer, bAt).set(b.map((value) => value * update.scale));
  new Uint8Array(buffer, weightsAt).set(weights);
  kernel[add](weightsAt, aAt, 4 * stride, bAt, rows, columns, rank);
  return new Uint8Array(buffer, weightsAt, weights.length);
}
