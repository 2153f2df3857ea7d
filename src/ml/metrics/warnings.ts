/** Says what a good-looking accuracy or loss can hide. */
import { abbreviatedList, count, integer } from '../../util/format.ts';
import { errorText, scoreText, shareText } from './format.ts';
import type { ClassificationMetrics, ModelMetrics, MultiLabelMetrics, RegressionMetrics } from './metrics.ts';
import { sum } from './totals.ts';

/** The one-sided 5 % point of the normal distribution. */
const Z_95 = 1.645;
const MIN_RECALL = 0.5;
/** From this AUC on, a model that misses a class still ranks the examples usefully. */
const USEFUL_AUC = 0.7;
const MIN_R2 = 0.02;

/** Whole sentences. They contain the user's class and column names, unescaped. */
export const metricWarnings = (metrics: ModelMetrics): readonly string[] =>
  metrics.task === 'regression'
    ? metrics.targets.flatMap((target) => regressionWarnings(target, metrics.sites !== undefined))
    : metrics.task === 'multi-label'
      ? [...missedClassWarnings(metrics), ...absentClassWarnings(metrics)]
      : [
          ...baselineWarnings(metrics),
          ...missedClassWarnings(metrics),
          ...calibrationWarnings(metrics),
          ...absentClassWarnings(metrics),
        ];

const quoted = (name: string): string => `“${name}”`;

function baselineWarnings(metrics: ClassificationMetrics): readonly string[] {
  const { accuracy, auc, baseline, classes, confusion, examples } = metrics;
  if (baseline.accuracy === 1)
    return [
      `Every evaluated example is ${quoted(baseline.class)}, so these examples cannot show that the model separates classes.`,
    ];
  const majority = classes.findIndex(({ name }) => name === baseline.class);
  // McNemar's test, on the examples that only the model, or only the baseline, gets right.
  const won = sum(confusion.map(([actual, predicted, n]) => (actual !== majority && predicted === actual ? n : 0)));
  const lost = sum(confusion.map(([actual, predicted, n]) => (actual === majority && predicted !== actual ? n : 0)));
  if (won - lost > Z_95 * Math.sqrt(won + lost)) return [];
  const verdict = won <= lost ? 'no better than' : 'within chance of';
  const sample = won <= lost ? '' : ` on ${count(examples, 'example')}`;
  const ranks =
    auc !== null && auc >= USEFUL_AUC && classes.some(({ recall }) => recall !== null && recall < MIN_RECALL)
      ? ` Its probabilities still rank the examples (AUC ${scoreText(auc)}): train longer${classes.length === 2 ? ', or choose a threshold on them' : ''}.`
      : '';
  return [
    `The model's accuracy, ${shareText(accuracy)}, is ${verdict} the majority baseline${sample}: always predicting ${quoted(baseline.class)} gives ${shareText(baseline.accuracy)}.${ranks}`,
  ];
}

function missedClassWarnings({ classes }: ClassificationMetrics | MultiLabelMetrics): readonly string[] {
  const missed = classes
    .flatMap(({ name, examples, recall }) =>
      recall !== null && recall < MIN_RECALL ? [{ name, examples, recall }] : [],
    )
    .toSorted((a, b) => a.recall - b.recall);
  const [first] = missed;
  if (first === undefined) return [];
  const found = ({ examples, recall }: typeof first): string => `${integer(recall * examples)} of ${integer(examples)}`;
  if (missed.length > 1)
    return [
      `The model misses most examples of ${missed.length} classes. It finds ${abbreviatedList(missed.map((each) => `${found(each)} ${quoted(each.name)}`))}.`,
    ];
  return [
    `The model misses ${first.recall === 0 ? 'the' : 'most of the'} class ${quoted(first.name)}: it finds ${found(first)} (recall ${shareText(first.recall)}).`,
  ];
}

/** Gradient clipping in DP-SGD shrinks the probabilities of a rare class. */
function calibrationWarnings({ classes, examples: all }: ClassificationMetrics): readonly string[] {
  const low = classes.find(({ examples, meanProbability = 1 }) => {
    const expected = meanProbability * all;
    // Under half of the true count, and by more than three standard deviations of that count.
    return 2 * expected < examples && examples - expected > 3 * Math.sqrt(examples);
  });
  if (low === undefined) return [];
  return [
    `The model underestimates ${quoted(low.name)}: its mean probability is ${shareText(low.meanProbability!)}, but ${shareText(low.examples / all)} of the examples have that class. Calibrate the probabilities before using them as risks.`,
  ];
}

function absentClassWarnings({ classes, examples }: ClassificationMetrics | MultiLabelMetrics): readonly string[] {
  const absent = classes.filter((each) => each.examples === 0).map(({ name }) => quoted(name));
  if (absent.length === 0) return [];
  return [`Recall and AUC are unknown for ${abbreviatedList(absent)}: not among the ${count(examples, 'example')}.`];
}

function regressionWarnings(
  { name, unit, rmse, r2, baselineRmse }: RegressionMetrics['targets'][number],
  isWithinSites: boolean,
): readonly string[] {
  if (r2 === null) return [`R² is undefined for ${quoted(name)}, which does not vary in these examples.`];
  if (r2 >= MIN_R2) return [];
  return [
    `For ${quoted(name)}, the model is ${r2 <= 0 ? 'no' : 'hardly'} better than the baseline: its RMSE is ${errorText(rmse, unit)}, and always predicting ${isWithinSites ? "each site's" : 'the'} mean gives ${errorText(baselineRmse, unit)}.`,
  ];
}
