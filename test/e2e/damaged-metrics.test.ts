import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { addSteps } from '../../src/coordinator/run/lifecycle/add-steps.ts';
import { resumeInOneProcess, scratch, tinyRun, trainInOneProcess } from './command.ts';

it('a run with a damaged validation in its log finishes, and names the line', async () => {
  const folder = scratch();
  const file = tinyRun(folder, 'worn', { islands: 1, stop: { steps: 10 }, sample: { tokens: 1 } });
  const first = await trainInOneProcess(file, folder);
  expect(first.status, first.stderr).toBe(0);
  expect(first.stderr).not.toContain('is damaged');

  const metrics = path.join(folder, 'runs/worn/metrics.jsonl');
  const lines = readFileSync(metrics, 'utf8').split('\n');
  const index = lines.findIndex((line) => line.includes('"kind":"evaluation"'));
  writeFileSync(metrics, lines.with(index, lines[index]!.replace('"loss"', '"lost"')).join('\n'));
  addSteps(path.dirname(metrics), 10);
  const { status, stdout, stderr } = await resumeInOneProcess('worn', folder);
  expect(status, stderr).toBe(0);
  expect(JSON.parse(stdout)).toMatchObject({ status: 'finished', steps: 20 });
  expect(stderr).toContain(`metrics.jsonl is damaged: line ${index + 1} cannot be read.`);
});
