import type { Rule } from './rule.ts';

/**
 * Coordinate-wise robust rules (Yin et al., Byzantine-Robust Distributed Learning, arXiv 1803.01498). Weights are
 * ignored: they are self-reported, so a malicious island could inflate its own.
 */

/** Coordinate-wise median of Δₘ; for an even count, the mean of the middle two. */
export const coordinateMedian: Rule = (into, { deltas }) =>
  meanOfMiddle(into, deltas, Math.floor((deltas.length - 1) / 2));

/** Coordinate-wise mean of Δₘ without the `faulty` smallest and `faulty` largest values. */
export const trimmedMean: Rule = (into, { deltas, faulty }) => meanOfMiddle(into, deltas, faulty);

/** @param trim number of values dropped at each end; less than half of the islands */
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
