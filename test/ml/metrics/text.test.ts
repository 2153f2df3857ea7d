import { describe, expect, it } from 'vitest';
import { compareOutputs, comparisonLines } from '../../../src/ml/metrics/comparison.ts';
import { metricsOf } from '../../../src/ml/metrics/metrics.ts';
import { metricFacts, metricLines } from '../../../src/ml/metrics/text.ts';
import type { Outputs } from '../../../src/ml/metrics/totals.ts';
import { metricWarnings } from '../../../src/ml/metrics/warnings.ts';
import { outputsOf, patients, WELL_OR_ILL } from './outputs.ts';

/** Expected figures follow from the counts in each test. */

describe('the warnings for a classifier', () => {
  const warnings = (outputs: Outputs) => metricWarnings(metricsOf(outputs, WELL_OR_ILL));

  it('are absent for a good model', () => {
    expect(warnings(patients([88, 'well', 0.1], [2, 'well', 0.6], [9, 'ill', 0.9], [1, 'ill', 0.4]))).toEqual([]);
  });

  it('name the baseline and the missed class of a model that always predicts the majority', () => {
    expect(warnings(patients([97, 'well', 0.03], [3, 'ill', 0.03]))).toEqual([
      "The model's accuracy, 97.0 %, is no better than the majority baseline: always predicting “well” gives 97.0 %.",
      'The model misses the class “ill”: it finds 0 of 3 (recall 0.0 %).',
    ]);
  });

  it('name a low recall and too low a risk, although the model beats the baseline', () => {
    expect(warnings(patients([900, 'well', 0.01], [80, 'ill', 0.1], [20, 'ill', 0.55]))).toEqual([
      'The model misses most of the class “ill”: it finds 20 of 100 (recall 20.0 %).',
      expect.stringContaining('underestimates “ill”: its mean probability is 2.8 %, but 10.0 % of the examples'),
    ]);
  });

  it('suggest a threshold only if the model ranks well and misses a class', () => {
    expect(warnings(patients([90, 'well', 0.05], [10, 'ill', 0.4]))[0]).toMatch(
      /AUC 1\.000\): train longer, or choose a threshold/,
    );
    expect(warnings(patients([4, 'well', 0.1], [2, 'ill', 0.9]))).toEqual([
      "The model's accuracy, 100.0 %, is within chance of the majority baseline on 6 examples: always predicting “well” gives 66.7 %.",
    ]);
  });

  it('say that examples of one class show nothing', () => {
    expect(warnings(patients([20, 'well', 0.1]))).toEqual([
      'Every evaluated example is “well”, so these examples cannot show that the model separates classes.',
      'Recall and AUC are unknown for “ill”: not among the 20 examples.',
    ]);
  });
});

it("shows a regression's errors with their unit, and warns if the mean is as good", () => {
  const lines = (predicted: number[], actual: number[]) =>
    metricLines(metricsOf(outputsOf('regression', 1, predicted, actual), [{ name: 'mass', unit: 'kg', scale: 10 }]));
  expect(lines([-0.5, 0.5], [-1, 1])).toEqual([
    '  errors            mass: RMSE 5 kg, MAE 5 kg, R² 0.750; baseline (the mean): RMSE 10 kg',
  ]);
  expect(lines([1, -1], [-1, 1])[1]).toMatch(/no better than the baseline: its RMSE is 20 kg, .* mean gives 10 kg/);
  expect(lines([0, 1, 0], [0.1, 0.1, 0.1])[1]).toMatch(/R² is undefined for “mass”/);
});

it('says on which examples the metrics of a summary were measured', () => {
  const metrics = metricsOf(patients([30, 'well', 0.1], [10, 'ill', 0.9]), WELL_OR_ILL);
  expect(metricFacts(metrics)[0]).toEqual(['metrics on', '40 held-out examples']);
  expect(metricFacts({ ...metrics, sites: { reported: 2, validated: 3 } })[0]![1]).toMatch(
    /^40 held-out examples at 2 of 3 sites .*; AUC ranks examples within each site$/,
  );
});

it('lists the worst of many classes, and keeps control characters in their names from the terminal', () => {
  const labels = Array.from({ length: 30 }, (_, i) => ({ name: `\u001b[2J\nclass ${i}` }));
  const actual = labels.map((_, i) => i);
  const predicted = actual.flatMap((label) => actual.map((i) => Number(i === (label === 29 ? 3 : label))));
  const lines = metricLines(metricsOf(outputsOf('classification', 30, predicted, actual), labels));
  expect(lines[3]).toMatch(/class 29 +1 +– +0\.0 %/);
  expect(lines).toContainEqual(expect.stringMatching(/most confused +1 × “.*class 29” predicted as “.*class 3”/));
  expect(lines.length).toBeLessThan(20);
  expect(lines.join('')).not.toMatch(/\p{Cc}/u);
});

describe('the comparison of two models', () => {
  const good = patients([20, 'well', 0.1], [10, 'ill', 0.9]);
  const blind = patients([20, 'well', 0.1], [10, 'ill', 0.1]);
  const text = (shared: Outputs, local: Outputs, isShortened = false): string =>
    comparisonLines({
      ...compareOutputs(shared, local, WELL_OR_ILL),
      ...{ trainingExamples: 270, steps: 100, isShortened, isNoisy: false },
    }).join('\n');

  it('names the better model, whichever it is', () => {
    expect(text(good, blind)).toMatch(
      /shared +local\n.*recall of ill +100\.0 % +0\.0 %\n.*the shared model is better/s,
    );
    expect(text(blind, good)).toMatch(/misses the class “ill”.*the local model is better here[^\n]*$/s);
    expect(text(good, blind, true)).toMatch(/the local model had fewer steps than the run/);
  });

  it('names no winner if one example decides, or if there are too few', () => {
    const slip = patients([20, 'well', 0.1], [9, 'ill', 0.9], [1, 'ill', 0]);
    expect(text(good, slip)).toMatch(/neither model is clearly better: on 30 examples/);
    expect(text(patients([9, 'ill', 0.9]), patients([9, 'ill', 0.1]))).toMatch(/too few held-out examples to say/);
  });
});
