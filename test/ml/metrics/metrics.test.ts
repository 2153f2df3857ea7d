import { describe, expect, it } from 'vitest';
import type { EvaluationPart } from '../../../src/coordinator/core/validation/evaluation-state.ts';
import { siteTotalsOf } from '../../../src/coordinator/core/validation/site-totals.ts';
import { lossOf } from '../../../src/coordinator/run/checkpoints/held-out-metrics.ts';
import { compareOutputs } from '../../../src/ml/metrics/comparison.ts';
import { type ClassificationMetrics, metricsOf, metricsOfTotals } from '../../../src/ml/metrics/metrics.ts';
import { confusionMatrix } from '../../../src/ml/metrics/text.ts';
import { addTotals, type Outputs, reportOf, type Totals } from '../../../src/ml/metrics/totals.ts';
import reference from '../../fixtures/metrics-reference.json' with { type: 'json' };
import { outputsOf, patients } from './outputs.ts';

/** Expected values come from scikit-learn (test/fixtures/make_metrics_reference.py). */

it("the host's validation predicts the first of tied classes, as NumPy's argmax does", () => {
  const [predicted, actual] = [new Float64Array(8).fill(0.5), Float64Array.of(0, 1, 1, 1)];
  expect(lossOf({ task: 'classification', width: 2, predicted, actual })).toEqual({ loss: Math.LN2, accuracy: 0.25 });
});

const near = (value: number | null): unknown => (value === null ? null : expect.closeTo(value, 10));
const EXAMPLES = reference.bounds.at(-1)!;

/** What the host computes from the reports of the reference's three sites. */
function acrossSites(outputs: Outputs): Totals {
  const { task, width, predicted, actual } = outputs;
  const targets = task === 'regression' ? width : 1;
  const reports = reference.bounds.slice(1).map((end, i) => {
    const start = reference.bounds[i]!;
    return reportOf({
      ...outputs,
      predicted: predicted.subarray(start * width, end * width),
      actual: actual.subarray(start * targets, end * targets),
    })!;
  });
  return addTotals(reports, outputs);
}

describe.each(Object.entries(reference.classification))('a classifier with %s', (_, expected) => {
  const labels = expected.classes.map((_, i) => ({ name: `class ${i}` }));
  const outputs = outputsOf('classification', labels.length, expected.predicted, expected.actual);
  const withAuc = (key: 'auc' | 'aucWithinSites') => ({
    examples: EXAMPLES,
    accuracy: near(expected.accuracy),
    balancedAccuracy: near(expected.balancedAccuracy),
    baseline: { class: `class ${expected.majority}`, accuracy: near(expected.majorityAccuracy) },
    classes: expected.classes.map((each) => ({
      examples: each.examples,
      precision: near(each.precision),
      recall: near(each.recall),
      auc: near(each[key]),
    })),
  });

  it('has the metrics of scikit-learn', () => {
    const metrics = metricsOf(outputs, labels) as ClassificationMetrics;
    expect(metrics).toMatchObject({ ...withAuc('auc'), auc: near(expected.auc) });
    expect(confusionMatrix(metrics)).toEqual(expected.confusion);
    expect(compareOutputs(outputs, outputs, labels).shared.squaredError).toEqual(near(expected.brier));
  });

  it('has the pooled counts across sites, and the AUC of the pairs within sites', () => {
    const metrics = metricsOfTotals(acrossSites(outputs), EXAMPLES, labels) as ClassificationMetrics;
    expect(metrics).toMatchObject(withAuc('aucWithinSites'));
    expect(confusionMatrix(metrics)).toEqual(expected.confusion);
  });
});

describe('a regression', () => {
  const { predicted, actual, scale, targets } = reference.regression;
  const outputs = outputsOf('regression', 2, predicted, actual);
  const labels = scale.map((each, i) => ({ name: `target ${i}`, scale: each }));

  it("has the errors of scikit-learn, in the targets' units", () => {
    expect(metricsOf(outputs, labels)).toMatchObject({
      examples: EXAMPLES,
      targets: targets.map(({ rmse, mae, r2, baselineRmse }) => ({
        rmse: near(rmse),
        mae: near(mae),
        r2: near(r2),
        baselineRmse: near(baselineRmse),
      })),
    });
  });

  it("has the pooled errors across sites, and R² against each site's mean", () => {
    expect(metricsOfTotals(acrossSites(outputs), EXAMPLES, labels)).toMatchObject({
      targets: targets.map(({ rmse, mae, r2WithinSites }) => ({
        rmse: near(rmse),
        mae: near(mae),
        r2: near(r2WithinSites),
      })),
    });
  });
});

describe("a site's report", () => {
  const ten = patients([2, 'ill', 0.9], [1, 'ill', 0.3], [7, 'well', 0.1]);

  it('holds only totals, whatever the order of the examples', () => {
    const confusion = [
      [0, 0, 7],
      [1, 0, 1],
      [1, 1, 2],
    ];
    expect(reportOf(ten)).toEqual({ task: 'classification', confusion, auc: [1, 1] });
    expect(reportOf(patients([7, 'well', 0.1], [1, 'ill', 0.3], [2, 'ill', 0.9]))).toEqual(reportOf(ten));
  });

  it('is withheld for fewer than ten examples, and for outputs that are not finite', () => {
    expect(reportOf(patients([2, 'ill', 0.9], [7, 'well', 0.1]))).toBeNull();
    expect(reportOf(patients([20, 'ill', 0.9], [1, 'well', Number.NaN]))).toBeNull();
  });

  it('is left out by the host unless it fits the model and the validated examples', () => {
    const good = reportOf(ten)!;
    const answers: readonly (readonly [tokens: number, metrics?: Totals])[] = [
      [10, good],
      [11, good],
      [10, { task: 'classification', confusion: [[0, 2, 10]], auc: [1, 1] }],
      [10, { task: 'classification', confusion: [[0, 0, 10]], auc: [1] }],
      [10, { task: 'regression', targets: [] }],
      [10],
      [0],
    ];
    const parts = answers.map(([tokens, metrics], i) => ({
      answers: [{ island: `site-${i}`, lossSum: 1, tokens, correct: 0, ...(metrics && { metrics }) }],
    }));
    expect(siteTotalsOf(parts as unknown as EvaluationPart[], ten, 5)).toEqual({
      merges: 5,
      totals: good,
      examples: 10,
      sites: { reported: 1, validated: 6 },
    });
  });
});
