import { expect, it } from 'vitest';
import type { Job } from '../../../src/exchange/protocol/run-file/run-file.ts';
import { islandMemoryNeed } from '../../../src/island/core/memory-need.ts';
import type { Gpu } from '../../../src/ml/accelerator/gpus/gpu.ts';
import { chooseBuilds } from '../../../src/ml/accelerator/install/builds.ts';
import { requireLocalMemory } from '../../../src/ml/engine-choice/local-islands.ts';
import type { EngineOptions } from '../../../src/ml/engine-choice/options.ts';
import { largeJob, QWEN3_8B, QWEN3_8B_PARAMETERS } from '../../island/large-job.ts';

const RTX: Gpu = { vendor: 'nvidia', name: 'RTX 4090', integrated: false, driver: '580.95', computeCapability: 8.9 };
const check = (job: Job, islands: number, gpus: readonly Gpu[], options: EngineOptions = {}): Promise<void> =>
  requireLocalMemory(
    { job, folder: '.' },
    islands,
    options,
    {},
    {
      gpus: async () => gpus,
      builds: (found) => chooseBuilds(found, { platform: 'linux', arch: 'x64', release: '6.8', glibc: '2.36' }),
    },
  );

/** About a trillion parameters, which no machine that runs this test has the RAM for. */
const config = { ...QWEN3_8B, hidden_size: 32_768, intermediate_size: 262_144 };

it.each([
  [{ quantization: 'none' }, 1],
  [{}, 4],
] as const)('a frozen base with %j on %i islands counts against RAM only without a GPU', async (model, islands) => {
  const job = largeJob({ config, lora: { rank: 1, alpha: 1 }, ...model });
  await expect(check(job, islands, [RTX])).resolves.toBeUndefined();
  await expect(check(job, islands, [])).rejects.toThrow(/needs at least [\d.]+ TB/);
  await expect(check(job, islands, [RTX], { device: 'cpu' })).rejects.toThrow(/needs at least [\d.]+ TB/);
});

it("the coordinator's copies of trained weights count against RAM with a GPU too", async () => {
  await expect(check(largeJob({ config, lora: undefined }), 1, [RTX])).rejects.toThrow(/needs at least [\d.]+ TB/);
});

it('an island needs RAM for its optimizer state only on the CPU', () => {
  const needOn = (device: string) => islandMemoryNeed(largeJob({ lora: undefined }), undefined, undefined, device)!;
  expect(needOn('cpu').residentBytes).toBeGreaterThanOrEqual(12 * QWEN3_8B_PARAMETERS);
  expect(needOn('cuda:1').residentBytes).toBeLessThan(1e9);
});
