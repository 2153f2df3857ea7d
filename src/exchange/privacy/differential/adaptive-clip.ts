/**
 * Adaptive clipping, because update norms are unknown in advance and fall during training. Each site also reports, with
 * separate noise, whether its update was within the clipping norm (Andrew et al., Differentially private learning with
 * adaptive clipping, arXiv 1905.03871, section 2).
 */

/** Fraction of each sum's privacy budget spent on reporting whether updates were within the clipping norm. */
const SHARE = 0.05;
/** γ, the target fraction of unclipped updates, and η, the learning rate of the clipping norm. */
const TARGET_QUANTILE = 0.5;
const RATE = 0.2;

/** Noise multipliers for the update and the unclipped indicator. Together they cost as much as `noise` (theorem 1). */
export const splitNoise = (noise: number) => ({
  ofUpdate: noise / Math.sqrt(1 - SHARE),
  ofWithin: noise / (2 * Math.sqrt(SHARE)),
});

/** Adjusts the clipping norm's scale. @param within noisy estimate of the fraction of unclipped updates */
export const nextClip = (scale: number, within: number): number =>
  Math.min(MAX_CLIP_SCALE, Math.max(1 / MAX_CLIP_SCALE, scale * Math.exp(-RATE * (within - TARGET_QUANTILE))));

/** Maximum factor by which the clipping norm can differ from its initial value. */
export const MAX_CLIP_SCALE = 1e6;

/** Standard deviation of the estimated fraction of unclipped updates. */
export const withinError = (noise: number, sites: number, minSites: number): number =>
  splitNoise(noise).ofWithin / Math.sqrt(sites * minSites);
