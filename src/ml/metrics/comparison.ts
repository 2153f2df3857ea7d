/** Compares a federation's shared model with a site's own, on the same held-out examples. */
import { count, integer } from '../../util/format.ts';
import { errorText, scoreText, shareText } from './format.ts';
import { type ModelMetrics, metricsOf, type OutputLabel } from './metrics.ts';
import { aligned, metricLines, shortName } from './text.ts';
import { examplesIn, type Outputs, sum } from './totals.ts';

export interface ScoredModel {
  readonly metrics: ModelMetrics;
  /** The Brier score, summed over classes; for regression, the squared error in the model's output units. */
  readonly squaredError: number;
}

export interface Comparison {
  readonly shared: ScoredModel;
  readonly local: ScoredModel;
  /** The model with the lower squared error, or null if the difference is within chance. */
  readonly better: 'shared' | 'local' | null;
}

/** A site's comparison, with how its own model was trained. */
export interface SiteComparison extends Comparison {
  readonly trainingExamples: number;
  readonly steps: number;
  /** Whether the local model had fewer steps than the run, to limit the cost. */
  readonly isShortened: boolean;
  /** Whether the shared model was trained with differential privacy. The local model never is. */
  readonly isNoisy: boolean;
}

/** With fewer examples, the normal approximation of the paired test does not hold. */
const MIN_JUDGED_EXAMPLES = 10;
const MAX_LISTED = 10;

/** Unlike the log loss, the squared error of probabilities is bounded, so one confident mistake cannot decide. */
const squaredErrors = (outputs: Outputs): number[] =>
  Array.from({ length: examplesIn(outputs) }, (_, row) => {
    const { task, width, predicted, actual } = outputs;
    const wanted = (i: number): number =>
      task === 'regression' ? actual[row * width + i]! : Number(actual[row] === i);
    return predicted.subarray(row * width, (row + 1) * width).reduce((all, x, i) => all + (x - wanted(i)) ** 2, 0);
  });

/** A model is better if the paired difference of the squared errors exceeds two standard errors. */
export function compareOutputs(shared: Outputs, local: Outputs, labels: readonly OutputLabel[]): Comparison {
  const [ofShared, ofLocal] = [squaredErrors(shared), squaredErrors(local)];
  const n = ofShared.length;
  const gains = ofLocal.map((error, i) => error - ofShared[i]!);
  const gain = sum(gains) / n;
  const standardError = Math.sqrt(sum(gains.map((each) => (each - gain) ** 2)) / (n - 1) / n);
  const isClear = n >= MIN_JUDGED_EXAMPLES && Math.abs(gain) > 2 * standardError;
  return {
    shared: { metrics: metricsOf(shared, labels), squaredError: sum(ofShared) / n },
    local: { metrics: metricsOf(local, labels), squaredError: sum(ofLocal) / n },
    better: isClear ? (gain > 0 ? 'shared' : 'local') : null,
  };
}

function cellsOf({ metrics, squaredError }: ScoredModel): readonly (readonly [name: string, value: string])[] {
  if (metrics.task === 'regression')
    return metrics.targets.flatMap(({ name, unit, rmse, mae, r2 }) => [
      [`RMSE of ${shortName(name)}`, errorText(rmse, unit && shortName(unit))],
      [`MAE of ${shortName(name)}`, errorText(mae, unit && shortName(unit))],
      [`R² of ${shortName(name)}`, scoreText(r2)],
    ]);
  if (metrics.task === 'multi-label') return [['micro F1', scoreText(metrics.microF1)]];
  const listed = metrics.classes.length > MAX_LISTED ? [] : metrics.classes;
  return [
    ['AUC', scoreText(metrics.auc)],
    ['accuracy', shareText(metrics.accuracy)],
    ['balanced accuracy', shareText(metrics.balancedAccuracy)],
    ...listed.map(({ name, recall }) => [`recall of ${shortName(name)}`, shareText(recall)] as const),
    ['Brier score (lower is better)', scoreText(squaredError)],
  ];
}

function verdictOf({ better, shared: { metrics } }: Comparison): string {
  const measure = metrics.task === 'regression' ? 'squared error' : 'Brier score';
  if (metrics.examples < MIN_JUDGED_EXAMPLES)
    return `too few held-out examples to say which model is better: ${integer(metrics.examples)}, and ${MIN_JUDGED_EXAMPLES} are needed`;
  if (better === null)
    return `neither model is clearly better: on ${count(metrics.examples, 'example')}, the difference in ${measure} is within chance`;
  return `the ${better} model is better here: its ${measure} is lower by more than two standard errors`;
}

/** The shared model's metrics, then both models side by side. */
export function comparisonLines(comparison: SiteComparison): readonly string[] {
  const { shared, local, trainingExamples, steps, isShortened, isNoisy } = comparison;
  const own = cellsOf(local);
  const table = aligned([['', 'shared', 'local'], ...cellsOf(shared).map((row, i) => [...row, own[i]![1]])]);
  return [
    `the shared model on this site's ${count(shared.metrics.examples, 'held-out example')}:`,
    ...metricLines(shared.metrics),
    `compared with a local model, trained on this site's ${count(trainingExamples, 'example')} alone (${integer(steps)} steps with the run's settings${isNoisy ? ', without differential privacy' : ''}):`,
    ...table.map((line) => `  ${line}`),
    verdictOf(comparison),
    ...(isShortened
      ? ['to limit the cost, the local model had fewer steps than the run, and may improve with more']
      : []),
  ];
}
