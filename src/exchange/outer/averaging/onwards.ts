import { weightedMean } from './mean.ts';
import { eachTensor } from './rule.ts';
import { dot } from './vectors.ts';

/**
 * Mean of Δₘ after removing from each the component that opposes the outer momentum, so that stale or non-IID updates
 * undo less progress. This is the simplest part of HeLoCo (arXiv 2606.00271); `heloco.ts` has the full correction.
 */
export const onwardsMean = eachTensor((into, { deltas, shares, momentum }) => {
  weightedMean(into, deltas, shares);
  const squares = dot(momentum, momentum);
  if (squares === 0) return;
  let against = 0;
  for (const [m, delta] of deltas.entries()) against += shares[m]! * Math.min(0, dot(delta, momentum));
  for (let i = 0; i < into.length; i++) into[i]! -= (against / squares) * momentum[i]!;
});
