import { appendFileSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { EndedRuns } from '../../../../src/coordinator/run/views/ended-runs.ts';
import { lockRun } from '../../../../src/coordinator/run-folder/run-lock.ts';
import { newRuns, writeRun } from '../../../host/api/fixtures.ts';

it('rereads a run of another process periodically, not on every write', async () => {
  const runs = newRuns();
  const folder = await writeRun(runs, 'sun', { stored: false, summary: false });
  const unlock = lockRun(folder);
  const ended = new EndedRuns(runs);
  onTestFinished(() => ended.close());
  vi.useFakeTimers({ toFake: ['performance'] });
  onTestFinished(() => void vi.useRealTimers());
  const first = (await ended.find('sun'))!;
  expect(first.now()).toMatchObject({ state: 'training', endedAtS: null, standing: { reason: 'hosted-elsewhere' } });
  expect(first.now().islands).toEqual({ training: 2, away: 0, joining: 0, gone: 0 });
  expect(first.islands()[0]).toMatchObject({ status: 'training', standing: { reason: 'hosted-elsewhere' } });
  const file = path.join(folder, 'metrics.jsonl');
  const evaluation = { kind: 'evaluation', label: 'during', runStep: 600, loss: 1.5, tokens: 100, atS: 601 };
  appendFileSync(file, `${JSON.stringify(evaluation)}\n`);
  expect(await ended.find('sun')).toBe(first);
  vi.advanceTimersByTime(60_000);
  expect((await ended.find('sun'))!.now().validationLoss).toBe(1.5);
  unlock();
  vi.advanceTimersByTime(60_000);
  appendFileSync(file, '\n');
  expect((await ended.find('sun'))!.now().state).toBe('suspended');
});

it('shows a stopped run as live when another process resumes it', async () => {
  const runs = newRuns();
  const folder = await writeRun(runs, 'sun', { stored: true, summary: true });
  const ended = new EndedRuns(runs);
  onTestFinished(() => ended.close());
  const states = async () => (await ended.list()).map(({ state }) => state);
  const before = await states();
  const unlock = lockRun(folder);
  expect([before, await states()]).toEqual([['finished'], ['training']]);
  unlock();
  expect(await states()).toEqual(before);
});

it('lists the other runs despite a damaged one, and reports the damage on request', async () => {
  const runs = newRuns();
  await writeRun(runs, 'sun', { stored: true, summary: true });
  const damaged = await writeRun(runs, 'moon', { stored: true, summary: true });
  const file = path.join(damaged, 'run.yaml');
  writeFileSync(file, readFileSync(file, 'utf8').replace('islands: 2', 'islands: many'));
  // A run with a corrupt database and a truncated summary is still shown, from its records.
  const cut = await writeRun(runs, 'star', { stored: true, summary: true });
  writeFileSync(path.join(cut, 'run.sqlite'), 'no database at all');
  writeFileSync(path.join(cut, 'summary.json'), '{"status":');
  const ended = new EndedRuns(runs);
  onTestFinished(() => ended.close());
  expect((await ended.list()).map(({ run, tokens }) => [run, tokens]).toSorted()).toEqual([
    ['star', 120_000],
    ['sun', 120_000],
  ]);
  await expect(ended.find('moon')).rejects.toThrow(/islands/);
});
