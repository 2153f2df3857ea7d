import { loadWasm, reserveBytes, type WasmMemory } from '../../util/wasm.ts';
import { elementsOf } from '../tensor/parameters.ts';
import type { TensorSource } from '../tensor/tensor-source.ts';
import { inHalf, withChangedRows } from '../tensor/tensor-views.ts';
import { type LowRankUpdate, rankOf, withUpdate } from './low-rank.ts';
import { KERNELS_BASE64 } from './merge-half-wasm.ts';

/** Merges a LoRA update into a matrix with SIMD, a few rows at a time. The sum is float32, or rounded to 16 bits. */

/** The kernel sums this many columns at once. */
const TILE = 32;

/** Like `withUpdate`, but faster. The last bit of a sum may differ. */
export function withFloatUpdate(weight: TensorSource, outFirst: boolean, update: LowRankUpdate): TensorSource {
  if (!outFirst || weight.shape[1]! % TILE !== 0) return withUpdate(weight, outFirst, update);
  return withChangedRows(weight, (rows, first) => addInKernel(rows, update, first));
}

/** Like {@link withFloatUpdate}, but a 16-bit `weight` keeps its type. */
export function withRoundedUpdate(weight: TensorSource, outFirst: boolean, update: LowRankUpdate): TensorSource {
  const sum = withFloatUpdate(weight, outFirst, update);
  // A dequantized base is float32.
  return weight.half === undefined ? sum : inHalf(sum, weight.half.type);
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
  readonly memory: WasmMemory;
  readonly FREE: { readonly value: number };
  readonly addUpdate: AddUpdate;
}
let kernel: Kernel | undefined;

/** @param weights rows of a matrix [out, in], from row `first` on */
function addInKernel(weights: Float32Array, update: LowRankUpdate, first: number): void {
  kernel ??= loadWasm(KERNELS_BASE64).exports as unknown as Kernel;
  const [rank, columns] = [rankOf(update), update.a.shape[1]!];
  const rows = weights.length / columns;
  // Widths are often powers of two. Without padding, all rows of A would compete for the same cache sets.
  const stride = columns + TILE;
  const aAt = kernel.FREE.value;
  const weightsAt = aAt + 4 * rank * stride;
  const bAt = weightsAt + weights.byteLength;
  reserveBytes(kernel.memory, bAt + 4 * rows * rank);
  const { buffer } = kernel.memory;
  const [a, b] = [update.a.read(0, elementsOf(update.a)), update.b.read(first * rank, (first + rows) * rank)];
  for (let r = 0; r < rank; r++)
    new Float32Array(buffer, aAt + 4 * r * stride).set(a.subarray(r * columns, (r + 1) * columns));
  new Float32Array(buffer, bAt).set(b.map((value) => value * update.scale));
  const sums = new Float32Array(buffer, weightsAt, weights.length);
  sums.set(weights);
  kernel.addUpdate(weightsAt, aAt, 4 * stride, bAt, rows, columns, rank);
  weights.set(sums);
}
