import { weightedMean } from './mean.ts';
import type { Rule } from './rule.ts';
import { distance } from './vectors.ts';

export const krum: Rule = (into, { deltas, faulty }) => meanOfBest(into, deltas, faulty, 1);

export const multiKrum: Rule = (into, { deltas, faulty }) => meanOfBest(into, deltas, faulty, deltas.length - faulty);

/**
 * Krum and Multi-Krum (Blanchard et al., Machine Learning with Adversaries, NeurIPS 2017). An update's score is the sum
 * of squared distances to its n − f − 2 nearest neighbors. The `chosen` lowest-scoring updates are averaged with equal
 * weights, which excludes outliers.
 *
 * @param faulty f, the number of Byzantine islands. The paper's guarantee needs n > 2f + 2; below that this is a
 * heuristic.
 */
function meanOfBest(into: Float32Array, deltas: readonly Float32Array[], faulty: number, chosen: number): void {
  const count = deltas.length;
  const squared = deltas.map((a) => deltas.map((b) => (a === b ? 0 : distance(a, b) ** 2)));
  const nearest = Math.max(1, count - faulty - 2);
  const scores = squared.map((row, m) =>
    row
      .filter((_, other) => other !== m)
      .sort((a, b) => a - b)
      .slice(0, nearest)
      .reduce((sum, d) => sum + d, 0),
  );
  const best = scores
    .map((score, m) => ({ score, m }))
    .sort((a, b) => a.score - b.score || a.m - b.m)
    .slice(0, Math.max(1, chosen));
  const kept = best.map(({ m }) => deltas[m]!);
  weightedMean(
    into,
    kept,
    kept.map(() => 1 / kept.length),
  );
}
