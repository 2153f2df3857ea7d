import { expect, it } from 'vitest';
import { resolveRunFile } from '../../../../src/coordinator/config/run-file.ts';
import type { RunRecord } from '../../../../src/coordinator/core/events.ts';
import { ScalarCollector } from '../../../../src/coordinator/run/trackers/collector.ts';
import { type Entry, keptScalars } from '../../../../src/coordinator/run/trackers/history.ts';
import { NO_PROGRESS, type Progress } from '../../../../src/exchange/protocol/messages.ts';
import type { Job } from '../../../../src/exchange/protocol/run-file/run-file.ts';

const JOB = resolveRunFile('data: a.txt', 'run.yaml', '/');

function collecting({ job = JOB as Job, entries = [] as Entry[], roundEnd = undefined as number | undefined } = {}) {
  let [runStep, tokens, nowS] = [0, 0, 0];
  const totals = () => ({ tokens, islands: 2, energyWh: 1, emissionsG: 1 });
  const collector = new ScalarCollector(job, { step: () => runStep, soleRoundEnd: () => roundEnd, totals }, entries);
  const take = (record: RunRecord): void => collector.take(record, nowS++);
  return {
    entries,
    take,
    report(island: string, progress: Partial<Progress>): void {
      tokens += 100;
      take({ kind: 'progress', island, progress: { ...NO_PROGRESS, tokens, ...progress } });
    },
    /** @param steps by island; 0 stands for an update without weight */
    merge(to: number, steps: Readonly<Record<string, number>>): void {
      runStep = to;
      const contributions = Object.entries(steps).map(([island, own]) => ({
        ...{ island, round: 0, tokens: 1 },
        ...{ steps: own || 10, weight: own },
      }));
      take({ kind: 'merge', fragment: 0, version: to, runStep, contributions, missing: [] });
    },
    curve: (name: string) =>
      keptScalars(entries).flatMap(({ step, values }) => (Object.hasOwn(values, name) ? [[step, values[name]]] : [])),
  };
}

it('gives several islands one point per merge, weighted by their merged steps', () => {
  const run = collecting();
  run.take({ kind: 'phase', phase: 'training', reason: '' });
  run.report('fast', { step: 15, loss: 3, gradNorm: 1, learningRate: 0.5 });
  run.report('fast', { step: 30, loss: 1, gradNorm: 3, learningRate: 0.25 });
  run.report('slow', { step: 10, loss: 6, gradNorm: 6, learningRate: 0.25 });
  run.report('rejected', { step: 10, loss: 900 });
  run.report('late', { step: 5, loss: 4 });
  run.merge(20, { fast: 30, slow: 10, rejected: 0 });
  run.merge(25, { late: 5 });
  expect(run.curve('loss')).toEqual([
    [20, (30 * 2 + 10 * 6) / 40],
    [25, 4],
  ]);
  expect(run.curve('grad_norm')).toEqual([[20, (30 * 2 + 10 * 6) / 40]]);
  expect(run.curve('learning_rate')).toEqual([[20, 0.25]]);
  expect(run.curve('train_tokens_per_second')).toEqual([[20, 500 / 6]]);
});

it('ignores steps beyond the round, and values that no chart can show', () => {
  const run = collecting({ roundEnd: 10 });
  run.report('a', { step: 1e9, loss: 1e300, gradNorm: -1, learningRate: 1e300 });
  run.report('a', { step: 2, loss: 3 });
  expect(run.entries).toMatchObject([{ step: 2, values: { loss: 3 } }]);
  expect([run.curve('grad_norm'), run.curve('learning_rate')]).toEqual([[], []]);
});

it.each(['inner', 'outer'] as const)('logs no loss or gradient norm with %s.differentialPrivacy', (section) => {
  const job = { ...JOB, [section]: { ...JOB[section], differentialPrivacy: { epsilon: 1 } } };
  const run = collecting({ job, roundEnd: 10 });
  run.report('a', { step: 1, loss: 3, gradNorm: 2, learningRate: 0.1 });
  expect(['loss', 'grad_norm', 'learning_rate'].map(run.curve)).toEqual([[], [], [[1, 0.1]]]);
});

it('repeats no step after a resume, and replaces the steps that a rollback discards', () => {
  const first = collecting({ roundEnd: 10 });
  for (const step of [1, 2, 3]) first.report('a', { step, loss: 9 });
  const resumed = collecting({ entries: first.entries, roundEnd: 10 });
  for (const step of [2, 3, 4]) resumed.report('a', { step, loss: step });
  expect(resumed.curve('loss').join(' ')).toBe('1,9 2,9 3,9 4,4');
  resumed.take({ kind: 'rollback', fromStep: 4, toStep: 2, reason: '' });
  resumed.report('b', { step: 3, loss: 5 });
  expect(resumed.curve('loss').join(' ')).toBe('1,9 2,9 3,5');
});

it('thins the points of a long run', () => {
  const run = collecting({ roundEnd: 1e9 });
  for (let step = 1; step <= 100_000; step++) run.report('a', { step, loss: 1 });
  // The sum of 1 / k for k up to 100 is 5.19.
  expect(run.entries.length).toBeLessThan(1_000 * (1 + 5.19));
  expect(run.entries.at(-1)!.step).toBeGreaterThan(99_900);
});
