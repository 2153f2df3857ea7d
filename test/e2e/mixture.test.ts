import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { NOVEL, resumeInOneProcess, runWarm, scratch, tinyRun, trainInOneProcess } from './command.ts';

const folder = scratch();
afterAll(() => rmSync(folder, { recursive: true, force: true }));
const inRun = (name: string): string => readFileSync(path.join(folder, 'runs/mixed', name), 'utf8');

it('anneals on a second source, reports each source, and resumes only with the same past', async () => {
  writeFileSync(path.join(folder, 'novel.txt'), readFileSync(NOVEL, 'utf8').slice(0, 30_000));
  writeFileSync(path.join(folder, 'digits.txt'), '0123456789\n'.repeat(500));
  const sources = [
    { name: 'novel', paths: 'novel.txt', weight: 1 },
    { name: 'digits', paths: 'digits.txt', weight: 0 },
  ];
  const data = { sources, phases: [{ startFraction: 0.5, weights: { novel: 1, digits: 3 } }] };
  const more = { data, islands: 2, stop: { totalSteps: 80 }, evaluation: { tokens: 1024, everyMerges: 1 } };
  const trained = await trainInOneProcess(tinyRun(folder, 'mixed', { ...more, reportTo: 'tensorboard' }), folder);
  expect(trained.status, trained.stderr).toBe(0);
  expect(trained.stdout + trained.stderr).toMatch(
    /the source digits runs out at [\d,]+ tokens of the run, and repeats: epoch 2/,
  );

  const validations = inRun('metrics.jsonl')
    .trim()
    .split('\n')
    .map((line) => JSON.parse(line))
    .filter(({ kind }) => kind === 'evaluation');
  // Of 80 steps, 40 + 10 are planned for the novel, and 30 for the digits.
  for (const { loss, sourceLosses } of validations)
    expect(loss).toBeCloseTo((5 * sourceLosses.novel + 3 * sourceLosses.digits) / 8, 10);
  const [half, last] = [validations.findLast(({ runStep }) => runStep <= 20), validations.at(-1)];
  expect(half.sourceLosses.digits).toBeGreaterThan(half.sourceLosses.novel);
  expect(last.sourceLosses.digits).toBeLessThan(last.sourceLosses.novel);
  expect((JSON.parse(inRun('summary.json')) as Summary).sources).toMatchObject([
    { name: 'novel', tokens: 50 * 256, validationLoss: { after: last.sourceLosses.novel } },
    { name: 'digits', tokens: 30 * 256, validationLoss: { after: last.sourceLosses.digits } },
  ]);
  expect(inRun('README.md')).toMatch(/- novel: .*novel\.txt.*12,800 tokens.*\n {2}- digits: .*digits\.txt/);

  const evaluated = JSON.parse((await runWarm(['eval', 'mixed', '--json'], folder)).stdout);
  expect(evaluated.loss).toBeCloseTo(last.loss, 3);
  expect(evaluated.sourceLosses.digits).toBeCloseTo(last.sourceLosses.digits, 3);

  const longer = inRun('run.yaml').replace(/\n {2}steps: 40\n/, '\n  steps: 45\n');
  writeFileSync(path.join(folder, 'runs/mixed/run.yaml'), longer.replace('digits: 3', 'digits: 4'));
  expect((await resumeInOneProcess('mixed', folder)).stdout).toMatch(/have changed from 10,240 tokens on/);
  writeFileSync(path.join(folder, 'runs/mixed/run.yaml'), longer);
  const resumed = await resumeInOneProcess('mixed', folder);
  expect(resumed.status, resumed.stderr).toBe(0);
  expect((JSON.parse(inRun('summary.json')) as Summary).sources![1]).toMatchObject({
    validationWeight: 0.375,
    tokens: 37.5 * 256,
  });
});
