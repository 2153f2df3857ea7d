/** Compares an island's gradient sample with the recomputed one. `npm run bench verification` measures the tolerances. */
import type { Batch } from '../../../../data/batches.ts';
import type { Numerics } from '../../../../ml/training/step-record.ts';

/** The sample follows the model's layers, so each of these parts covers a few of them. */
const PARTS = 8;
/** A part with a small gradient is compared as if it had this share of the mean part's norm. */
const MIN_PART_SHARE = 0.25;
/** Rounding a logit scales the gradient of a well-predicted token, and a cheat can scale its gradient for free. */
const MAX_RESCALING = 4;

const normOf = (values: Float32Array): number => Math.sqrt(values.reduce((sum, value) => sum + value ** 2, 0));

/**
 * The largest relative L2 error of a part of the sample, once both samples have the same norm: 0 if equal, 1 if
 * omitted, and 1.4 or more if unrelated. Leaving out a share s of the tokens gives about √s.
 */
export function gradientDistance(claimed: Float32Array, recomputed: Float32Array, parts = PARTS): number {
  const scale = Math.min(MAX_RESCALING, Math.max(1 / MAX_RESCALING, normOf(recomputed) / normOf(claimed) || 1));
  const [errors, norms] = [new Float64Array(parts), new Float64Array(parts)];
  for (const [i, value] of recomputed.entries()) {
    const part = Math.floor((i * parts) / recomputed.length);
    errors[part]! += (scale * claimed[i]! - value) ** 2;
    norms[part]! += value ** 2;
  }
  const floor = (MIN_PART_SHARE ** 2 * norms.reduce((sum, each) => sum + each)) / parts;
  const shares = errors.map((error, i) => (error === 0 ? 0 : error / Math.max(norms[i]!, floor)));
  const distance = Math.sqrt(Math.max(...shares));
  return Number.isNaN(distance) ? Number.POSITIVE_INFINITY : distance;
}

type Part = readonly [claimed: Float32Array, recomputed: Float32Array];

/** The parts of both samples, without those whose true gradient is zero. */
function partsOf(claimed: Float32Array, recomputed: Float32Array): readonly Part[] {
  const partOf = (values: Float32Array, part: number): Float32Array =>
    values.subarray(Math.ceil((part * values.length) / PARTS), Math.ceil(((part + 1) * values.length) / PARTS));
  const parts = Array.from({ length: PARTS }, (_, part): Part => [partOf(claimed, part), partOf(recomputed, part)]);
  return parts.filter(([, right]) => normOf(right) > 0);
}

/** The squared sine of the angle: 0 for a gradient that is scaled or reversed, and 1 for one that was not computed. */
function unexplainedShareOf([claimed, recomputed]: Part): number {
  const product = recomputed.reduce((sum, value, i) => sum + value * claimed[i]!, 0);
  return Math.max(0, 1 - (product / (normOf(claimed) * normOf(recomputed)) || 0) ** 2);
}

/**
 * A check passes up to `tolerance`, and proves a cheat beyond `proof`. In between it is inconclusive, which can cost
 * the island more than a shortcut of that size saves (`step-account.ts`). So `tolerance` is close to the honest
 * distances, and `proof`, which bans, is far from them.
 */
interface Limits {
  readonly tolerance: number;
  readonly proof: number;
}

/** Only a gradient that is missing or unrelated is this far off. */
const UNRELATED = 0.9;
const LIMITS: Readonly<Record<Numerics['precision'], Limits>> = {
  // One rounding can switch a ReLU or a maximum, so the proof leaves room for more than rounding.
  float32: { tolerance: 0.01, proof: 0.1 },
  tf32: { tolerance: 0.05, proof: 0.5 },
  float16: { tolerance: 0.05, proof: 0.5 },
  bfloat16: { tolerance: 0.12, proof: 0.5 },
};
/** The embedded engine also rounds the activations of an int8 base, which amplifies a difference in the last bit. */
const EMBEDDED_INT8_LIMITS: Limits = { tolerance: 0.25, proof: UNRELATED };
/** Below this summed loss, a few tokens make up the gradient, so their errors do not average out. */
const LOW_LOSS_NATS = 5;
const LOW_LOSS_FACTOR = 1.5;
/** Below this, the gradient is a tiny difference of probabilities, and a mismatch proves nothing. */
const MIN_PROOF_LOSS_NATS = 0.01;
/** With experts, in tolerances: the worst part of a check that passes, and the best part of one that may be rounding. */
const EXPERT_FACTORS = { worst: 2.5, best: 2 };
/** Rounding has left up to 0.2 of a gradient unexplained. Skipping half of the backward pass leaves 0.5. */
export const MAX_ROUNDING_SHARE = 0.4;

export interface GradientJudgement {
  readonly distance: number;
  readonly tolerance: number;
  readonly verdict: 'passed' | 'inconclusive' | 'false';
  /** Set if an inconclusive mismatch looks like rounding: the share of the gradient that the claim does not explain. */
  readonly roundingShare?: number;
}

/**
 * Rounding errors grow on the way down through the layers, and can even reverse a large gradient, while the layers
 * above still match. Other data, missing tokens and stale weights change every layer.
 *
 * @param recomputed with the micro-batch's summed loss
 * @param hasExperts rounding can send a token to another expert, which changes its gradient entirely. Replaying
 *   the island's routing would help neither released islands nor dense models.
 */
export function judgeGradient(
  claimed: Float32Array,
  recomputed: { readonly gradient: Float32Array; readonly lossSum: number },
  { engine, precision, base }: Numerics,
  hasExperts = false,
): GradientJudgement {
  const distance = gradientDistance(claimed, recomputed.gradient);
  const limits = engine === 'embedded' && base === 'int8' ? EMBEDDED_INT8_LIMITS : LIMITS[precision];
  const loss = Math.abs(recomputed.lossSum);
  const tolerance = limits.tolerance * (loss < LOW_LOSS_NATS ? LOW_LOSS_FACTOR : 1);
  if (distance <= tolerance) return { distance, tolerance, verdict: 'passed' };
  const parts = partsOf(claimed, recomputed.gradient);
  const best = Math.min(...parts.map((part) => gradientDistance(...part, 1)));
  if (hasExperts && best <= tolerance && distance <= EXPERT_FACTORS.worst * tolerance)
    return { distance, tolerance, verdict: 'passed' };
  const proof = hasExperts || loss < LOW_LOSS_NATS ? UNRELATED : limits.proof;
  const isCoarse = limits !== LIMITS.float32;
  const certain = isCoarse ? best : distance;
  const isProven = certain > proof && loss >= MIN_PROOF_LOSS_NATS && recomputed.gradient.every(Number.isFinite);
  if (isProven) return { distance, tolerance, verdict: 'false' };
  const roundingShare = parts.reduce((sum, part) => sum + unexplainedShareOf(part), 0) / parts.length;
  const hasMatch = hasExperts ? best <= EXPERT_FACTORS.best * tolerance : isCoarse && best <= tolerance;
  const mayBeRounding = hasMatch && Number.isFinite(distance) && roundingShare <= MAX_ROUNDING_SHARE;
  return { distance, tolerance, verdict: 'inconclusive', ...(mayBeRounding && { roundingShare }) };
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
