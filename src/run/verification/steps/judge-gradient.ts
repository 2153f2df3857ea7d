/** Compares an island's gradient sample with the recomputed one. `npm run bench verification` measures the tolerances. */
import type { Batch } from '../../../data/batches.ts';
import type { Numerics } from '../../../ml/training/step-record.ts';

/** The sample follows the model's layers, so each of these parts covers a few of them. */
const PARTS = 8;
/** A part with a small gradient is compared as if it had this share of the mean part's norm. */
const MIN_PART_SHARE = 0.25;

/** The largest relative L2 error of a part of the sample: 0 if equal, 1 if omitted, and about 1.4 if unrelated. */
export function gradientDistance(claimed: Float32Array, recomputed: Float32Array): number {
  const [errors, norms] = [new Float64Array(PARTS), new Float64Array(PARTS)];
  for (const [i, value] of recomputed.entries()) {
    const part = Math.floor((i * PARTS) / recomputed.length);
    errors[part]! += (claimed[i]! - value) ** 2;
    norms[part]! += value ** 2;
  }
  const floor = (MIN_PART_SHARE ** 2 * norms.reduce((sum, each) => sum + each)) / PARTS;
  const distance = Math.sqrt(Math.max(...errors.map((error, i) => error && error / Math.max(norms[i]!, floor))));
  return Number.isNaN(distance) ? Number.POSITIVE_INFINITY : distance;
}

const TOLERANCE: Readonly<Record<Numerics['precision'], number>> = {
  float32: 0.01,
  tf32: 0.05,
  float16: 0.05,
  bfloat16: 0.2,
};
/** The embedded engine also rounds the activations of an int8 base. */
const EMBEDDED_INT8_TOLERANCE = 0.2;
/** At this tolerance, a mismatch proves nothing. */
const MAX_TOLERANCE = 0.5;
/** A mismatch is a proof only beyond this multiple of the tolerance. */
const PROOF_MARGIN = 1.5;
/** Rounding can send a token to another expert, which changes its gradient entirely. */
const MIN_PROOF_WITH_EXPERTS = 0.9;

export const toleranceFor = ({ engine, precision, base }: Numerics): number =>
  Math.max(TOLERANCE[precision], engine === 'embedded' && base === 'int8' ? EMBEDDED_INT8_TOLERANCE : 0);

export interface GradientJudgement {
  readonly distance: number;
  readonly tolerance: number;
  readonly verdict: 'passed' | 'inconclusive' | 'false';
}

/**
 * @param lossSum the micro-batch's summed loss. Below 1 nat, the gradient is a small difference of probabilities, and
 * its relative error grows.
 */
export function judgeGradient(
  claimed: Float32Array,
  recomputed: { readonly gradient: Float32Array; readonly lossSum: number },
  numerics: Numerics,
  hasExperts = false,
): GradientJudgement {
  const distance = gradientDistance(claimed, recomputed.gradient);
  const tolerance = Math.min(MAX_TOLERANCE, toleranceFor(numerics) * Math.max(1, 1 / Math.abs(recomputed.lossSum)));
  if (distance <= tolerance) return { distance, tolerance, verdict: 'passed' };
  const minProof = Math.max(PROOF_MARGIN * tolerance, hasExperts ? MIN_PROOF_WITH_EXPERTS : 0);
  const isProven = tolerance < MAX_TOLERANCE && distance > minProof && recomputed.gradient.every(Number.isFinite);
  return { distance, tolerance, verdict: isProven ? 'false' : 'inconclusive' };
}

/** The cost of each row of a step: its positions up to the last target. */
export const rowLengthsOf = (batches: readonly Batch[]): readonly number[] =>
  batches.flatMap(({ shape: [rows], weights }) => {
    const width = weights.length / rows!;
    const lengthOf = (row: number): number =>
      weights.subarray(row * width, (row + 1) * width).findLastIndex((weight) => weight !== 0) + 1;
    return Array.from({ length: rows! }, (_, row) => lengthOf(row));
  });

/**
 * Picks a micro-batch with a probability in proportion to its cost, so that skipping the longest gains nothing.
 * @param random uniform in [0, 1)
 * @returns undefined unless the micro-batches hold each row with a target exactly once
 */
export function pickMicroBatch<T extends { readonly rows: readonly number[] }>(
  microBatches: readonly T[],
  lengths: readonly number[],
  random: number,
): T | undefined {
  if (microBatches.length === 1 && microBatches[0]!.rows.length === 0) return microBatches[0];
  const rows = microBatches.flatMap((each) => each.rows);
  if (new Set(rows).size < rows.length || rows.some((row) => lengths[row] === undefined)) return undefined;
  if (lengths.some((length, row) => length > 0 && !rows.includes(row))) return undefined;
  let rest = random * lengths.reduce((sum, length) => sum + length, 0);
  const picked = lengths.findIndex((length) => {
    rest -= length;
    return rest < 0;
  });
  return microBatches.find((each) => each.rows.includes(picked));
}
