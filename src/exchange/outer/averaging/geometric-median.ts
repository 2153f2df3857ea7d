import { weightedMean } from './mean.ts';
import type { HandedIn } from './rule.ts';
import { distance } from './vectors.ts';

/** Iterations of Weiszfeld's algorithm. The paper finds that a few suffice. */
const ITERATIONS = 8;
/** Lower bound on a distance used as a divisor, as a fraction of the mean distance. */
const SMOOTHING = 1e-3;

/**
 * The geometric median of Δₘ: the point whose summed distance to all is smallest, by the smoothed Weiszfeld algorithm
 * (Pillutla et al., Robust Aggregation for Federated Learning, arXiv 1912.13445, algorithm 2).
 */
export function geometricMedian(into: Float32Array, { deltas, shares }: HandedIn): void {
  weightedMean(into, deltas, shares);
  for (let iteration = 0; iteration < ITERATIONS; iteration++) {
    const distances = deltas.map((delta) => distance(into, delta));
    const floor = (SMOOTHING * distances.reduce((sum, d) => sum + d, 0)) / distances.length;
    if (floor === 0) return;
    const weights = distances.map((d, m) => shares[m]! / Math.max(floor, d));
    const total = weights.reduce((sum, w) => sum + w, 0);
    weightedMean(
      into,
      deltas,
      weights.map((w) => w / total),
    );
  }
}
