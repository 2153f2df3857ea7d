import { HelioError } from '../util/errors.ts';
import { type Batch, type BatchList, type BatchSource, batchList, type ExampleReader } from './batches.ts';
import { permutation } from './permutation.ts';

/** Examples of a fixed size, each with a class or with numbers to predict. */
export interface ExampleSet {
  readonly count: number;
  /** Shape of one example: [features], or [channels, height, width]. */
  readonly shape: readonly number[];
  /** Row by row. A table's are float64, so that large values such as time stamps keep their digits until they are scaled. */
  readonly features: Float32Array | Float64Array;
  /** A class each, or `outputs` numbers each. */
  readonly targets: BigInt64Array | Float64Array;
  /** Classes, or numbers to predict. */
  readonly outputs: number;
}

/** Examples that are read one by one: those of a set, or those that are delivered in pieces. */
export interface ExampleRows {
  readonly shape: readonly number[];
  readonly outputs: number;
  /** Whether numbers are to be predicted, and no class. */
  readonly numeric: boolean;
  features(row: number): ArrayLike<number>;
  /** A class, or `outputs` numbers. */
  targets(row: number): ArrayLike<number>;
}

/** The rows of a set. */
export function rowsOfSet({ features, targets, shape, outputs }: ExampleSet): ExampleRows {
  const size = sizeOf({ shape });
  const common = { shape, outputs, features: (row: number) => features.subarray(row * size, (row + 1) * size) };
  return targets instanceof Float64Array
    ? { ...common, numeric: true, targets: (row) => targets.subarray(row * outputs, (row + 1) * outputs) }
    : { ...common, numeric: false, targets: (row) => [Number(targets[row])] };
}

/** How many of the first `count` documents or rows are held out: always the share that was asked for, rounded down. */
export const heldOutOfFirst = (count: number, share: number): number => Math.floor(count * share + ROUNDING);
/** Products such as 1,000 · 0.007 may come out a little below the whole number that they are. */
const ROUNDING = 1e-6;

/** Whether row or document `index` is held out: with 0.1 the tenth, the twentieth, and so on. */
export const isHeldOut = (index: number, share: number): boolean =>
  heldOutOfFirst(index + 1, share) > heldOutOfFirst(index, share);

/** Row numbers of the training and held-out part, evenly spread. */
export function splitExamples(
  count: number,
  share: number,
): { readonly training: Uint32Array; readonly validation: Uint32Array } {
  const rows = Uint32Array.from({ length: count }, (_, i) => i);
  const held = (i: number): boolean => isHeldOut(i, share);
  return { training: rows.filter((i) => !held(i)), validation: rows.filter(held) };
}

/** Rows of one shard: `count` runs of nearly equal length. */
export const shardOfRows = (rows: Uint32Array, index: number, count: number): Uint32Array =>
  rows.subarray(Math.floor((rows.length * index) / count), Math.floor((rows.length * (index + 1)) / count));

/** Draws rows in epochs, each in a new random order. */
export function exampleBatchesOf(set: ExampleRows, rows: Uint32Array, batch: number, seed: number): BatchSource {
  let cached = { epoch: -1, order: (index: number): number => index };
  const row = (index: number): number => {
    const epoch = Math.floor(index / rows.length);
    if (cached.epoch !== epoch) cached = { epoch, order: permutation(rows.length, seed, epoch) };
    return rows[cached.order(index % rows.length)]!;
  };
  return (step) =>
    exampleBatch(
      set,
      Array.from({ length: batch }, (_, i) => row(step * batch + i)),
      batch,
    );
}

/** Rows by their number. */
export const rowsByNumber = (set: ExampleRows, rows: Uint32Array): ExampleReader => ({
  count: rows.length,
  read: (numbers, batch) =>
    exampleBatch(
      set,
      numbers.map((number) => rows[number]!),
      batch,
    ),
});

/** At most `most` rows, evenly spread; rows that pad the last batch are masked. */
export function exampleEvaluationBatches(set: ExampleRows, rows: Uint32Array, batch: number, most: number): BatchList {
  const count = Math.min(rows.length, Math.max(1, most));
  const chosen = Array.from({ length: count }, (_, i) => rows[Math.floor((i * rows.length) / count)]!);
  return batchList(Math.ceil(count / batch), (b) => exampleBatch(set, chosen.slice(b * batch, (b + 1) * batch), batch));
}

function exampleBatch(set: ExampleRows, rows: readonly number[], batch: number): Batch {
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

/**
 * Standardization: (x − mean) / deviation. It is measured once for a run, on the coordinator's training rows, so that
 * every island uses the same.
 */
export interface Scaling {
  readonly mean: readonly number[];
  readonly deviation: readonly number[];
}

/** Mean and deviation of each of `groups` equal parts of an example, over the given rows. */
export const measureScaling = (set: ExampleSet, rows: Uint32Array, groups: number): Scaling =>
  measure(set.features, sizeOf(set), rows, groups);

/** Mean and deviation of each number to predict. */
export const measureTargets = ({ targets, outputs }: ExampleSet, rows: Uint32Array): Scaling =>
  measure(numbersOf(targets), outputs, rows, outputs);

/** In two passes, so that a large mean does not cancel the digits of the variance. */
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
export const applyScaling = (set: ExampleSet, scaling: Scaling): void => scale(set.features, sizeOf(set), scaling);

/** Scales numbers to predict in place. */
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
  throw new TypeError('classes have no scale');
}

/** @throws HelioError HELIO-1003 when there are too few examples for a batch to be drawn from */
export function checkExamples(rows: Uint32Array, what: string): void {
  if (rows.length > 0) return;
  throw new HelioError(
    'HELIO-1003',
    `${what} has no examples.`,
    'Give more data, fewer islands, or another share to hold out.',
  );
}
