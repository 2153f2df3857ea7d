import { elementsOf } from '../tensor/parameters.ts';
import type { TensorSource } from '../tensor/tensor-source.ts';
import { byRows } from '../tensor/tensor-views.ts';

/** Arithmetic on LoRA factors. Results are computed for the rows that are read, so no whole matrix is held. */

/** scale · B · A, with A [rank, in] and B [out, rank]. */
export interface LowRankUpdate {
  readonly a: TensorSource;
  readonly b: TensorSource;
  readonly scale: number;
}

export const rankOf = ({ a }: LowRankUpdate): number => a.shape[0]!;

/** weight + update. @param outFirst whether `weight` is [out, in], and not [in, out] */
export function withUpdate(weight: TensorSource, outFirst: boolean, update: LowRankUpdate): TensorSource {
  const [rows, columns] = weight.shape as readonly [number, number];
  const { scale } = update;
  const rank = rankOf(update);
  return byRows(weight.shape, (first, last) => {
    const a = update.a.read(0, elementsOf(update.a));
    const b = outFirst ? update.b.read(first * rank, last * rank) : update.b.read(0, columns * rank);
    const ofRow = (row: number, r: number): number =>
      r >= rank ? 0 : outFirst ? b[row * rank + r]! * scale : a[r * rows + first + row]!;
    // [rank, columns], padded with zeros to a multiple of four ranks.
    const ofColumns = new Float64Array(4 * Math.ceil(rank / 4) * columns);
    if (outFirst) ofColumns.set(a);
    else for (let i = 0; i < b.length; i++) ofColumns[(i % rank) * columns + Math.floor(i / rank)] = b[i]! * scale;
    const sum = weight.read(first * columns, last * columns).slice();
    for (let row = 0; row < last - first; row++) {
      for (let r = 0; r < rank; r += 4) {
        const factors = [r, r + 1, r + 2, r + 3].map((each) => ofRow(row, each));
        addFourRows(sum.subarray(row * columns, (row + 1) * columns), factors, ofColumns.subarray(r * columns));
      }
    }
    return sum;
  });
}

/** Adds multiples of the first four rows of `matrix` to `sum`, rounding after each. One pass is much faster than four. */
function addFourRows(sum: Float32Array, factors: readonly number[], matrix: Float64Array): void {
  const [f0, f1, f2, f3] = factors as readonly [number, number, number, number];
  const n = sum.length;
  for (let i = 0; i < n; i++) {
    const two = Math.fround(Math.fround(sum[i]! + f0 * matrix[i]!) + f1 * matrix[n + i]!);
    sum[i] = Math.fround(two + f2 * matrix[2 * n + i]!) + f3 * matrix[3 * n + i]!;
  }
}

/** Scales each row to the given norm (DoRA; Liu et al., arXiv 2402.09353). */
export function withRowNorms(weight: TensorSource, norms: TensorSource): TensorSource {
  const columns = weight.shape[1]!;
  return byRows(weight.shape, (first, last) => {
    const values = weight.read(first * columns, last * columns).slice();
    for (const [index, norm] of norms.read(first, last).entries()) {
      const row = values.subarray(index * columns, (index + 1) * columns);
      let squares = 0;
      for (let i = 0; i < columns; i++) squares += row[i]! ** 2;
      const factor = norm / Math.sqrt(squares);
      for (let i = 0; i < columns; i++) row[i]! *= factor;
    }
    return values;
  });
}

/** The exact sum of `updates` as one update with the given scale. Ranks beyond the sum of theirs are zero. */
export function stackUpdates(updates: readonly LowRankUpdate[], rank: number, scale: number): LowRankUpdate {
  const [inputs, outputs] = [updates[0]!.a.shape[1]!, updates[0]!.b.shape[0]!];
  const ranks = updates.flatMap((update) => Array.from({ length: rankOf(update) }, (_, r) => ({ update, r })));
  const a = byRows([rank, inputs], (first, last) => {
    const values = new Float32Array((last - first) * inputs);
    for (const [row, { update, r }] of ranks.slice(first, last).entries())
      values.set(update.a.read(r * inputs, (r + 1) * inputs), row * inputs);
    return values;
  });
  const b = byRows([outputs, rank], (first, last) => {
    const values = new Float32Array((last - first) * rank);
    let offset = 0;
    for (const update of updates) {
      const [own, factor] = [rankOf(update), update.scale / scale];
      const part = update.b.read(first * own, last * own);
      for (let i = 0; i < part.length; i++) values[Math.floor(i / own) * rank + offset + (i % own)] = part[i]! * factor;
      offset += own;
    }
    return values;
  });
  return { a, b, scale };
}
