import { HelioError } from '../../../util/errors.ts';

/**
 * Fixed-point encoding as 32-bit words modulo 2³², so that masks hide values completely and the sum over all sites
 * cannot overflow (Bonawitz et al., Practical Secure Aggregation, CCS 2017, section 8.2). The weight is summed with the
 * values, so the coordinator sees neither for any single site.
 */
export interface FixedPoint {
  /** Values are clamped to ±`range`. */
  readonly range: number;
  readonly sites: number;
  /** Extra capacity for noise, in multiples of `range`. */
  readonly headroom: number;
}

/** Fixed-point steps per `range`: the most for which the sum of all sites and their noise fits an int32. */
export const stepsOf = ({ sites, headroom }: FixedPoint): number => Math.floor((2 ** 31 - 1) / (sites + headroom));

/** Words in a site's vector: its values, then its weight. */
export const wordsOf = (numbers: number): number => numbers + 1;

/**
 * Encodes round(weight · value / range · steps) for each value, then round(weight · steps).
 *
 * @param weight from 0 to 1
 * @returns the words, and the number of values that were clamped
 * @throws HelioError HELIO-2002 if a value is not finite
 */
export function toWords(
  numbers: Float32Array,
  weight: number,
  fixed: FixedPoint,
): { readonly words: Uint32Array<ArrayBuffer>; readonly clipped: number } {
  const words = new Uint32Array(wordsOf(numbers.length));
  const steps = weight * stepsOf(fixed);
  const { range } = fixed;
  let clipped = 0;
  for (let i = 0; i < numbers.length; i++) {
    const number = numbers[i]!;
    if (!Number.isFinite(number))
      throw new HelioError(
        'HELIO-2002',
        'An update is not finite (NaN or infinity).',
        'Training diverged: lower inner.learningRate.',
      );
    if (Math.abs(number) > range) clipped++;
    words[i] = Math.round((Math.max(-range, Math.min(range, number)) / range) * steps);
  }
  words[numbers.length] = Math.round(steps);
  return { words, clipped };
}

/**
 * Decodes a sum into the weighted mean and the total weight. Returns zeros if the weight is zero or the sum is outside
 * the possible range. That happens if a site sent garbage, or if sites were given different models so that their masks
 * did not cancel.
 *
 * @param knownWeight total weight in steps, if the last word holds something else
 */
export function meanOf(
  sum: Uint32Array,
  fixed: FixedPoint,
  knownWeight?: number,
): { readonly mean: Float32Array<ArrayBuffer>; readonly weight: number } {
  const signed = new Int32Array(sum.buffer, sum.byteOffset, sum.length);
  const mean = new Float32Array(sum.length - 1);
  const total = knownWeight ?? signed[mean.length]!;
  const steps = stepsOf(fixed);
  // Each site's fixed-point rounding error is below one quantization step.
  const max = total + fixed.headroom * steps + fixed.sites;
  const isPossible = total <= fixed.sites * (steps + 1) && signed.every((word) => Math.abs(word) <= max);
  if (total <= 0 || !isPossible) return { mean, weight: 0 };
  for (let i = 0; i < mean.length; i++) mean[i] = (signed[i]! / total) * fixed.range;
  return { mean, weight: total / steps };
}

/** A run's secure aggregation settings, from which sites and coordinator derive the same fixed-point format. */
export interface SumRule {
  readonly secureAggregation: { readonly minSites: number; readonly range: number; readonly whole?: true | undefined };
  readonly differentialPrivacy?:
    | { readonly clip: number; readonly noise: number; readonly adaptiveClip?: true | undefined }
    | undefined;
}

/** Headroom for noise, in standard deviations. About one value in 10¹⁵ exceeds it. */
const DEVIATIONS = 8;

/** With differential privacy the range is the clipping norm, which also bounds every element. */
export function fixedPointOf({ secureAggregation, differentialPrivacy }: SumRule, sites: number): FixedPoint {
  const { minSites, range } = secureAggregation;
  if (differentialPrivacy === undefined) return { range, sites, headroom: 0 };
  const { clip, noise } = differentialPrivacy;
  return { range: clip, sites, headroom: DEVIATIONS * noise * Math.sqrt(Math.max(1, sites / minSites)) };
}
