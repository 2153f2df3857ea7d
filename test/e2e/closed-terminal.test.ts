import { existsSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { readSummary } from '../../src/coordinator/run-folder/summary-file.ts';
import { SLOW_STEPS } from '../slow-steps.ts';
import { processesWith, scratch } from './command.ts';
import { lightRun } from './light-run.ts';
import { inTerminal } from './terminal.ts';

it.runIf(process.platform === 'linux')('saves the model and the summary when its terminal closes', async () => {
  const folder = scratch();
  const file = lightRun(folder, 'closed', { islands: 1, stop: { steps: 100_000 } });
  const terminal = inTerminal(['train', file], folder, SLOW_STEPS);
  await terminal.shows(/step [1-9]\d* of/);
  terminal.close();
  await expect.poll(() => processesWith(file)).toEqual([]);
  const run = path.join(folder, 'runs', 'closed');
  expect(readSummary(run)?.status).toBe('interrupted');
  expect(existsSync(path.join(run, 'model.safetensors'))).toBe(true);
});
