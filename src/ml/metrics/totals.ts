/** Reduces a model's outputs to totals, which hold no value of a single example and can be added across sites. */
import { MIN_REPORTED_EXAMPLES, type SiteMetrics, siteMetricsSchema } from '../../exchange/protocol/site-metrics.ts';

export type Totals = SiteMetrics;
type ClassTotals = Totals & { readonly task: 'classification' };
export type Cell = [actual: number, predicted: number, examples: number];

/** A model's outputs for a set of examples, with their targets. */
export interface Outputs {
  readonly task: Totals['task'];
  /** The number of classes or regression targets. */
  readonly width: number;
  /** [examples, width]: probabilities of classes or labels, or predicted numbers. */
  readonly predicted: Float64Array;
  /** [examples] classes, or [examples, width] numbers, which are 0 or 1 for labels. */
  readonly actual: Float64Array;
}

export const examplesIn = ({ predicted, width }: Outputs): number => predicted.length / width;

/** Whether there are examples, and no output has overflowed. */
export const isMeasurable = ({ predicted }: Outputs): boolean =>
  predicted.length > 0 && predicted.every(Number.isFinite);

export const sum = (values: readonly number[]): number => values.reduce((total, value) => total + value, 0);

export const columnOf = (values: Float64Array, width: number, column: number): Float64Array =>
  new Float64Array(values.length / width).map((_, row) => values[row * width + column]!);

export function totalsOf({ task, width, predicted, actual }: Outputs): Totals {
  if (task === 'regression')
    return {
      task,
      targets: Array.from({ length: width }, (_, i) =>
        errorSums(columnOf(predicted, width, i), columnOf(actual, width, i)),
      ),
    };
  if (task === 'classification') return classTotals(width, predicted, actual);
  const labels = Array.from({ length: width }, (_, i) => {
    const both = [...columnOf(predicted, width, i)].flatMap((probability) => [1 - probability, probability]);
    return classTotals(2, Float64Array.from(both), columnOf(actual, width, i));
  });
  return { task, labels };
}

function classTotals(width: number, predicted: Float64Array, actual: Float64Array): ClassTotals {
  const cells = Array.from(actual, (label, row): Cell => {
    const scores = predicted.subarray(row * width, (row + 1) * width);
    return [label, scores.reduce((top, score, i) => (score > scores[top]! ? i : top), 0), 1];
  });
  const auc = Array.from({ length: width }, (_, i) => aucOf(columnOf(predicted, width, i), actual, i));
  return { task: 'classification', confusion: mergedCells(cells), auc };
}

/** The totals that a site sends. Null if they would describe single examples, or exceed the protocol's limits. */
export const reportOf = (outputs: Outputs): Totals | null =>
  examplesIn(outputs) >= MIN_REPORTED_EXAMPLES && isMeasurable(outputs)
    ? (siteMetricsSchema.safeParse(totalsOf(outputs)).data ?? null)
    : null;

function errorSums(predicted: Float64Array, actual: Float64Array) {
  // Measured from the first value, so that equal targets have a deviation of exactly 0.
  const offsets = actual.map((value) => value - actual[0]!);
  const mean = offsets.reduce((total, value) => total + value, 0) / actual.length;
  return {
    squaredError: actual.reduce((total, value, i) => total + (value - predicted[i]!) ** 2, 0),
    absoluteError: actual.reduce((total, value, i) => total + Math.abs(value - predicted[i]!), 0),
    squaredDeviation: offsets.reduce((total, value) => total + (value - mean) ** 2, 0),
  };
}

/** The Mann–Whitney statistic: the share of positive–negative pairs in the right order. A tie counts as half. */
function aucOf(scores: Float64Array, labels: Float64Array, positive: number): number | null {
  const positives = scores.filter((_, i) => labels[i] === positive).sort();
  if (positives.length === 0 || positives.length === scores.length) return null;
  const negatives = scores.filter((_, i) => labels[i] !== positive).sort();
  let [below, notAbove, pairs] = [0, 0, 0];
  for (const score of positives) {
    while (below < negatives.length && negatives[below]! < score) below++;
    while (notAbove < negatives.length && negatives[notAbove]! <= score) notAbove++;
    pairs += (below + notAbove) / 2;
  }
  return pairs / (positives.length * negatives.length);
}

/** Adds the cells of equal position, and sorts them, so that their order says nothing about the examples. */
function mergedCells(cells: readonly Cell[]): Cell[] {
  const merged: Cell[] = [];
  for (const [actual, predicted, examples] of cells.toSorted((a, b) => a[0] - b[0] || a[1] - b[1])) {
    const last = merged.at(-1);
    if (last?.[0] === actual && last[1] === predicted) last[2] += examples;
    else merged.push([actual, predicted, examples]);
  }
  return merged;
}

/** The examples of each class: by true class (`side` 0), or by predicted class (1). */
export function classCounts(confusion: readonly Cell[], width: number, side: 0 | 1): number[] {
  const counts = new Array<number>(width).fill(0);
  for (const cell of confusion) counts[cell[side]]! += cell[2];
  return counts;
}

/** The model that totals must describe. */
export interface TotalsShape {
  readonly task: Totals['task'];
  readonly width: number;
}

const BINARY: TotalsShape = { task: 'classification', width: 2 };

/** Whether a site's totals fit the model, and the number of examples that the site evaluated. */
export function isConsistent(totals: Totals, { task, width }: TotalsShape, examples: number): boolean {
  if (totals.task !== task || examples === 0) return false;
  if (totals.task === 'regression') return totals.targets.length === width;
  if (totals.task === 'multi-label')
    return totals.labels.length === width && totals.labels.every((each) => isConsistent(each, BINARY, examples));
  return (
    totals.auc.length === width &&
    totals.confusion.every(([actual, predicted]) => actual < width && predicted < width) &&
    sum(totals.confusion.map((cell) => cell[2])) === examples
  );
}

/** Adds consistent totals. Each site's AUC is weighted by its positive–negative pairs: the AUC stratified by site. */
export function addTotals(sites: readonly Totals[], { task, width }: TotalsShape): Totals {
  if (task === 'regression') {
    const all = sites.flatMap((site) => (site.task === task ? [site.targets] : []));
    const targets = Array.from({ length: width }, (_, i) => ({
      squaredError: sum(all.map((site) => site[i]!.squaredError)),
      absoluteError: sum(all.map((site) => site[i]!.absoluteError)),
      squaredDeviation: sum(all.map((site) => site[i]!.squaredDeviation)),
    }));
    return { task, targets };
  }
  if (task === 'classification')
    return addClassTotals(
      sites.filter((site) => site.task === task),
      width,
    );
  const all = sites.filter((site) => site.task === task);
  return {
    task,
    labels: Array.from({ length: width }, (_, i) =>
      addClassTotals(
        all.map(({ labels }) => labels[i]!),
        2,
      ),
    ),
  };
}

function addClassTotals(all: readonly ClassTotals[], width: number): ClassTotals {
  const pairs = all.map(({ confusion, auc }) => {
    const counts = classCounts(confusion, width, 0);
    const examples = sum(counts);
    return counts.map((positives, i) => (auc[i] === null ? 0 : positives * (examples - positives)));
  });
  const auc = Array.from({ length: width }, (_, i) => {
    const total = sum(pairs.map((site) => site[i]!));
    return total === 0 ? null : sum(all.map((site, s) => (site.auc[i] ?? 0) * pairs[s]![i]!)) / total;
  });
  return { task: 'classification', confusion: mergedCells(all.flatMap(({ confusion }) => confusion)), auc };
}
