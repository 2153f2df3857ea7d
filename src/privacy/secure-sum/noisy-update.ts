import { sha256 } from '@noble/hashes/sha2.js';
import { splitNoise } from '../differential/adaptive-clip.ts';
import { DiscreteGaussian } from '../differential/discrete-gaussian.ts';
import { fixedPointOf, type SumRule, stepsOf, toWords } from './fixed-point.ts';

type NoisyRule = SumRule & { readonly differentialPrivacy: NonNullable<SumRule['differentialPrivacy']> };

/**
 * Clips an update, converts it to fixed point, and adds this site's share of the noise (the distributed discrete
 * Gaussian mechanism; Kairouz, Liu and Steinke, arXiv 2102.06387, algorithm 1). Any `minSites` sites together supply
 * the full noise, so no trusted party has to add it.
 *
 * @param seed 32 random bytes; never reuse a seed
 * @param clipScale current clipping norm divided by the initial one; the update is divided by it
 */
export function toNoisyWords(
  update: Float32Array,
  rule: NoisyRule,
  sites: number,
  seed: Uint8Array,
  clipScale = 1,
): Uint32Array<ArrayBuffer> {
  const { clip, noise, adaptiveClip = false } = rule.differentialPrivacy;
  const fixed = fixedPointOf(rule, sites);
  let squares = 0;
  for (const value of update) squares += value * value;
  const norm = Math.sqrt(squares) / clipScale;
  // Stay just below the clipping norm, so that float32 rounding cannot exceed it.
  const factor = Math.min(1, (clip * (1 - 1e-6)) / norm) / clipScale;
  // All sites have weight 1, because a weight would reveal the size of a site's data.
  const { words } = toWords(factor === 1 ? update : update.map((value) => value * factor), 1, fixed);
  // Rounding can add half a step per element to the norm.
  const sensitivity = stepsOf(fixed) + Math.sqrt(update.length) / 2;
  const { ofUpdate, ofWithin } = adaptiveClip ? splitNoise(noise) : { ofUpdate: noise, ofWithin: 0 };
  const parts = Math.sqrt(rule.secureAggregation.minSites);
  const deviation = Math.ceil((ofUpdate * sensitivity) / parts);
  const gaussian = new DiscreteGaussian(deviation, seed);
  for (let i = 0; i < update.length; i++) words[i]! += gaussian.next();
  if (!adaptiveClip) return words;
  // The weight slot is unused, so it carries ± half of `steps` to indicate whether the update was within the clipping
  // norm.
  const steps = stepsOf(fixed);
  const half = Math.floor(steps / 2);
  const own = new DiscreteGaussian(Math.ceil((ofWithin * steps) / parts), sha256(seed));
  words[update.length] = (norm <= clip ? half : -half) + own.next();
  return words;
}
