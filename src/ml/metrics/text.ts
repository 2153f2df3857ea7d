/** Metrics as lines for a terminal, and the sentences that the dashboard shares with it. */
import { count, integer } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { errorText, scoreText, shareText } from './format.ts';
import type { ClassificationMetrics, ModelMetrics, MultiLabelMetrics, RegressionMetrics } from './metrics.ts';
import { metricWarnings } from './warnings.ts';

/** A line and its label. An empty label continues the one above. */
export type Fact = readonly [label: string, text: string];

/** With more classes, only those with the lowest recall and the most frequent errors are listed. */
const MAX_LISTED = 10;
const MAX_NAME_CHARS = 24;
const MAX_WARNING_CHARS = 1_000;

export const shortName = (name: string): string => sanitized(name, MAX_NAME_CHARS);

/** Aligns the first column left and the others right. */
export function aligned(rows: readonly (readonly string[])[]): readonly string[] {
  const widths = rows[0]!.map((_, column) => Math.max(...rows.map((row) => row[column]!.length)));
  return rows.map((row) => row.map((cell, i) => cell[i === 0 ? 'padEnd' : 'padStart'](widths[i]!)).join('  '));
}

const labeled = (label: string, lines: readonly string[]): readonly Fact[] =>
  lines.map((line, i) => [i === 0 ? label : '', line]);

const figuresAndWarnings = (metrics: ModelMetrics): readonly Fact[] => [
  ...(metrics.task === 'regression'
    ? regressionFacts(metrics)
    : metrics.task === 'multi-label'
      ? multiLabelFacts(metrics)
      : classificationFacts(metrics)),
  ...metricWarnings(metrics).map((warning): Fact => ['warning', sanitized(warning, MAX_WARNING_CHARS)]),
];

/** For a run's summary. */
export const metricFacts = (metrics: ModelMetrics): readonly Fact[] => [
  ['metrics on', scopeText(metrics)],
  ...figuresAndWarnings(metrics),
];

/** For a caller that has already named the examples. */
export const metricLines = (metrics: ModelMetrics): readonly string[] =>
  figuresAndWarnings(metrics).map(([label, text]) => `  ${label.padEnd(18)}${text}`);

/** The held-out examples that a run's metrics describe. */
export function scopeText({ task, examples, sites }: ModelMetrics): string {
  const heldOut = count(examples, 'held-out example');
  if (sites === undefined) return heldOut;
  const { reported, validated } = sites;
  const where =
    reported === validated
      ? count(reported, 'site')
      : `${integer(reported)} of ${count(validated, 'site')} (the others have too few examples)`;
  return `${heldOut} at ${where}; ${task === 'regression' ? "R² is against each site's own mean" : 'AUC ranks examples within each site'}`;
}

function classLines({ classes }: ClassificationMetrics | MultiLabelMetrics): readonly string[] {
  const isShort = classes.length <= MAX_LISTED;
  const listed = isShort ? classes : classes.toSorted((a, b) => (a.recall ?? 2) - (b.recall ?? 2)).slice(0, MAX_LISTED);
  const table = aligned([
    ['', 'examples', 'precision', 'recall', 'AUC'],
    ...listed.map((each) => [
      shortName(each.name),
      integer(each.examples),
      shareText(each.precision),
      shareText(each.recall),
      scoreText(each.auc),
    ]),
  ]);
  const others = isShort ? [] : [`and ${integer(classes.length - MAX_LISTED)} more, with a higher or unknown recall`];
  return [...table, ...others];
}

export const multiLabelText = ({ microF1, macroF1, auc }: MultiLabelMetrics): string =>
  `${scoreText(microF1)} micro, ${scoreText(macroF1)} macro; mean AUC ${scoreText(auc)}`;

const multiLabelFacts = (metrics: MultiLabelMetrics): readonly Fact[] => [
  ['F1', multiLabelText(metrics)],
  ...labeled('by label', classLines(metrics)),
];

function classificationFacts(metrics: ClassificationMetrics): readonly Fact[] {
  const { accuracy, balancedAccuracy, auc, baseline, classes } = metrics;
  const isShort = classes.length <= MAX_LISTED;
  return [
    [
      'majority baseline',
      `${shareText(baseline.accuracy)} accuracy by always predicting “${shortName(baseline.class)}”; the model has ${shareText(accuracy)} (balanced: ${shareText(balancedAccuracy)})`,
    ],
    ['AUC', `${scoreText(auc)}${classes.length > 2 ? ', the mean of each class against the rest' : ''}`],
    ...labeled('by class', classLines(metrics)),
    ...(isShort ? labeled('confusion matrix', matrixLines(metrics)) : labeled('most confused', errorLines(metrics))),
  ];
}

/** Rows are true classes, and columns are predicted classes. */
export function confusionMatrix({ classes, confusion }: ClassificationMetrics): readonly (readonly number[])[] {
  const matrix = classes.map(() => classes.map(() => 0));
  for (const [actual, predicted, examples] of confusion) matrix[actual]![predicted] = examples;
  return matrix;
}

function matrixLines(metrics: ClassificationMetrics): readonly string[] {
  const names = metrics.classes.map(({ name }) => shortName(name));
  return aligned([
    ['true ↓ predicted →', ...names],
    ...confusionMatrix(metrics).map((row, i) => [names[i]!, ...row.map(integer)]),
  ]);
}

/** The largest cells off the diagonal, for a confusion matrix that is too large to show. */
export const errorLines = ({ classes, confusion }: ClassificationMetrics): readonly string[] =>
  confusion
    .filter(([actual, predicted]) => actual !== predicted)
    .toSorted((a, b) => b[2] - a[2])
    .slice(0, MAX_LISTED)
    .map(
      ([actual, predicted, examples]) =>
        `${integer(examples)} × “${shortName(classes[actual]!.name)}” predicted as “${shortName(classes[predicted]!.name)}”`,
    );

const regressionFacts = ({ targets }: RegressionMetrics): readonly Fact[] =>
  labeled(
    'errors',
    targets.map(({ name, unit, rmse, mae, r2, baselineRmse }) =>
      sanitized(
        `${shortName(name)}: RMSE ${errorText(rmse, unit)}, MAE ${errorText(mae, unit)}, R² ${scoreText(r2)}; baseline (the mean): RMSE ${errorText(baselineRmse, unit)}`,
      ),
    ),
  );
