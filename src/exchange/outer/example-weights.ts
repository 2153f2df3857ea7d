/**
 * FedAvg's weights: each site counts in proportion to its number of training examples nₖ (McMahan et al., arXiv
 * 1602.05629, algorithm 1). The counts are the sites' own claims, so every function here bounds their effect.
 */
import type { SecureAggregation } from './settings.ts';

/** A site counts as at most this many times the median site. */
const MAX_EXAMPLES_RATIO = 1_000;
/** Default maximum ratio of two weights in a secure sum. A far heavier update would show through the mean. */
export const MAX_WEIGHT_RATIO = 8;

export const maxWeightRatioOf = ({ maxWeightRatio = MAX_WEIGHT_RATIO }: SecureAggregation): number => maxWeightRatio;

/**
 * The counts that weight one merge. A site that reported none counts as the median site.
 *
 * @returns undefined if no site reported one
 */
export function boundedExamples(claimed: readonly (number | undefined)[]): readonly number[] | undefined {
  const known = claimed.filter((count) => count !== undefined).sort((a, b) => a - b);
  if (known.length === 0) return undefined;
  // The lower median, so that one of two sites cannot raise its own bound.
  const median = known[(known.length - 1) >> 1]!;
  return claimed.map((count = median) => Math.min(count, MAX_EXAMPLES_RATIO * median));
}

/**
 * A site's weight in a secure sum, from 1 / `maxRatio` to 1. Each site applies the limits itself, so no value of
 * `wholeExamples` lets the coordinator single out an update.
 */
export const secureShare = (examples: number, wholeExamples: number, maxRatio: number): number =>
  Math.min(1, Math.max(1 / maxRatio, examples / wholeExamples));

/** Sites whose counts are tried as the limits of {@link secureShare}. */
const MAX_CANDIDATES = 32;

/**
 * The count that gets the full weight in a secure sum: the largest, or, if the counts differ by more than `maxRatio`,
 * the one with which the weights are closest to FedAvg's in total variation.
 */
export function wholeExamplesOf(counts: readonly number[], maxRatio: number): number {
  const sorted = counts.toSorted((a, b) => b - a);
  if (sorted[0]! <= maxRatio * sorted.at(-1)!) return sorted[0]!;
  const normalized = (weights: readonly number[]): readonly number[] => {
    const total = weights.reduce((sum, weight) => sum + weight, 0);
    return weights.map((weight) => weight / total);
  };
  const exact = normalized(sorted);
  const distance = (whole: number): number =>
    normalized(sorted.map((count) => secureShare(count, whole, maxRatio))).reduce(
      (sum, share, i) => sum + Math.abs(share - exact[i]!),
      0,
    );
  const step = Math.ceil(sorted.length / MAX_CANDIDATES);
  return sorted
    .flatMap((count, i) => (i % step === 0 ? [count, maxRatio * count] : []))
    .map((whole) => ({ whole, distance: distance(whole) }))
    .reduce((best, each) => (each.distance < best.distance ? each : best)).whole;
}
