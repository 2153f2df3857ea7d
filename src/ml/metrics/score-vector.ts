/** A site's validation result as numbers that can be added across sites, for a secure sum. */

import { MAX_SCORES } from '../../exchange/protocol/secure-sum.ts';
import { type Cell, classCounts, sum, type Totals, type TotalsShape } from './totals.ts';

export interface SiteScores {
  readonly lossSum: number;
  readonly tokens: number;
  readonly correct?: number | undefined;
  readonly metrics?: Totals | undefined;
}

/** The scores of several sites. `metrics` cover the `examples` of the `reported` sites among the `validated` ones. */
export interface PooledScores extends SiteScores {
  readonly examples: number;
  readonly sites: { readonly reported: number; readonly validated: number };
}

/** The loss, tokens, correct examples, sites with an accuracy, validating sites, reporting sites, and their examples. */
const HEAD = 7;

/** The confusion matrix, and then each class's positive–negative pairs, in the right order and in all. */
const classLength = (width: number): number => width * (width + 2);

/** @param shape undefined for a validation without metrics, which a model with too many classes also gets */
export function scoreCount(shape: TotalsShape | undefined): number {
  if (shape === undefined) return HEAD;
  const { task, width } = shape;
  const length = task === 'classification' ? classLength(width) : width * (task === 'regression' ? 3 : classLength(2));
  return HEAD + length > MAX_SCORES ? HEAD : HEAD + length;
}

export function scoreVector({ lossSum, tokens, correct, metrics }: SiteScores): readonly number[] {
  const head = [lossSum, tokens, correct ?? 0, Number(correct !== undefined), Number(tokens > 0)];
  return metrics === undefined ? head : [...head, 1, tokens, ...vectorOf(metrics)];
}

function vectorOf(totals: Totals): readonly number[] {
  if (totals.task === 'regression')
    return totals.targets.flatMap((each) => [each.squaredError, each.absoluteError, each.squaredDeviation]);
  if (totals.task === 'multi-label') return totals.labels.flatMap(vectorOf);
  const { confusion, auc } = totals;
  const cells = new Array<number>(auc.length ** 2).fill(0);
  for (const [actual, predicted, examples] of confusion) cells[actual * auc.length + predicted] = examples;
  const counts = classCounts(confusion, auc.length, 0);
  const pairs = counts.map((positives, i) => (auc[i] === null ? 0 : positives * (sum(counts) - positives)));
  return [...cells, ...pairs.map((all, i) => all * (auc[i] ?? 0)), ...pairs];
}

/** @param vector the sum of the sites' {@link scoreVector}s */
export function pooledScores(vector: readonly number[], shape: TotalsShape | undefined): PooledScores {
  const [lossSum = 0, tokens = 0, correct = 0, accurate = 0, validated = 0, reported = 0, examples = 0] = vector;
  const hasMetrics = shape !== undefined && reported > 0 && vector.length > HEAD;
  return {
    ...{ lossSum, tokens, examples, sites: { reported, validated } },
    ...(accurate > 0 && { correct }),
    ...(hasMetrics && { metrics: totalsIn(vector.slice(HEAD), shape) }),
  };
}

function totalsIn(vector: readonly number[], { task, width }: TotalsShape): Totals {
  if (task === 'classification') return classTotalsIn(vector, width);
  const parts = Array.from({ length: width }, (_, i) => vector.slice(i * (vector.length / width)));
  if (task === 'multi-label') return { task, labels: parts.map((part) => classTotalsIn(part, 2)) };
  const targets = parts.map(([squaredError = 0, absoluteError = 0, squaredDeviation = 0]) => {
    return { squaredError, absoluteError, squaredDeviation };
  });
  return { task, targets };
}

function classTotalsIn(vector: readonly number[], width: number): Totals & { readonly task: 'classification' } {
  const cells = vector.slice(0, width ** 2).map((examples, i): Cell => [Math.floor(i / width), i % width, examples]);
  const [ordered, pairs] = [vector.slice(width ** 2), vector.slice(width ** 2 + width)];
  const auc = Array.from({ length: width }, (_, i) => (pairs[i] === 0 ? null : ordered[i]! / pairs[i]!));
  return { task: 'classification', confusion: cells.filter(([, , examples]) => examples > 0), auc };
}
