import { describe, expect, it } from 'vitest';
import { parseRunFile, resolveJob, writeRunFile } from '../../../src/coordinator/config/run-file.ts';
import { answerPage } from '../../../src/coordinator/report/answer-page.ts';
import { answerCsv, answerLines } from '../../../src/coordinator/report/question-text.ts';
import type { Answer } from '../../../src/exchange/privacy/federated-analytics/answer.ts';
import { readJob } from '../../../src/exchange/protocol/run-file/job.ts';

const read = (file: string) => resolveJob(parseRunFile(file, 'ages.yaml'), 'ages');

describe('a run file with a question', () => {
  const job = read('question: { columns: { age: { range: [0, 120], bins: 12 }, sex: { categories: [f, m, 1] } } }');

  it('becomes a one-round run with secure aggregation', () => {
    expect(job.stop.steps).toBe(1);
    expect(job.outer.secureAggregation).toEqual({ minSites: 3, range: 1, whole: true });
    expect(job.data).toEqual({ private: true });
  });

  it('round-trips through the stored run file', () => {
    expect(read(writeRunFile(job))).toEqual(job);
  });

  it.each([
    ['question: { columns: { age: { range: [120, 0] } } }', /age.range: must be \[min, max\]/],
    ['question: { columns: { age: { range: [0, 9], mean: false, deviation: true } } }', /needs the mean/],
    ['question: { columns: { age: { range: [0, 9], quantiles: [0.5] } } }', /need a histogram/],
    ['question: { columns: { sex: { categories: [f, f] } } }', /has a duplicate category/],
    ['question: { columns: {} }', /needs at least one column/],
    [
      '{ question: { columns: { age: { range: [0, 9] } } }, data: a.csv }',
      /data is "a.csv": applies only to training.*remove it/,
    ],
    ['{ question: { columns: { age: { range: [0, 9] } } }, stop: { steps: 9 } }', /stop: applies only to training/],
    ['{ data: a.csv, outer: { secureAggregation: { whole: true } } }', /applies only with `analytics`/],
    ['{ data: a.csv, model: { architecture: question } }', /analytics: is required/],
  ])('%s is refused', (file, reason) => {
    expect(() => read(file)).toThrow(reason);
  });

  it('is rejected by a site if the coordinator could see its numbers or ask twice', () => {
    const { secureAggregation: _, ...inTheClear } = job.outer;
    const fewer = { ...job.outer, secureAggregation: { minSites: 3, range: 1 } };
    for (const changed of [{ outer: inTheClear }, { outer: fewer }, { stop: { steps: 2 } }])
      expect(() => readJob({ ...job, ...changed })).toThrow(/question: conflicts with the other settings of the run/);
    expect(readJob(job).unknown).toEqual([]);
  });
});

describe('a formatted answer', () => {
  const exact = (value: number | null) => ({ value, plusMinus: 0 });
  const answer: Answer = {
    sites: 3,
    minCount: 10,
    columns: [
      {
        column: '=cmd|"x"',
        count: exact(1_200),
        missing: exact(0),
        categories: [
          { name: '<b>', count: exact(1_200), share: 1 },
          { name: 'rare', count: exact(null), share: null },
          { name: null, count: exact(0), share: 0 },
        ],
      },
    ],
  };

  it('marks suppressed counts and omits empty rows', () => {
    const lines = answerLines(answer);
    expect(lines[0]).toMatch(/3 sites, without noise; counts below 10 are not shown/);
    expect(lines.slice(3).map((line) => line.trim().replace(/ {2,}/g, ' · '))).toEqual([
      'rows · 1,200',
      `<b> · 1,200, 100.0 % · ${'▇'.repeat(30)}`,
      'rare · not shown',
    ]);
  });

  it('is escaped against CSV formula injection and HTML', () => {
    expect(answerCsv(answer).split('\n')[1]).toBe(`"'=cmd|""x""",count,,,1200,0`);
    expect(answerPage('ages', answer)).toContain('<th>&lt;b&gt;</th>');
    expect(answerPage('ages', answer)).not.toContain('<b>');
  });
});
