import type { SubmittedWork } from '../../coordinator/server/work-checks.ts';
import type { RepeatedRound } from '../../island/trainer/local-trainer.ts';
import { codecFor } from '../../outer/codecs/index.ts';
import { openFragment } from '../../outer/encoded-fragment.ts';
import type { Fragment } from '../../outer/fragments/fragments.ts';
import { sketchDistance, sketchOf } from '../../outer/sketch.ts';
import { codecParts } from '../../protocol/codec-names.ts';
import { excessErrorOf } from './upload-error.ts';

/** An island's claims about its round. */
export type Claimed = Pick<SubmittedWork, 'device' | 'steps' | 'tokens' | 'update' | 'work'>;

/** The result of recomputing a round. */
export interface Judgement {
  /** Tokens that the steps trained on. Masked tokens, such as prompts, do not count. */
  readonly tokens: number;
  /** Relative distance between the island's parameter change and the recomputed one, and the allowed distance. */
  readonly distance: number;
  readonly tolerance: number;
  /** Cosine similarity of the uploaded and the recomputed update. Null for sparse and low-rank codecs. */
  readonly likeness: number | null;
  /** The upload's error beyond its codec's own, relative to the update's norm. Absent with error feedback. */
  readonly excessError?: number | undefined;
  /** Whether recomputation confirmed the work; `open` means that rounding errors could explain the difference. */
  readonly verdict: 'stands' | 'false' | 'open';
}

/**
 * Verified islands train in float32, without TF32 or a quantized base. On CPUs only the summation order then differs:
 * the distance is 10⁻⁶ to 10⁻⁴, also between the two engines. The value for other devices is not measured. No tolerance
 * could admit bfloat16, whose honest rounds (up to 6 %) overlap with skipping one step in 20 (from 4 %); see
 * bench/verification/round-check.
 */
const TOLERANCE = { processor: 0.002, other: 0.03 };

export const toleranceOf = (device: string | undefined): number =>
  device === 'cpu' ? TOLERANCE.processor : TOLERANCE.other;

/** Above this tolerance, unrelated updates could pass, so the verdict is inconclusive. */
const MAX_TOLERANCE = 0.25;

/** An honest 4-bit update with error feedback has a cosine of 0.98. Noise, or another round's update, has about 0. */
const MIN_COSINE = 0.5;

/**
 * Allowed excess error of an upload, as a multiple of the tolerance. An honest island encodes an update that differs
 * from the recomputed one by at most the tolerance, which moves both the update and its quantization levels.
 */
const EXCESS_ERROR_TOLERANCES = 2;

/**
 * @param global the packed parameters at the start of the round
 * @param found the recomputed parameters at its end
 * @param errorFeedback whether a lossy upload also holds the compression error of earlier rounds, which the host lacks
 */
export function judge(
  { work, update, tokens: claimedTokens }: Pick<Claimed, 'work' | 'update' | 'tokens'>,
  layout: Fragment,
  global: Float32Array,
  { own: found, tokens }: RepeatedRound,
  tolerance: number,
  errorFeedback = true,
): Judgement {
  const distance = sketchDistance(work.sketch, sketchOf(global, found));
  const likeness = cosineOf(update, layout, global, found);
  const hasResidual = errorFeedback && update.codec !== 'f32';
  const excessError = hasResidual ? undefined : excessErrorOf(update, layout, global, found);
  const judgement = { tokens, distance, tolerance, likeness, excessError };
  if (claimedTokens > tokens) return { ...judgement, verdict: 'false' };
  if (tolerance > MAX_TOLERANCE) return { ...judgement, verdict: 'open' };
  const isUploaded = (likeness ?? 1) >= MIN_COSINE && (excessError ?? 0) <= EXCESS_ERROR_TOLERANCES * tolerance;
  return { ...judgement, verdict: distance <= tolerance && isUploaded ? 'stands' : 'false' };
}

/** Tolerance as a multiple of the deviation that a tiny perturbation of the start causes. */
const MARGIN = 10;

/**
 * Tolerance for unstable training, such as the first steps at a high learning rate, where rounding errors grow.
 * @param found the recomputed parameters
 * @param shaken the result of starting from parameters perturbed by 10⁻⁶ ({@link shake})
 */
export const unstableTolerance = (global: Float32Array, found: Float32Array, shaken: Float32Array): number =>
  MARGIN * sketchDistance(sketchOf(global, found), sketchOf(global, shaken));

export const shake = (parameters: Float32Array): Float32Array =>
  parameters.map((value, i) => value * (1 + (i % 2 === 0 ? 1e-6 : -1e-6)));

function cosineOf(
  update: SubmittedWork['update'],
  layout: Fragment,
  global: Float32Array,
  found: Float32Array,
): number | null {
  if (codecParts(update.codec).kind !== 'numbers') return null;
  const isWhole = update.form === 'parameters';
  const opened = openFragment(update, codecFor(update.codec, layout), new Float32Array(isWhole ? 0 : layout.elements));
  let [product, own, ours] = [0, 0, 0];
  for (let i = 0; i < found.length; i++) {
    const uploaded = isWhole ? global[i]! - opened[i]! : opened[i]!;
    const moved = global[i]! - found[i]!;
    product += uploaded * moved;
    own += uploaded * uploaded;
    ours += moved * moved;
  }
  // Cosine similarity, with two zero updates counted as identical.
  return own === 0 && ours === 0 ? 1 : product / Math.sqrt(Math.max(own * ours, Number.MIN_VALUE));
}
