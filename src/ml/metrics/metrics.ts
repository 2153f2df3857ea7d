/** The metrics of a classifier or a regression, as in `sklearn.metrics`. An undefined metric is null. */
import { z } from 'zod';
import { classCounts, columnOf, examplesIn, type Outputs, sum, type Totals, totalsOf } from './totals.ts';

const count = z.int().min(0);
const known = z.number().nullable();

const common = {
  examples: count,
  /** In a federation: how many sites reported, of those that validated. AUC and R² are then within sites. */
  sites: z.object({ reported: count, validated: count }).optional(),
};

const classFields = { name: z.string(), examples: count, precision: known, recall: known, auc: known };

const classificationSchema = z.object({
  task: z.literal('classification'),
  ...common,
  accuracy: z.number(),
  /** The mean recall of the classes that have examples. */
  balancedAccuracy: z.number(),
  /** The area under the ROC curve: each class against the rest, averaged over the classes that have one. */
  auc: known,
  /** Always predicting the most frequent class of these examples. */
  baseline: z.object({ class: z.string(), accuracy: z.number() }),
  classes: z.array(
    z.object({
      ...classFields,
      /** The mean probability that the model gives this class. Sites do not report it. */
      meanProbability: z.number().optional(),
    }),
  ),
  /** The cells that are not zero: [true class, predicted class, examples], with indexes into `classes`. */
  confusion: z.array(z.tuple([count, count, count])),
});

const regressionSchema = z.object({
  task: z.literal('regression'),
  ...common,
  targets: z.array(
    z.object({
      name: z.string(),
      /** The unit of the errors, if the table names one. */
      unit: z.string().optional(),
      rmse: z.number(),
      mae: z.number(),
      r2: known,
      /** The RMSE of always predicting the mean of these examples. */
      baselineRmse: z.number(),
    }),
  ),
});

/** A label is predicted above a probability of one half. */
const multiLabelSchema = z.object({
  task: z.literal('multi-label'),
  ...common,
  /** Over all pairs of an example and a label. */
  microF1: known,
  /** Means over the labels for which they are defined. */
  macroF1: known,
  auc: known,
  classes: z.array(z.object(classFields)),
});

export const modelMetricsSchema = z.discriminatedUnion('task', [
  classificationSchema,
  regressionSchema,
  multiLabelSchema,
]);
export type MultiLabelMetrics = z.output<typeof multiLabelSchema>;
export type ModelMetrics = z.output<typeof modelMetricsSchema>;
export type ClassificationMetrics = z.output<typeof classificationSchema>;
export type RegressionMetrics = z.output<typeof regressionSchema>;

/** A class or a regression target. One unit of the model's output is `scale` units of the target; default 1. */
export interface OutputLabel {
  readonly name: string;
  readonly unit?: string | undefined;
  readonly scale?: number | undefined;
}

const ratio = (part: number, whole: number): number | null => (whole === 0 ? null : part / whole);

function meanOfKnown(values: readonly (number | null)[]): number | null {
  const present = values.filter((value) => value !== null);
  return ratio(sum(present), present.length);
}

/** @param examples at least 1 @param labels one for each output of the model */
export function metricsOfTotals(totals: Totals, examples: number, labels: readonly OutputLabel[]): ModelMetrics {
  if (totals.task === 'regression') {
    const targets = labels.map(({ name, unit, scale = 1 }, i) => {
      const { squaredError, absoluteError, squaredDeviation } = totals.targets[i]!;
      return {
        name,
        ...(unit === undefined ? {} : { unit }),
        rmse: scale * Math.sqrt(squaredError / examples),
        mae: (scale * absoluteError) / examples,
        r2: ratio(squaredDeviation - squaredError, squaredDeviation),
        baselineRmse: scale * Math.sqrt(squaredDeviation / examples),
      };
    });
    return { task: 'regression', examples, targets };
  }
  if (totals.task === 'multi-label') return multiLabelMetrics(totals, examples, labels);
  const { confusion, auc } = totals;
  const [actual, predicted] = [classCounts(confusion, labels.length, 0), classCounts(confusion, labels.length, 1)];
  const diagonal = confusion.filter((cell) => cell[0] === cell[1]);
  const correct = classCounts(diagonal, labels.length, 0);
  const classes = labels.map(({ name }, i) => ({
    name,
    examples: actual[i]!,
    precision: ratio(correct[i]!, predicted[i]!),
    recall: ratio(correct[i]!, actual[i]!),
    auc: auc[i]!,
  }));
  const majority = classes.reduce((top, each) => (each.examples > top.examples ? each : top));
  return {
    task: 'classification',
    examples,
    accuracy: sum(correct) / examples,
    balancedAccuracy: meanOfKnown(classes.map(({ recall }) => recall))!,
    auc: meanOfKnown(auc),
    baseline: { class: majority.name, accuracy: majority.examples / examples },
    classes,
    confusion,
  };
}

function multiLabelMetrics(
  totals: Totals & { readonly task: 'multi-label' },
  examples: number,
  labels: readonly OutputLabel[],
): MultiLabelMetrics {
  const counts = totals.labels.map(({ confusion }) => ({
    found: sum(confusion.map(([actual, predicted, n]) => actual * predicted * n)),
    actual: classCounts(confusion, 2, 0)[1]!,
    predicted: classCounts(confusion, 2, 1)[1]!,
  }));
  const f1Of = (some: typeof counts): number | null =>
    ratio(2 * sum(some.map(({ found }) => found)), sum(some.map(({ actual, predicted }) => actual + predicted)));
  const classes = counts.map(({ found, actual, predicted }, i) => ({
    ...{ name: labels[i]!.name, examples: actual, auc: totals.labels[i]!.auc[1]! },
    ...{ precision: ratio(found, predicted), recall: ratio(found, actual) },
  }));
  const [macroF1, auc] = [
    meanOfKnown(counts.map((each) => f1Of([each]))),
    meanOfKnown(classes.map((each) => each.auc)),
  ];
  return { task: 'multi-label', examples, microF1: f1Of(counts), macroF1, auc, classes };
}

/** @param outputs must be measurable (`isMeasurable`) */
export function metricsOf(outputs: Outputs, labels: readonly OutputLabel[]): ModelMetrics {
  const examples = examplesIn(outputs);
  const metrics = metricsOfTotals(totalsOf(outputs), examples, labels);
  if (metrics.task !== 'classification') return metrics;
  const classes = metrics.classes.map((each, i) => ({
    ...each,
    meanProbability: columnOf(outputs.predicted, outputs.width, i).reduce((a, b) => a + b) / examples,
  }));
  return { ...metrics, classes };
}
