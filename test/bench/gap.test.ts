import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { figuresOf } from '../../bench/gap/index.ts';
import { trainAndTest } from '../../bench/gap/run.ts';
import { Suite } from '../../bench/gap/suite.ts';
import { HALVES, runsOf, SHORT, TASKS } from '../../bench/gap/tasks.ts';
import { fileOf } from '../../bench/pretraining/corpus.ts';

function temporaryFolder(): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-gap-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

it.each(HALVES)('the %s half covers every value of every factor', (half) => {
  const tasks = TASKS.filter((task) => task.half === half);
  const counts = { text: 3, kind: 3, islands: 3, tied: 2, vocabularySize: 2 };
  for (const [key, count] of Object.entries(counts))
    expect(new Set(tasks.flatMap((task) => task[key] ?? [])).size, key).toBe(count);
});

it('trains both sides on equal tokens, crashes islands, and scores the test text', async () => {
  const corpus = temporaryFolder();
  const novel = readFileSync(path.resolve(import.meta.dirname, '../../data/austen/persuasion.txt'), 'utf8');
  const texts = { train: novel.slice(0, 20_000), validation: novel.slice(20_000, 21_000), test: '#~'.repeat(200) };
  mkdirSync(path.join(corpus, 'novels'));
  for (const [split, text] of Object.entries(texts)) writeFileSync(fileOf(corpus, 'novels', split), text);
  const size = { model: { layers: 1, hiddenSize: 16, heads: 1 }, sequenceLength: 8, rows: { pretraining: 480 } };
  const runs = runsOf(TASKS[0], size, 1, corpus, undefined);
  const changing = await trainAndTest({ ...runs.changing, folder: temporaryFolder() });
  const alone = await trainAndTest({ ...runs.alone, folder: temporaryFolder() });
  expect([changing.tokens, alone.tokens]).toEqual([480 * 8, 480 * 8]);
  expect(new Set(changing.merges)).toEqual(new Set([1, 2]));
  // Training beats a uniform guess on the novel, and is worse than one on characters that it never saw.
  for (const { loss, testLoss } of [changing, alone]) {
    expect(loss).toBeLessThan(Math.log(512));
    expect(testLoss).toBeGreaterThan(Math.log(512));
  }
});

it('tunes the baseline on validation data, and trains only the island runs again for a candidate', async () => {
  const trained: object[] = [];
  // The validation loss is lowest at 0.04, but the test loss grows with the rate.
  const train = async ({ runFile, machines }) => {
    trained.push(runFile);
    const rate = runFile.inner?.learningRate ?? 0.01;
    const testLoss = machines.length > 1 ? 5 + runFile.seed / 10 : 4 + 25 * rate;
    const counts = {
      tokens: runFile.batchSize * runFile.stop.totalSteps,
      bytes: 3e6,
      merges: [2],
      crashes: 1,
      durationS: 9,
    };
    return { loss: Math.abs(Math.log(rate / 0.04)), testLoss, inner: { optimizer: 'muon', rate }, ...counts };
  };
  const options = { size: SHORT, seeds: [1, 2], set: [], corpus: '', cache: temporaryFolder(), train };
  const compare = (more: object) =>
    new Suite({ ...options, version: 'a', baselineVersion: 'a', ...more }).compare(TASKS[0]);
  const comparison = await compare({});
  expect(figuresOf([comparison]).map(({ value }) => value)).toEqual([3, 3, -15].map((each) => expect.closeTo(each)));

  const worse = { ...comparison, pairs: [{ ...comparison.pairs[0], alone: { testLoss: 5.1 / 1.08, inner: {} } }] };
  const half = TASKS.filter((task) => task.half === 'held-out').map((task, i) => ({
    ...(i ? comparison : worse),
    task,
  }));
  expect(figuresOf(half).slice(-2)).toMatchObject([
    { id: 'gap.held-out.mean', value: expect.closeTo(4), met: false },
    { id: 'gap.held-out.worst', value: expect.closeTo(8), met: false },
  ]);

  trained.length = 0;
  await compare({});
  await compare({ version: 'b', set: ['outer.innerSteps=3'] });
  expect(trained).toMatchObject([1, 2].map((seed) => ({ seed, islands: 2, outer: { innerSteps: 3 } })));
  await expect(compare({ baselineVersion: 'c' })).rejects.toThrow('lacks a baseline');
  await expect(compare({ set: ['batchSize=16'] })).rejects.toThrow('tokens');
});
