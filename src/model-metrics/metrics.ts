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
      name: z.string(),
      examples: count,
      precision: known,
      recall: known,
      auc: known,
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

export const modelMetricsSchema = z.discriminatedUnion('task', [classificationSchema, regressionSchema]);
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

/** @param outputs must be measurable (`isMeasurable`) */
export function metricsOf(outputs: Outputs, labels: readonly OutputLabel[]): ModelMetrics {
  const examples = examplesIn(outputs);
  const metrics = metricsOfTotals(totalsOf(outputs), examples, labels);
  if (metrics.task === 'regression') return metrics;
  const classes = metrics.classes.map((each, i) => ({
    ...each,
    meanProbability: columnOf(outputs.predicted, outputs.width, i).reduce((a, b) => a + b) / examples,
  }));
  return { ...metrics, classes };
}
