import type { Rule } from './rule.ts';

/**
 * Rules that look at every number alone (Yin et al., Byzantine-Robust Distributed Learning, arXiv 1803.01498). Islands count
 * alike: a weight that an island reports itself would be a way to be heard more than once.
 */

/** The median of Δₘ; of an even number of islands the mean of the middle two. */
export const coordinateMedian: Rule = (into, { deltas }) =>
  meanOfMiddle(into, deltas, Math.floor((deltas.length - 1) / 2));

/** The mean of Δₘ without as many of the smallest and of the largest as may lie. */
export const trimmedMean: Rule = (into, { deltas, faulty }) => meanOfMiddle(into, deltas, faulty);

/** @param trim how many are left out at either end: less than half of the islands */
function meanOfMiddle(into: Float32Array, deltas: readonly Float32Array[], trim: number): void {
  const kept = deltas.length - 2 * trim;
  const values = new Float64Array(deltas.length);
  for (let i = 0; i < into.length; i++) {
    for (let m = 0; m < deltas.length; m++) values[m] = deltas[m]![i]!;
    values.sort();
    let sum = 0;
    for (let m = trim; m < trim + kept; m++) sum += values[m]!;
    into[i] = sum / kept;
  }
}
