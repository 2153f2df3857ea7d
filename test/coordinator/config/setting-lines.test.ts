import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it, onTestFinished } from 'vitest';
import { temporaryRunFile } from '../../../src/api/run-config.ts';
import { simulateSource } from '../../../src/api/simulate.ts';
import { openRun } from '../../../src/coordinator/run/lifecycle/open-run.ts';
import { RunHost } from '../../../src/host/host.ts';
import { planJob } from '../../../src/host/new-run/job-plan.ts';
import { hostOptions } from '../../host/host-options.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-lines-'));
afterAll(() => rmSync(folder, { recursive: true }));
writeFileSync(path.join(folder, 'a.txt'), 'The sun rises over the barn. '.repeat(500));
const file = path.join(folder, 'run.yaml');

function open(text: string) {
  writeFileSync(file, `data: a.txt\nislands: 3\n${text}`);
  return openRun({ kind: 'file', file, runs: folder });
}

it.each([
  ['a refused combination', 'outer:\n  secureAggregation: {}\n  averaging: median', 5],
  ['one that a strategy causes', 'outer:\n  strategy: decoupled\n  secureAggregation: {}', '[45]'],
  ['conflicting values', 'outer:\n  innerSteps: 4\n  overlapSteps: 9', 5],
  ['a key under its standard name', 'outer:\n  innerSteps: 4\n  mixingAlpha: 0.5', 5],
  ['a key under its older name', 'outer:\n  innerSteps: 4\n  localShare: 0.5', 5],
  ['a batch that cannot be divided', 'batchSize: 8\ninner:\n  microBatches: 3', 5],
])('names the line of %s', async (_, text, line) => {
  await expect(open(text)).rejects.toThrow(new RegExp(`run\\.yaml:${line}:3: `));
});

it('names the line in a submitted run file', async () => {
  const submission = { file: 'data: a.txt\nbatchSize: 8\ninner: { microBatches: 3 }', name: 'run' };
  await expect(planJob(submission, [folder])).rejects.toThrow(/^run\.yaml:3:10: inner\.microBatches 3/);
});

it('names the line in a run file that a plain host receives', async () => {
  const host = await RunHost.open(hostOptions(path.join(folder, 'runs'), { dataRoots: [folder] }));
  onTestFinished(() => host.close());
  const submission = { file: 'data: a.txt\nbatchSize: 8\ninner: { microBatches: 3 }', name: 'run' };
  await expect(host.submit(submission)).rejects.toThrow(/^run\.yaml:3:10: inner\.microBatches 3/);
});

it.each([
  ['a run file', 'data: a.txt\nbatchSize: 8\ninner: { microBatches: 3 }', '3:10'],
  [
    'a world file',
    'islands: [{ name: a, tokensPerS: 9 }]\ntrain:\n  data: a.txt\n  batchSize: 8\n  inner: { microBatches: 3 }',
    '5:12',
  ],
])('names the line in %s that is simulated', async (_, text, position) => {
  writeFileSync(file, text);
  const hooks = { notify() {}, onProgress() {}, onEvaluation: undefined };
  await expect(simulateSource(text, file, {}, hooks)).rejects.toThrow(`run.yaml:${position}: inner.microBatches 3`);
});

it('names no line for an object of the API', async () => {
  const generated = await temporaryRunFile({ data: path.join(folder, 'a.txt'), inner: { microBatches: 3 } }, 1);
  await expect(openRun({ kind: 'file', file: generated, runs: folder })).rejects.toThrow(/^inner\.microBatches 3/);
});

it("does not rename another folder with the run's name", async () => {
  mkdirSync(path.join(folder, 'notes'));
  writeFileSync(path.join(folder, 'notes/todo.md'), '');
  await expect(open('name: notes')).rejects.toThrow('notes, which exists and is not a run');
  expect(readdirSync(path.join(folder, 'notes'))).toEqual(['todo.md']);
});
