import { HelioError } from '../../util/errors.ts';

/**
 * Numbers as words modulo 2³², so that masks hide them wholly and a sum of all sites never wraps (Bonawitz et al., Practical Secure Aggregation, CCS 2017,
 * section 8.2). The weight is inside the sum, and is divided by after it: of single sites the coordinator sees neither.
 */
export interface FixedPoint {
  /** The largest magnitude that a number may have; beyond it is cut off there. */
  readonly range: number;
  /** How many are added up at most. */
  readonly sites: number;
  /** Room for noise, in numbers of the largest magnitude. */
  readonly headroom: number;
}

/** Steps from 0 to 1: as many as leave room for all sites and their noise in a signed word. */
export const stepsOf = ({ sites, headroom }: FixedPoint): number => Math.floor((2 ** 31 - 1) / (sites + headroom));

/** Words of a site with so many numbers: the weight stands behind them. */
export const wordsOf = (numbers: number): number => numbers + 1;

/**
 * Round(weight · number / range · steps) of each number, then round(weight · steps).
 *
 * @param weight from 0 to 1
 * @returns the words, and how many numbers were beyond the range
 * @throws HelioError HELIO-2002 when a number is not finite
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
      throw new HelioError('HELIO-2002', 'A number to be sent is not finite.', 'Training diverged: lower inner.rate.');
    if (Math.abs(number) > range) clipped++;
    words[i] = Math.round((Math.max(-range, Math.min(range, number)) / range) * steps);
  }
  words[numbers.length] = Math.round(steps);
  return { words, clipped };
}

/**
 * The weighted mean of all that was added up, and the sum of the weights; zeros where that is nothing, and where no sites can have handed it in: one of them has sent
 * noise, or they were given different models and their masks are still there.
 *
 * @param said the weights in steps, where they are known and the last word says something else
 */
export function meanOf(
  sum: Uint32Array,
  fixed: FixedPoint,
  said?: number,
): { readonly mean: Float32Array<ArrayBuffer>; readonly weight: number } {
  const signed = new Int32Array(sum.buffer, sum.byteOffset, sum.length);
  const mean = new Float32Array(sum.length - 1);
  const total = said ?? signed[mean.length]!;
  const steps = stepsOf(fixed);
  // Each site rounds by less than one.
  const most = total + fixed.headroom * steps + fixed.sites;
  const isPossible = total <= fixed.sites * (steps + 1) && signed.every((word) => Math.abs(word) <= most);
  if (total <= 0 || !isPossible) return { mean, weight: 0 };
  for (let i = 0; i < mean.length; i++) mean[i] = (signed[i]! / total) * fixed.range;
  return { mean, weight: total / steps };
}
