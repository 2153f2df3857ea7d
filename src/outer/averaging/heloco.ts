import { eachTensor } from './rule.ts';
import { dot, length } from './vectors.ts';

/** c_ok, k_s and κ, as Panocular's implementation of the paper has them. With these its two caps are never reached, and its k_d is 1. */
const [AGREES, SHRINKING, CAUTION] = [0.2, 0.5, 3] as const;

/**
 * The mean of Δₘ, each corrected by its cosine with the outer momentum (HeLoCo, arXiv 2606.00271, algorithm 2): for islands that are late, and learn from
 * data of their own. The paper's look-ahead is no part of it: Nesterov's step looks ahead already.
 */
export const helocoMean = eachTensor((into, { deltas, shares, momentum, momentumDecay }) => {
  const momentumLength = length(momentum);
  for (const [m, delta] of deltas.entries()) {
    const own = length(delta);
    if (own === 0) continue;
    const cosine = momentumLength === 0 ? 1 : dot(delta, momentum) / (own * momentumLength);
    // The paper's momentum is a mean of updates, and ours is their sum.
    const { kept, along } = correction(cosine, own / (own + CAUTION * (1 - momentumDecay) * momentumLength));
    const ofMomentum = along === 0 ? 0 : (along * own) / momentumLength;
    for (let i = 0; i < into.length; i++) into[i]! += shares[m]! * (kept * delta[i]! + ofMomentum * momentum[i]!);
  }
});

/**
 * What becomes of an update of length 1: so much of itself, and so much along the momentum. One that agrees stays. One that is against it loses some of
 * that part. One between is turned towards it, and keeps its length.
 *
 * @param confidence from 0 to 1: how long the update is beside the momentum
 */
function correction(cosine: number, confidence: number): { readonly kept: number; readonly along: number } {
  if (cosine >= AGREES) return { kept: 1, along: 0 };
  if (cosine < 0) return { kept: 1, along: SHRINKING * confidence * cosine ** 2 };
  const turn = (1 - cosine) * confidence;
  const mixed = Math.sqrt((1 - turn) ** 2 + turn ** 2 + 2 * turn * (1 - turn) * cosine);
  return { kept: (1 - turn) / mixed, along: turn / mixed };
}
