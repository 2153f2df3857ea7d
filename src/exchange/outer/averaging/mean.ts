import { eachTensor, type Rule } from './rule.ts';
import { length } from './vectors.ts';

export const mean: Rule = (into, { deltas, shares }) => weightedMean(into, deltas, shares);

/** Radial–directional averaging of each tensor. Embeddings use the plain mean, as in Decoupled DiLoCo. */
export const radialDirectionalMean = eachTensor((into, { deltas, shares }, role) =>
  role === 'embedding' ? weightedMean(into, deltas, shares) : radialDirectional(into, deltas, shares),
);

/** Σ scaleₘ Δₘ. */
export function weightedMean(into: Float32Array, deltas: readonly Float32Array[], scales: readonly number[]): void {
  for (let i = 0; i < into.length; i++) {
    let sum = 0;
    for (let m = 0; m < deltas.length; m++) sum += scales[m]! * deltas[m]![i]!;
    into[i] = sum;
  }
}

/**
 * Radial–directional averaging (Decoupled DiLoCo, arXiv 2604.21428): the mean norm along the mean direction, so that
 * averaging nearly orthogonal pseudo-gradients does not shrink the step. Falls back to the plain mean if the updates
 * are zero or their directions cancel.
 */
function radialDirectional(into: Float32Array, deltas: readonly Float32Array[], shares: readonly number[]): void {
  const norms = deltas.map(length);
  const meanNorm = norms.reduce((sum, l, m) => sum + shares[m]! * l, 0);
  weightedMean(
    into,
    deltas,
    shares.map((share, m) => (norms[m] === 0 ? 0 : share / norms[m]!)),
  );
  const directionNorm = length(into);
  if (directionNorm < 1e-6) weightedMean(into, deltas, shares);
  else {
    const scale = meanNorm / directionNorm;
    for (let i = 0; i < into.length; i++) into[i]! *= scale;
  }
}
