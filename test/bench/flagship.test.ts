import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { searchRate } from '../../bench/common/search-rate.ts';
import type { Outcome } from '../../bench/flagship/islands.ts';
import { changingFigure, handOverFigures } from '../../bench/flagship/report.ts';
import { readTask } from '../../src/data/tasks/read-task.ts';
import type { ChoiceTask } from '../../src/data/tasks/task.ts';
import { readJsonRecords } from '../../src/data/tasks/task-records.ts';

describe('the fine-tuning benchmarks', () => {
  it.each([0.0005, 0.002, 0.008])('tunes the baseline until the best rate, %f, has worse neighbors', async (best) => {
    const trials = await searchRate(0.002, async (rate) => ({ rate, validationLoss: Math.abs(Math.log(rate / best)) }));
    expect(trials[0]!.rate).toBe(best);
    expect(trials.map(({ rate }) => rate)).toEqual(expect.arrayContaining([best / 2, best * 2]));
  });

  const outcome = (change: Partial<Outcome>): Outcome => ({
    ...{ loss: 2, cpuS: 100, steps: 64, tokens: 6_400, merges: [], notices: [] },
    ...change,
  });

  it('misses its targets if the hand-overs cost too much, and fails if they did not happen', () => {
    const merges = [...'abcde'].map((island) => ({ [island]: 1 }));
    const met = (change: Partial<Outcome>) => handOverFigures(outcome({}), outcome(change), true).map(({ met }) => met);
    expect(met({ merges, cpuS: 116, loss: 2.009 })).toEqual([false, true]);
    expect(met({ merges, cpuS: 114, loss: 2.011 })).toEqual([true, false]);
    expect(() => met({ merges: merges.slice(1) })).toThrow(/4 islands/);
  });

  it('counts only the islands that had steps in a merge', () => {
    const figureOf = (...merges: Outcome['merges']) => changingFigure('x', [[outcome({}), outcome({ merges })]]);
    expect(figureOf({ a: 6, b: 0, c: 0 }, { a: 0, b: 1, c: 2 }).note).toMatch(/islands by merge 12$/);
    expect(() => figureOf({ a: 6, b: 0, c: 1 })).toThrow(/2 islands/);
  });
});

describe('examples/flagship.yaml', () => {
  it('scores the text that it trains on, and no test definition is in the training data', () => {
    const data = path.join(import.meta.dirname, '../../data/wordnet');
    const [train, test] = ['train', 'test'].map((split) =>
      readJsonRecords(path.join(data, `${split}.jsonl`)).map(({ fields }) => fields as Record<string, string>),
    );
    const seen = new Set(train!.map(({ prompt }) => prompt));
    expect(test!.filter(({ prompt }) => seen.has(prompt))).toEqual([]);
    const { items } = readTask(path.join(data, 'task.yaml'), { limit: 20 }) as ChoiceTask;
    const correct = items.map(({ choices, gold }) => choices[gold[0]!]!);
    expect(correct.map(({ prompt: [turn], continuation }) => turn!.content + turn!.delimiter + continuation)).toEqual(
      test!.slice(0, 20).map(({ prompt, completion }) => prompt! + completion!),
    );
  });
});
