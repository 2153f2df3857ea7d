/**
 * Tests on a sample of the weights. They cost nothing, so the host applies them to every step and every update. The
 * optimizer step is only bounded: skipping it saves an island nothing, and recomputing Muon would need its whole state.
 */
import { elementsOf, type ParameterSpec } from '../../../../ml/tensor/parameters.ts';
import { decayOf, type InnerOptimizer, ruleOf } from '../../../../ml/training/optimizer.ts';

/** Whether one optimizer step can lead from one sample of the weights to another. */
export type StepBound = (from: Float32Array, to: Float32Array) => boolean;

/**
 * By Markov's inequality, at most 1/16 of a step's elements exceed four times their root mean square. A sample of 128
 * has more than a quarter of them with a probability below 10⁻¹⁰.
 */
const MAX_RMS_MULTIPLE = 4;
const MAX_LARGE_SHARE = 0.25;
/** Newton–Schulz iterations leave singular values of up to 1.2. */
const MAX_SINGULAR_VALUE = 1.25;
const ROUNDING = 1e-6;

/**
 * @param specs the trainable tensors, in the order that `indices` refers to
 * @param maxRateFactor the highest factor of the learning rate that the host sends to islands
 */
export function stepBoundOf(
  specs: readonly ParameterSpec[],
  indices: readonly number[],
  optimizer: InnerOptimizer,
  clipNorm: number,
  maxRateFactor: number,
): StepBound {
  const elements = specs.reduce((sum, spec) => sum + elementsOf(spec), 0);
  let [tensor, end] = [-1, 0];
  const limits = indices.map((index) => {
    while (index >= end) end += elementsOf(specs[++tensor]!);
    const spec = specs[tensor]!;
    const usesAdamRate = optimizer.kind === 'muon' && ruleOf(optimizer, spec) === 'adamw';
    const rate = maxRateFactor * (usesAdamRate ? optimizer.adamRate : optimizer.rate);
    const direction = maxRmsOf(optimizer, spec, clipNorm / Math.sqrt(elements));
    return { absolute: MAX_RMS_MULTIPLE * rate * direction, relative: rate * decayOf(optimizer, spec) + ROUNDING };
  });
  return (from, to) => {
    if (from.length !== limits.length || to.length !== limits.length) return false;
    const isSmall = limits.map(
      ({ absolute, relative }, i) => Math.abs(to[i]! - from[i]!) <= absolute + relative * Math.abs(from[i]!),
    );
    return isSmall.filter((small) => !small).length <= MAX_LARGE_SHARE * limits.length;
  };
}

/** The root mean square of a tensor's update at a learning rate of 1. */
function maxRmsOf(optimizer: InnerOptimizer, spec: ParameterSpec, clippedRms: number): number {
  // The factor of 2 covers Adam's bias correction, and FedProx's term.
  if (optimizer.kind === 'sgd') return (2 * clippedRms) / (1 - optimizer.momentum);
  if (ruleOf(optimizer, spec) === 'adamw') return 2;
  const [rows, columns] = spec.shape as readonly [number, number];
  const width = columns / (spec.columnBlocks ?? 1);
  const scale = Math.sqrt(Math.max(1, spec.layout === 'out-in' ? rows / columns : width / rows));
  return (MAX_SINGULAR_VALUE * scale) / Math.sqrt(Math.max(rows, width));
}

/** The size of the secret sample, whose indices no island learns. */
export const SECRET_SAMPLES = 2_048;
/** For samples of 128 and 2,048 from one distribution, the statistic exceeds this with a probability below 10⁻¹². */
const MAX_KOLMOGOROV_SMIRNOV = 0.35;

/**
 * Whether the weights at secret indices changed as much as the sampled ones (two-sample Kolmogorov–Smirnov test).
 * Otherwise an island could keep the sample honest, and change or freeze all other weights.
 */
export function changedAlike(sampled: Float32Array, secret: Float32Array): boolean {
  const [a, b] = [sampled, secret].map((changes) => changes.map(Math.abs).sort()) as [Float32Array, Float32Array];
  if (Number.isNaN(a.at(-1)! + b.at(-1)!)) return false;
  for (let [i, j] = [0, 0]; i < a.length && j < b.length;) {
    const value = Math.min(a[i]!, b[j]!);
    while (a[i] === value) i++;
    while (b[j] === value) j++;
    if (Math.abs(i / a.length - j / b.length) > MAX_KOLMOGOROV_SMIRNOV) return false;
  }
  return true;
}

const MAX_OUTLIER_MULTIPLE = 1e4;
const MIN_WEIGHT_SCALE = 0.01;

/**
 * Whether a weight is NaN, or far beyond all sampled ones. One such weight makes the recomputation overflow, so an
 * island could make the check of any step inconclusive.
 */
export function hasOutlier(weights: Float32Array, sample: Float32Array): boolean {
  const limit = MAX_OUTLIER_MULTIPLE * Math.max(MIN_WEIGHT_SCALE, ...sample.map(Math.abs));
  return !weights.every((weight) => Math.abs(weight) < limit);
}

export const difference = (a: Float32Array, b: Float32Array): Float32Array => a.map((value, i) => value - b[i]!);
