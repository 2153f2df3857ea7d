import { eachTensor } from './rule.ts';
import { dot, length } from './vectors.ts';

/** HeLoCo's c_ok, k_s and κ, as in Panocular's implementation. With these values its two caps never apply; k_d is 1. */
const [ALIGNED_COSINE, SHRINKING, CAUTION] = [0.2, 0.5, 3] as const;

/**
 * Mean of Δₘ, each corrected according to its cosine with the outer momentum (HeLoCo, arXiv 2606.00271, algorithm 2).
 * Intended for stale updates and non-IID data. The paper's look-ahead is omitted because the Nesterov step already
 * provides one.
 */
export const helocoMean = eachTensor((into, { deltas, shares, momentum, momentumDecay }) => {
  const momentumNorm = length(momentum);
  for (const [m, delta] of deltas.entries()) {
    const own = length(delta);
    if (own === 0) continue;
    const cosine = momentumNorm === 0 ? 1 : dot(delta, momentum) / (own * momentumNorm);
    // The paper's momentum is a moving average of updates; ours is a decayed sum, hence the factor 1 − μ.
    const { kept, along } = correction(cosine, own / (own + CAUTION * (1 - momentumDecay) * momentumNorm));
    const ofMomentum = along === 0 ? 0 : (along * own) / momentumNorm;
    for (let i = 0; i < into.length; i++) into[i]! += shares[m]! * (kept * delta[i]! + ofMomentum * momentum[i]!);
  }
});

/**
 * Corrects a unit-norm update to `kept` · update + `along` · momentum direction. An aligned update is unchanged. An
 * opposed one loses part of its opposing component. One in between is rotated toward the momentum and keeps its norm.
 *
 * @param confidence 0 to 1: the update's norm relative to the momentum's
 */
function correction(cosine: number, confidence: number): { readonly kept: number; readonly along: number } {
  if (cosine >= ALIGNED_COSINE) return { kept: 1, along: 0 };
  if (cosine < 0) return { kept: 1, along: SHRINKING * confidence * cosine ** 2 };
  const turn = (1 - cosine) * confidence;
  const mixed = Math.sqrt((1 - turn) ** 2 + turn ** 2 + 2 * turn * (1 - turn) * cosine);
  return { kept: (1 - turn) / mixed, along: turn / mixed };
}
