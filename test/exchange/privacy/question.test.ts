import { describe, expect, it } from 'vitest';
import {
  answerOf,
  type CategoriesAnswer,
  type NumbersAnswer,
} from '../../../src/exchange/privacy/federated-analytics/answer.ts';
import { measuresOf, noiseOf } from '../../../src/exchange/privacy/federated-analytics/measures.ts';
import { tally, type Values, withNoise } from '../../../src/exchange/privacy/federated-analytics/tally.ts';
import { type Question, questionSchema } from '../../../src/exchange/protocol/run-file/question.ts';
import { random } from './federation.ts';

/** Federated analytics over several sites' tables. Expected values are computed independently from the pooled rows. */

const ask = (columns: object, more: object = {}): Question => questionSchema.parse({ columns, minCount: 1, ...more });

type Table = Readonly<Record<string, Values>>;

function answerTo(question: Question, tables: readonly Table[]) {
  const totals = tables.map((table) => withNoise(question, tally(question, new Map(Object.entries(table))), random));
  return answerOf(
    question,
    totals.reduce((sum, numbers) => sum.map((total, i) => total + numbers[i]!)),
  );
}

const numbers = (question: Question, ...sites: readonly Values[]): NumbersAnswer =>
  answerTo(
    question,
    sites.map((x) => ({ x })),
  ).columns[0] as NumbersAnswer;

const names = (question: Question, ...sites: readonly Values[]): CategoriesAnswer =>
  answerTo(
    question,
    sites.map((x) => ({ x })),
  ).columns[0] as CategoriesAnswer;

/** Two-pass mean and standard deviation of the pooled rows. */
function pooled(values: readonly number[]) {
  const mean = values.reduce((sum, x) => sum + x, 0) / values.length;
  const squares = values.reduce((sum, x) => sum + (x - mean) ** 2, 0);
  return { mean, deviation: Math.sqrt(squares / (values.length - 1)) };
}

describe('an answer over several tables', () => {
  const ages = Array.from({ length: 3 }, (_, site) =>
    Array.from({ length: 200 + site }, (__, i) => (i * 37 + site * 11) % 101),
  );

  it('has the count, mean and standard deviation of the pooled rows', () => {
    const { count, mean, deviation } = numbers(ask({ x: { range: [0, 120] } }), ...ages);
    const all = pooled(ages.flat());
    expect(count).toEqual({ value: 603, plusMinus: 0 });
    expect(mean!.value).toBeCloseTo(all.mean, 10);
    expect(deviation!.value).toBeCloseTo(all.deviation, 10);
  });

  it('is exact with a million rows at one site and a few at others', () => {
    const many = Array.from({ length: 1_000_000 }, (_, i) => i % 10);
    const { count, mean, histogram } = numbers(ask({ x: { range: [0, 10], bins: 10 } }), many, [9], [9, 9]);
    expect(count.value).toBe(1_000_003);
    expect(mean!.value).toBe((100_000 * 45 + 27) / 1_000_003);
    expect(histogram!.map((bin) => bin.count.value)).toEqual([...Array(9).fill(100_000), 100_003]);
  });

  it('counts missing, non-numeric and out-of-range values, and clamps the last', () => {
    const answer = numbers(ask({ x: { range: [0, 10] } }), [null, 5, Number.NaN, -3], [12, 99, null], [null]);
    const { count, missing, unreadable, below, above, mean } = answer;
    expect([count, missing, unreadable, below, above].map(({ value }) => value)).toEqual([4, 3, 1, 1, 2]);
    expect(mean!.value).toBe((5 + 0 + 10 + 10) / 4);
  });

  it('uses half-open bins, except for the last', () => {
    // 0.29 · 100 is less than 29 in floating point, and 0.57 · 100 as well.
    const { histogram } = numbers(ask({ x: { range: [0, 1], bins: 100 } }), [0.29, 0.57], [0, 1], [0.995]);
    const filled = histogram!.flatMap(({ from, count }) => (count.value === 0 ? [] : [[from, count.value]]));
    expect(filled).toEqual([
      [0, 1],
      [0.29, 1],
      [0.57, 1],
      [0.99, 2],
    ]);
  });

  it('locates quantiles to within a bin', () => {
    const { quantiles } = numbers(ask({ x: { range: [0, 120], bins: 60, quantiles: [0.1, 0.5, 0.9] } }), ...ages);
    const sorted = ages.flat().toSorted((a, b) => a - b);
    for (const { at, value, from, to } of quantiles!) {
      const exact = sorted[Math.floor(at * sorted.length)]!;
      expect(from).toBeLessThanOrEqual(exact);
      expect(to).toBeGreaterThanOrEqual(exact);
      expect(Math.abs(value! - exact)).toBeLessThanOrEqual(2);
    }
  });

  it('counts categories and the remainder, with shares of the non-missing rows', () => {
    const { count, missing, categories } = names(
      ask({ x: { categories: ['ill', 'well'] } }),
      ['ill', 'ill', null],
      ['well', 'unknown'],
      ['ill'],
    );
    expect([count.value, missing.value]).toEqual([5, 1]);
    expect(categories.map(({ name, count: rows, share }) => [name, rows.value, share])).toEqual([
      ['ill', 3, 0.6],
      ['well', 1, 0.2],
      [null, 1, 0.2],
    ]);
  });

  it('suppresses small counts, and a second count if only one is small', () => {
    const few = { minCount: 5 };
    const sick = names(
      ask({ x: { categories: ['a', 'b', 'c'] } }, few),
      Array(40).fill('a'),
      Array(9).fill('b'),
      Array(2).fill('c'),
    );
    expect(sick.categories.map(({ count }) => count.value)).toEqual([40, null, null, 0]);
    const { mean, deviation, count } = numbers(ask({ x: { range: [0, 9] } }, few), [1], [2, 3], [4]);
    expect([count.value, mean!.value, deviation!.value]).toEqual([null, null, null]);
  });

  it('has no mean without rows', () => {
    const { count, mean, quantiles } = numbers(ask({ x: { range: [0, 9], bins: 3 } }), [null], [], [null]);
    expect([count.value, mean!.value, quantiles![0]!.value]).toEqual([0, null, null]);
  });
});

describe('row-level differential privacy', () => {
  const columns = { x: { range: [0, 100], bins: 20 }, y: { categories: ['a', 'b'] } };
  const question = ask(columns, { differentialPrivacy: { epsilon: 1, delta: 1e-6 } });
  const measures = measuresOf(question);

  it('splits the budget among the measures and stays within it', () => {
    expect(measures.map(({ column, kind }) => `${column} ${kind}`)).toEqual([
      'x count',
      'x sum',
      'x squares',
      'x bins',
      'y categories',
    ]);
    const { noise, epsilon } = noiseOf(question, measures)!;
    expect(epsilon).toBeGreaterThan(0.98);
    expect(epsilon).toBeLessThanOrEqual(1);
    // Five measures need √5 times the noise of one.
    const alone = ask({ y: columns.y }, { differentialPrivacy: question.differentialPrivacy });
    expect(noise / noiseOf(alone, measuresOf(alone))!.noise).toBeCloseTo(Math.sqrt(5), 1);
  });

  it('moves no measure by more than its sensitivity when a row is added', () => {
    for (const value of [-50, 0, 0.3, 33.3, 50, 99.99, 100, 1e6, Number.NaN, null]) {
      const without = tally(
        question,
        new Map<string, Values>([
          ['x', [7, 8]],
          ['y', ['a', 'b']],
        ]),
      );
      const withRow = tally(
        question,
        new Map<string, Values>([
          ['x', [7, 8, value]],
          ['y', ['a', 'b', 'c']],
        ]),
      );
      for (const { first, cells, sensitivity } of measures) {
        const moved = Array.from({ length: cells }, (_, i) => withRow[first + i]! - without[first + i]!);
        expect(Math.hypot(...moved)).toBeLessThanOrEqual(sensitivity);
      }
    }
  });

  it('has 95% confidence intervals with the right coverage', () => {
    const sites = Array.from({ length: 4 }, (_, site) =>
      Array.from({ length: 2_000 }, (__, i) => (i * 37 + site * 11) % 101),
    );
    const exact = { ...pooled(sites.flat()), count: 8_000 };
    const small = ask({ x: { range: [0, 100] } }, { differentialPrivacy: { epsilon: 1 } });
    const tables = sites.map((x) => tally(small, new Map([['x', x]])));
    const within = { count: 0, mean: 0, deviation: 0 };
    const times = 200;
    for (let i = 0; i < times; i++) {
      const noisy = tables.map((table) => withNoise(small, table, random));
      const totals = noisy.reduce((sum, site) => sum.map((total, at) => total + site[at]!));
      const answer = answerOf(small, totals).columns[0] as NumbersAnswer;
      for (const key of ['count', 'mean', 'deviation'] as const) {
        const { value, plusMinus } = answer[key]!;
        expect(plusMinus).toBeGreaterThan(0);
        if (Math.abs(value! - exact[key]) <= plusMinus) within[key]++;
      }
    }
    // Fewer than 175 of 200 happens by chance once in 100,000 runs.
    for (const hits of Object.values(within)) expect(hits / times).toBeGreaterThan(0.875);
    // The intervals must not be far too wide either.
    expect(within.count).toBeLessThan(times);
  });
});
