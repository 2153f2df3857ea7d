import { HelioError } from '../util/errors.ts';
import { type Batch, type BatchList, type BatchSource, batchList, type ExampleReader } from './batches.ts';
import { permutation } from './permutation.ts';

export interface ExampleSet {
  readonly count: number;
  /** Shape of one example: [features], or [channels, height, width]. */
  readonly shape: readonly number[];
  /** Row-major. Tables use float64, so that large values such as timestamps stay precise until they are scaled. */
  readonly features: Float32Array | Float64Array;
  /** Set if each example is encoded when it is read. `features` is then empty. */
  readonly featuresOf?: (row: number) => Float32Array;
  /** One class, or `outputs` numbers, per example. */
  readonly targets: BigInt64Array | Float64Array;
  /** The number of classes or regression targets. */
  readonly outputs: number;
}

/** Row access to examples, either in an {@link ExampleSet} or delivered by the coordinator. */
export interface ExampleRows {
  readonly shape: readonly number[];
  readonly outputs: number;
  /** True for regression, false for classification. */
  readonly numeric: boolean;
  features(row: number): ArrayLike<number>;
  /** A class, or `outputs` regression targets. */
  targets(row: number): ArrayLike<number>;
}

export function rowsOfSet({ features, featuresOf, targets, shape, outputs }: ExampleSet): ExampleRows {
  const size = sizeOf({ shape });
  const common = {
    shape,
    outputs,
    features: featuresOf ?? ((row: number) => features.subarray(row * size, (row + 1) * size)),
  };
  return targets instanceof Float64Array
    ? { ...common, numeric: true, targets: (row) => targets.subarray(row * outputs, (row + 1) * outputs) }
    : { ...common, numeric: false, targets: (row) => [Number(targets[row])] };
}

/** How many of the first `count` documents or rows are held out: `count · share`, rounded down. */
export const heldOutOfFirst = (count: number, share: number): number => Math.floor(count * share + ROUNDING);
/** Floating-point products such as 1,000 · 0.007 can fall just below the exact integer. */
const ROUNDING = 1e-6;

/** Whether row or document `index` is held out: with 0.1 the tenth, the twentieth, and so on. */
export const isHeldOut = (index: number, share: number): boolean =>
  heldOutOfFirst(index + 1, share) > heldOutOfFirst(index, share);

/** Row indexes of the training and validation splits. Validation rows are evenly spaced. */
export function splitExamples(
  count: number,
  share: number,
): { readonly training: Uint32Array; readonly validation: Uint32Array } {
  const rows = Uint32Array.from({ length: count }, (_, i) => i);
  const held = (i: number): boolean => isHeldOut(i, share);
  return { training: rows.filter((i) => !held(i)), validation: rows.filter(held) };
}

/** The rows of shard `index`, one of `count` contiguous ranges of nearly equal length. */
export const shardOfRows = (rows: Uint32Array, index: number, count: number): Uint32Array =>
  rows.subarray(Math.floor((rows.length * index) / count), Math.floor((rows.length * (index + 1)) / count));

/** The example at each index of the training order, which is reshuffled in each epoch. */
export function exampleOrder(count: number, seed: number): (index: number) => number {
  let cached = { epoch: -1, order: (index: number): number => index };
  return (index) => {
    const epoch = Math.floor(index / count);
    if (cached.epoch !== epoch) cached = { epoch, order: permutation(count, seed, epoch) };
    return cached.order(index % count);
  };
}

/** Samples batches of rows; see {@link exampleOrder}. */
export function exampleBatchesOf(set: ExampleRows, rows: Uint32Array, batch: number, seed: number): BatchSource {
  const order = exampleOrder(rows.length, seed);
  return (step) =>
    exampleBatch(
      set,
      Array.from({ length: batch }, (_, i) => rows[order(step * batch + i)]!),
      batch,
    );
}

export const rowsByNumber = (set: ExampleRows, rows: Uint32Array): ExampleReader => ({
  count: rows.length,
  read: (numbers, batch) =>
    exampleBatch(
      set,
      numbers.map((number) => rows[number]!),
      batch,
    ),
});

/** At most `maxRows` evenly spaced rows. Padding rows of the last batch are masked. */
export function exampleEvaluationBatches(
  set: ExampleRows,
  rows: Uint32Array,
  batch: number,
  maxRows: number,
): BatchList {
  const count = Math.min(rows.length, Math.max(1, maxRows));
  const chosen = Array.from({ length: count }, (_, i) => rows[Math.floor((i * rows.length) / count)]!);
  return batchList(Math.ceil(count / batch), (b) => exampleBatch(set, chosen.slice(b * batch, (b + 1) * batch), batch));
}

export function exampleBatch(set: ExampleRows, rows: readonly number[], batch: number): Batch {
  const size = sizeOf(set);
  const input = new Float32Array(batch * size);
  const width = set.numeric ? set.outputs : 1;
  const targets = set.numeric ? new Float32Array(batch * width) : new BigInt64Array(batch);
  const weights = new Float32Array(batch);
  rows.forEach((row, i) => {
    input.set(set.features(row), i * size);
    const wanted = set.targets(row);
    if (targets instanceof Float32Array) targets.set(wanted, i * width);
    else targets[i] = BigInt(wanted[0]!);
    weights[i] = 1;
  });
  const targetShape = set.numeric ? [batch, width] : [batch];
  return { input, shape: [batch, ...set.shape], targets, targetShape, weights, count: rows.length };
}

/** Standardization, (x − mean) / standard deviation. All islands use the coordinator's, from its training rows. */
export interface Scaling {
  readonly mean: readonly number[];
  readonly deviation: readonly number[];
}

/** Mean and standard deviation over the rows, for each of `groups` equal parts of an example (columns or channels). */
export const measureScaling = (set: ExampleSet, rows: Uint32Array, groups: number): Scaling =>
  measure(set.features, sizeOf(set), rows, groups);

/** Mean and standard deviation of each regression target. */
export const measureTargets = (
  { targets, outputs }: Pick<ExampleSet, 'targets' | 'outputs'>,
  rows: Uint32Array,
): Scaling => measure(numbersOf(targets), outputs, rows, outputs);

/** Uses two passes to avoid catastrophic cancellation in the variance. */
function measure(values: Float32Array | Float64Array, size: number, rows: Uint32Array, groups: number): Scaling {
  const each = size / groups;
  const n = rows.length * each;
  const averages = (of: (x: number, group: number) => number): Float64Array => {
    const sums = new Float64Array(groups);
    for (const row of rows) {
      for (let i = 0; i < size; i++) {
        const group = Math.floor(i / each);
        sums[group]! += of(values[row * size + i]!, group);
      }
    }
    return sums.map((sum) => sum / n);
  };
  const mean = averages((x) => x);
  const variance = averages((x, group) => (x - mean[group]!) ** 2);
  // A constant column becomes zero; its variance is rounding error.
  const deviation = Array.from(variance, (v, i) => (v > (1e-12 * mean[i]!) ** 2 ? Math.sqrt(v) : 1));
  return { mean: [...mean], deviation };
}

/** Scales features in place. */
export const applyScaling = (set: Pick<ExampleSet, 'shape' | 'features'>, scaling: Scaling): void =>
  scale(set.features, sizeOf(set), scaling);

/** Scales regression targets in place. */
export const applyTargetScaling = (set: ExampleSet, scaling: Scaling): void =>
  scale(numbersOf(set.targets), set.outputs, scaling);

function scale(values: Float32Array | Float64Array, size: number, { mean, deviation }: Scaling): void {
  const each = size / mean.length;
  for (let i = 0; i < values.length; i++) {
    const group = Math.floor((i % size) / each);
    values[i] = (values[i]! - mean[group]!) / deviation[group]!;
  }
}

const sizeOf = ({ shape }: Pick<ExampleSet, 'shape'>): number => shape.reduce((product, d) => product * d, 1);

function numbersOf(targets: ExampleSet['targets']): Float64Array {
  if (targets instanceof Float64Array) return targets;
  throw new TypeError('class labels cannot be scaled');
}

/** @throws HelioError HELIO-1003 if there are no rows */
export function checkExamples(rows: Uint32Array, what: string): void {
  if (rows.length > 0) return;
  throw new HelioError(
    'HELIO-1003',
    `${what} has no examples.`,
    'Add data, use fewer islands, or change data.validationFraction.',
  );
}

/** What a model predicts for an example: one class, numbers, or any number of labels. */
export type PredictionTask = 'classification' | 'regression' | 'multi-label';
