import { weightedMean } from './mean.ts';
import { eachTensor } from './rule.ts';
import { dot } from './vectors.ts';

/**
 * The mean of Δₘ without what points against the outer momentum: whoever is late, or learns from other data, turns the run round less. After HeLoCo (arXiv 2606.00271),
 * of which this is the simplest part; `heloco.ts` has all of its correction.
 */
export const onwardsMean = eachTensor((into, { deltas, shares, momentum }) => {
  weightedMean(into, deltas, shares);
  const squares = dot(momentum, momentum);
  if (squares === 0) return;
  let against = 0;
  for (const [m, delta] of deltas.entries()) against += shares[m]! * Math.min(0, dot(delta, momentum));
  for (let i = 0; i < into.length; i++) into[i]! -= (against / squares) * momentum[i]!;
});
