import { describe, expect, it } from 'vitest';
import type { Curve } from '../../src/report/api/history.ts';
import { effortFor, isKnown, smooth, spread } from '../../web/src/charts/curves.ts';
import { ticks } from '../../web/src/charts/ticks.ts';
import { timeTicks } from '../../web/src/charts/times.ts';
import { differences, effortAt, settingsOf } from '../../web/src/pages/compare.ts';

describe('a curve', () => {
  it('is smoothed without a lag: a straight line stays where it is', () => {
    const line = Array.from({ length: 100 }, (_, i) => 2 * i);
    for (const [i, value] of smooth(line, 1).entries()) expect(value).toBeCloseTo(line[i]!);
  });

  it('keeps its gaps when it is smoothed, and does not fill them with zeros', () => {
    const values = [4, 4, null, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4, 4];
    expect(smooth(values, 1)).toEqual(values);
  });

  it('begins where it was measured first, however long its run waited for islands before', () => {
    const fallen = Array.from({ length: 100 }, (_, i) => 7 - 0.04 * i);
    const smoothed = smooth([...Array.from({ length: 50 }, () => null), ...fallen], 1);
    expect(smoothed[50]).toBeCloseTo(7);
  });

  it('has steps that grow with the tokens between two merges', () => {
    expect(spread([0, 0, 0, 10, 10, 20], [0, 50, 75, 100, 150, 200], 100)).toEqual([0, 5, 7.5, 10, 15, 20]);
  });

  it('has no more steps after the newest merge than a merge brings, in whatever lumps tokens are told', () => {
    const drawn = (most: number) => spread([0, 10, 20, 20, 20], [0, 100, 101, 126, 901], most);
    expect(drawn(100)).toEqual([0, 10, 20, expect.closeTo(24.95, 2), 30]);
    // Islands train on while the last merge is made.
    expect(drawn(20)).toEqual([0, 10, 20, 20, 20]);
  });

  it('is drawn against time until a merge has counted its steps', () => {
    const curve = (step: number[]): Curve => ({
      ...{ steps: 100, step, tokens: [0, 10, 20], wallS: [1, 2, 3], unit: 'tokens', currency: null },
      ...{ atS: [1, 2, 3], sentBytes: [0, 0, 0], energyWh: [], gCO2e: [], cost: [], tokensPerS: [] },
      ...{ agreement: [], correlation: [], outerStep: [] },
      ...{ loss: [], lossLow: [], lossHigh: [], validationLoss: [] },
    });
    expect(effortFor(curve([0, 0, 0]), null)).toBe('time');
    expect(effortFor(curve([0, 0, 0]), 'tokens')).toBe('tokens');
    expect(effortFor(curve([0, 0, 10]), 'energy')).toBe('step');
  });

  it('is only drawn against what is known and changes', () => {
    expect(isKnown([null, null])).toBe(false);
    expect(isKnown([0, 0, null])).toBe(false);
    expect(isKnown([null, 1, 2])).toBe(true);
  });
});

describe('an axis', () => {
  it('has round numbers within its range', () => {
    expect(ticks(3.1, 6.95, 5)).toEqual([4, 5, 6]);
    expect(ticks(24, 1_040, 5, true)).toEqual([50, 100, 200, 500, 1_000]);
  });

  it('of time has whole minutes and hours', () => {
    expect(timeTicks(1_000_000_030, 1_000_000_330, 6)).toEqual(
      [60, 120, 180, 240, 300].map((s) => 999_999_960 + 60 + s),
    );
  });
});

describe('two runs beside each other', () => {
  it('are compared by what each had spent when it reached the same loss', () => {
    expect(effortAt([7, null, 5, 4], [0, 10, 20, 40], 4.5)).toBe(30);
    expect(effortAt([7, 5], [0, 20], 4)).toBeNull();
    expect(effortAt([7, 5], [null, null], 5)).toBeNull();
  });

  it('show only the settings that differ, by their path', () => {
    const a = settingsOf('name: a\ninner:\n  rate: 0.03\n  betas:\n    - 0.9\nstop:\n  steps: 60\n');
    const b = settingsOf('name: b\ninner:\n  rate: 0.03\n  betas:\n    - 0.8\nstop:\n  steps: 60\nseed: 1\n');
    expect(differences([a, b])).toEqual([
      { name: 'inner.betas', values: ['- 0.9', '- 0.8'] },
      { name: 'name', values: ['a', 'b'] },
      { name: 'seed', values: [null, '1'] },
    ]);
  });
});
