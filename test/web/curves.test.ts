import { describe, expect, it } from 'vitest';
import type { Curve } from '../../src/api/schemas/history.ts';
import { differences, incomparableIn, settingsOf } from '../../src/coordinator/config/run-differences.ts';
import { canBeAxis, selectXAxis, smooth, spread } from '../../web/src/charts/curves.ts';
import { lossChart } from '../../web/src/charts/step-lines.ts';
import { distinctTicks, rangeFromZero, rangeWithin, ticks } from '../../web/src/charts/ticks.ts';
import { timeTicks } from '../../web/src/charts/times.ts';
import { xAtLoss } from '../../web/src/pages/compare.ts';

it("plots a job's training loss where it was measured, not at the merge before", () => {
  const curve = { steps: 8, step: [0, 0, 0, 0, 8], tokens: [0, 10, 40, 60, 80], loss: [null, 5.7, 2, 1, 0.5] };
  const validations = [
    { step: 0, loss: 6.37 },
    { step: 8, loss: 0.00015 },
  ] as never;
  const { x, lines, description } = lossChart(curve, validations);
  expect([x, lines[0]!.values]).toEqual([
    [0, 1, 4, 6, 8],
    [null, 5.7, 2, 1, 0.5],
  ]);
  expect(description).toBe('Validation loss was 6.370 at step 0, and is 0.00015 at step 8.');
});

describe('a curve', () => {
  it('is smoothed without lag: a straight line is unchanged', () => {
    const line = Array.from({ length: 100 }, (_, i) => 2 * i);
    for (const [i, value] of smooth(line, 1).entries()) expect(value).toBeCloseTo(line[i]!);
  });

  it('keeps its gaps when smoothed', () => {
    const values = [4, 4, null, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4];
    expect(smooth(values, 1)).toEqual(values);
  });

  it('keeps its first value when smoothed, regardless of leading null rows', () => {
    const fallen = Array.from({ length: 100 }, (_, i) => 7 - 0.04 * i);
    const smoothed = smooth([...Array.from({ length: 50 }, () => null), ...fallen], 1);
    expect(smoothed[50]).toBeCloseTo(7);
  });

  it('interpolates steps by tokens between two merges', () => {
    expect(spread([0, 0, 0, 10, 10, 20], [0, 50, 75, 100, 150, 200], 100)).toEqual([0, 5, 7.5, 10, 15, 20]);
  });

  it('extrapolates by at most one merge interval when tokens are reported in bursts', () => {
    const drawn = (most: number) => spread([0, 10, 20, 20, 20], [0, 100, 101, 126, 901], most);
    expect(drawn(100)).toEqual([0, 10, 20, expect.closeTo(24.95, 2), 30]);
    // Islands keep training during the last merge.
    expect(drawn(20)).toEqual([0, 10, 20, 20, 20]);
  });

  it('is plotted against time until the first merge records steps', () => {
    const curve = (step: number[]): Curve => ({
      ...{ steps: 100, step, tokens: [0, 10, 20], wallS: [1, 2, 3], unit: 'tokens', currency: null },
      ...{ atS: [1, 2, 3], sentBytes: [0, 0, 0], energyWh: [], gCO2e: [], cost: [], tokensPerS: [] },
      ...{ agreement: [], correlation: [], outerStep: [] },
      ...{ loss: [], lossLow: [], lossHigh: [], validationLoss: [] },
    });
    expect(selectXAxis(curve([0, 0, 0]), null)).toBe('time');
    expect(selectXAxis(curve([0, 0, 0]), 'tokens')).toBe('tokens');
    expect(selectXAxis(curve([0, 0, 10]), 'energy')).toBe('step');
  });

  it('needs at least two distinct x values', () => {
    expect(canBeAxis([null, null])).toBe(false);
    expect(canBeAxis([0, 0, null])).toBe(false);
    expect(canBeAxis([null, 1, 2])).toBe(true);
  });
});

describe('an axis', () => {
  it('has round ticks within its range', () => {
    expect(ticks(3.1, 6.95, 5)).toEqual([4, 5, 6]);
    expect(ticks(24, 1_040, 5, true)).toEqual([50, 100, 200, 500, 1_000]);
  });

  it('repeats no label, and covers every row at its edge', () => {
    expect(distinctTicks(0, 3, 8, (step) => step.toFixed(0))).toEqual([0, 1, 2, 3]);
    const [x, loss] = [
      [0, 3, 3, 4],
      [5, null, 2, 1],
    ];
    expect(rangeWithin([x, loss], [0, 3], [3, 5])).toEqual([2, 5]);
  });

  it('has time ticks on whole minutes', () => {
    expect(timeTicks(1_000_000_030, 1_000_000_330, 6)).toEqual(
      [60, 120, 180, 240, 300].map((s) => 999_999_960 + 60 + s),
    );
  });
});

describe('a comparison of two runs', () => {
  it('interpolates the x value at which a run reached a loss', () => {
    expect(xAtLoss([7, null, 5, 4], [0, 10, 20, 40], 4.5)).toBe(30);
    expect(xAtLoss([7, 5], [0, 20], 4)).toBeNull();
    expect(xAtLoss([7, 5], [null, null], 5)).toBeNull();
  });

  it('lists only the settings that differ, by dotted key', () => {
    const a = settingsOf('name: a\ninner:\n  rate: 0.03\n  betas:\n    - 0.9\nstop:\n  steps: 60\n');
    const b = settingsOf('name: b\ninner:\n  rate: 0.02\n  betas:\n    - 0.8\nstop:\n  steps: 60\nseed: 1\n');
    expect(differences([a, b])).toEqual([
      { name: 'inner.betas', values: ['- 0.9', '- 0.8'] },
      { name: 'inner.learningRate', values: ['0.03', '0.02'] },
      { name: 'name', values: ['a', 'b'] },
      { name: 'seed', values: [null, '1'] },
    ]);
  });
});

it('the lines of a prompt are not settings', () => {
  const file = 'sample:\n  prompt: |-\n    Question: Why?\n    Answer:\n  tokens: 40\n';
  expect(Object.fromEntries(settingsOf(file))).toEqual({
    'sample.prompt': '|- Question: Why? Answer:',
    'sample.tokens': '40',
  });
});

it('the items of a list are compared one by one, and a URL is not a key', () => {
  const file =
    'data:\n  sources:\n    - paths:\n        - hf://a\n      weight: 1\n    - paths:\n        - hf://b\n      weight: 1\n';
  expect(differences([file, file.replace('weight: 1', 'weight: 3').replace('//a', '//c')].map(settingsOf))).toEqual([
    { name: 'data.sources.0.paths', values: ['- hf://a', '- hf://c'] },
    { name: 'data.sources.0.weight', values: ['1', '3'] },
  ]);
});

it('losses are comparable only on the same validation data and tokens', () => {
  const file = 'data:\n  paths:\n    - a.txt\ntokenizer:\n  vocabularySize: 512\nevaluation:\n  tokens: 64\nseed: 1\n';
  const against = (other: string) => incomparableIn([file, file, other].map(settingsOf));
  expect(against(file.replace('seed: 1', 'seed: 2\nmodel:\n  layers: 4'))).toBeUndefined();
  expect(against(file.replace('a.txt', 'b.txt'))).toBe('data');
  expect(against(file.replace('512', '1024'))).toBe('tokenizers');
  expect(against(`${file}model:\n  base: other\n`)).toMatch(/^base models/);
  expect(against(file.replace('64', '128'))).toBe('validation sets');
});

it('a line near zero is drawn above the x axis', () => {
  expect(rangeFromZero(1e-8, 1, false)[0]).toBeLessThan(0);
  expect([rangeFromZero(0.5, 1, false)[0], rangeFromZero(0, 1, true)[0]]).toEqual([0, 0]);
});
