import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { IS_SOAK } from '../soak.ts';
import { processesWith, run, scratch, start, tinyRun } from './command.ts';

it.runIf(IS_SOAK)("[soak] a killed host replays a lone island's merges, and ends with the same bits", async () => {
  const folder = scratch();
  const model = (name: string): Buffer => readFileSync(path.join(folder, 'runs', name, 'model.safetensors'));
  const settings = {
    islands: 1,
    stop: { steps: 150 },
    checkpoints: { everyMerges: 1_000 },
    outer: { strategy: 'fedavg', innerSteps: 10, handOver: true },
  };
  expect((await run(['train', tinyRun(folder, 'undisturbed', settings)], folder)).status).toBe(0);
  const training = start(['train', tinyRun(folder, 'killed', settings)], folder);
  await training.said(/step +[2-9]\d/);
  process.kill(processesWith('serve', folder, 'killed')[0]!, 'SIGKILL');
  const { status, stderr } = await training.done;
  expect([status, stderr]).toEqual([0, expect.stringContaining('the coordinator ended (signal SIGKILL)')]);
  expect(Buffer.compare(model('killed'), model('undisturbed'))).toBe(0);
});
