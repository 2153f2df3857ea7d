import type { ExampleSet } from '../examples.ts';
import { inputCount, MAX_INPUT_VALUES } from './encode-rows.ts';
import type { TableLayout } from './layout.ts';

/**
 * Piecewise-linear encoding of standardized inputs (Gorishniy et al., arXiv 2203.05556). A ramp per quantile bin lets
 * an MLP learn thresholds, as trees do. The original inputs are kept, smoothly clipped as in RealMLP (Holzmüller et
 * al., arXiv 2407.04491), so that one outlier cannot dominate a prediction.
 */
export interface PiecewiseEncoding {
  /** An input z becomes z / √(1 + (z / clip)²). */
  readonly clip: number;
  /** Appended to the inputs: height · (clamp((z − from) / (to − from), 0, 1) − center), with z = inputs[input]. */
  readonly ramps: readonly Ramp[];
  /** The training rows' range of each numeric input, beyond which the encoding levels off. Fixed bins have none. */
  readonly ranges?: readonly { readonly input: number; readonly min: number; readonly max: number }[];
}

interface Ramp {
  readonly input: number;
  readonly from: number;
  readonly to: number;
  readonly center: number;
  readonly height: number;
}

type Inputs = Pick<ExampleSet, 'count' | 'shape' | 'features'>;

const CLIP = 3;
const MAX_BINS = 32;
/** Bounds the first layer, and the memory of a wide or long table. */
const MAX_RAMPS = 1_024;
const MAX_RAMP_VALUES = 2 ** 25;
/** The ramps of one input together span this Euclidean distance, whatever their number. */
const SPAN = 2;

const rise = (z: number, from: number, to: number): number => Math.min(1, Math.max(0, (z - from) / (to - from)));

/**
 * Places bins at the quantiles of the `training` rows of a standardized set. An input with two values, such as a
 * one-hot category, gets none.
 */
export function fitPiecewise(set: ExampleSet, training: Uint32Array): PiecewiseEncoding {
  const width = set.shape[0]!;
  const valuesOf = (input: number) => Float64Array.from(training, (row) => set.features[row * width + input]!);
  const numeric = Array.from({ length: width }, (_, input) => input).filter((input) => hasThree(valuesOf(input)));
  const room = Math.min(MAX_RAMP_VALUES, MAX_INPUT_VALUES - set.features.length) / set.count;
  // A class label says less than a number does, so it supports fewer bins.
  const wanted = Math.sqrt(training.length) * (set.targets instanceof BigInt64Array ? 0.4 : 1);
  const bins = Math.floor(Math.min(MAX_BINS, wanted, Math.min(MAX_RAMPS, room) / numeric.length));
  const ranges = numeric.map((input) => {
    const values = valuesOf(input);
    return { input, min: values.reduce((a, b) => Math.min(a, b)), max: values.reduce((a, b) => Math.max(a, b)) };
  });
  if (bins < 2) return { clip: CLIP, ramps: [], ranges };
  const ramps = numeric.flatMap((input) => {
    const sorted = valuesOf(input).sort();
    const quantiles = Array.from({ length: bins + 1 }, (_, i) => sorted[Math.round((i * (sorted.length - 1)) / bins)]!);
    const edges = [...new Set(quantiles)];
    if (edges.length < 3) return [];
    return edges.slice(1).map((to, i) => {
      const from = edges[i]!;
      const center = sorted.reduce((sum, z) => sum + rise(z, from, to), 0) / sorted.length;
      return { input, from, to, center, height: SPAN / Math.sqrt(bins) };
    });
  });
  return { clip: CLIP, ramps, ranges };
}

const FIXED_BINS = 16;
/** Φ(z) ≈ 1 / (1 + exp(−1.702 z)), within 0.01. */
const LOGISTIC_SCALE = 1.702;

/**
 * Places bins near the quantiles of a standard normal distribution, for each numeric column. They depend on no row, so
 * they release nothing beyond the means and standard deviations.
 */
export function fixedPiecewise({ features }: TableLayout): PiecewiseEncoding {
  let width = 0;
  const numeric = features.flatMap((column) => {
    width += inputCount(column);
    return column.kind === 'number' && column.indicates === undefined && column.boolean !== true ? [width - 1] : [];
  });
  const bins = Math.floor(Math.min(FIXED_BINS, MAX_RAMPS / numeric.length));
  if (bins < 2) return { clip: CLIP, ramps: [] };
  const below = (edge: number): number => (edge + 0.5) / (bins + 1);
  const quantile = (edge: number): number => Math.log(below(edge) / (1 - below(edge))) / LOGISTIC_SCALE;
  const height = SPAN / Math.sqrt(bins);
  const ramps = numeric.flatMap((input) =>
    Array.from({ length: bins }, (_, i) => ({
      input,
      from: quantile(i),
      to: quantile(i + 1),
      center: 1 - below(i + 0.5),
      height,
    })),
  );
  return { clip: CLIP, ramps };
}

function hasThree(values: Float64Array): boolean {
  const second = values.find((value) => value !== values[0]);
  return values.some((value) => value !== values[0] && value !== second);
}

/** @param set standardized, [count, width] @returns [count, width + ramps]; `set` itself without an encoding */
export function encodePiecewise<Set extends Inputs>(set: Set, encoding: PiecewiseEncoding | undefined): Set {
  if (encoding === undefined) return set;
  const { clip, ramps } = encoding;
  const width = set.shape[0]!;
  const features = new Float64Array(set.count * (width + ramps.length));
  for (let row = 0, at = 0; row < set.count; row++) {
    const inputs = set.features.subarray(row * width, (row + 1) * width);
    for (const z of inputs) features[at++] = z / Math.hypot(1, z / clip);
    for (const { input, from, to, center, height } of ramps)
      features[at++] = height * (rise(inputs[input]!, from, to) - center);
  }
  return { ...set, shape: [width + ramps.length], features };
}
