import { sha256 } from '@noble/hashes/sha2.js';
import type { MaskedFragment } from '../../protocol/frame.ts';
import { splitNoise } from '../differential/adaptive-clip.ts';
import { DiscreteGaussian } from '../differential/discrete-gaussian.ts';
import { type FixedPoint, fixedPointOf, meanOf, type SumRule, stepsOf, toWords, wordsOf } from './fixed-point.ts';
import { addMasks, type Mask } from './masks.ts';
import { packWhole } from './whole-numbers.ts';

/** Masks updates and decodes their sum. The arrays are large, so callers run this in worker threads. */

export interface MaskingOptions {
  readonly masks: readonly Mask[];
  readonly rule: SumRule;
  readonly sites: number;
  /** This site's weight in the mean, from 0 to 1. */
  readonly weight: number;
  /** 32 random bytes for differential privacy noise. */
  readonly seed: Uint8Array;
  /** Scale of the adaptive clipping norm. Default 1. */
  readonly clipScale?: number | undefined;
}

export interface MaskedUpdate {
  readonly encoded: MaskedFragment;
  /** Number of values clamped to the fixed-point range. */
  readonly clipped: number;
}

export const maskedBytes = (numbers: number): number => 4 * wordsOf(numbers);

/** @throws HelioError HELIO-2002 if a value is not finite */
export function packMasked(
  update: Float32Array,
  { masks, rule, sites, weight, seed, clipScale }: MaskingOptions,
): MaskedUpdate {
  const { differentialPrivacy, secureAggregation } = rule;
  if (secureAggregation.whole) return packWhole(update, masks);
  const { words, clipped } =
    differentialPrivacy === undefined
      ? toWords(update, weight, fixedPointOf(rule, sites))
      : { words: toNoisyWords(update, { ...rule, differentialPrivacy }, sites, seed, clipScale), clipped: 0 };
  addMasks(words, masks);
  return { encoded: { form: 'masked', codec: 'f32', payload: new Uint8Array(words.buffer) }, clipped };
}

/**
 * Computes the weighted mean of masked updates without revealing any single one.
 *
 * @param payloads the contributors' payloads, loaded one at a time
 * @param masks the masks that did not cancel, or their precomputed sum
 */
export function openSum(
  payloads: readonly (() => Uint8Array)[],
  numbers: number,
  masks: readonly Mask[] | Uint32Array,
  fixed: FixedPoint,
): Float32Array<ArrayBuffer> {
  return meanOf(addedUp(payloads, numbers, masks), fixed).mean;
}

/**
 * Like {@link openSum} for adaptive clipping, where all weights are 1 and the last word indicates whether an update was
 * unclipped. `within` is the fraction of unclipped updates.
 */
export function openWithinClip(
  payloads: readonly (() => Uint8Array)[],
  numbers: number,
  masks: readonly Mask[] | Uint32Array,
  fixed: FixedPoint,
): { readonly mean: Float32Array<ArrayBuffer>; readonly within: number } {
  const sum = addedUp(payloads, numbers, masks);
  const whole = payloads.length * stepsOf(fixed);
  const indicatorSum = new Int32Array(sum.buffer)[numbers]!;
  return { mean: meanOf(sum, fixed, whole).mean, within: Math.min(1, Math.max(0, 0.5 + indicatorSum / whole)) };
}

function addedUp(
  payloads: readonly (() => Uint8Array)[],
  numbers: number,
  masks: readonly Mask[] | Uint32Array,
): Uint32Array {
  const sum = new Uint32Array(wordsOf(numbers));
  for (const payload of payloads) {
    addWords(sum, wordsIn(payload()));
  }
  if (masks instanceof Uint32Array) addWords(sum, masks);
  else addMasks(sum, masks);
  return sum;
}

/** Views bytes as words, copying only if they are unaligned. */
function wordsIn(bytes: Uint8Array): Uint32Array {
  const { buffer, byteOffset, length } = bytes.byteOffset % 4 === 0 ? bytes : bytes.slice();
  return new Uint32Array(buffer, byteOffset, length / 4);
}

function addWords(sum: Uint32Array, words: Uint32Array): void {
  for (let i = 0; i < sum.length; i++) sum[i]! += words[i]!;
}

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
  // Fixed-point rounding can add half a quantization step per element, which raises the DP sensitivity.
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
