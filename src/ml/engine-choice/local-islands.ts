import { checkLocalRunMemory } from '../../coordinator/config/checks/memory-checks.ts';
import { usesIslandPerDevice } from '../../coordinator/config/draft.ts';
import type { Job } from '../../exchange/protocol/run-file/run-file.ts';
import { countLocalDevices, countPyTorchGpus, type GpuFinder } from './local-devices.ts';
import type { EngineOptions } from './options.ts';

/** Gives a job that is yet to be prepared the number of islands with which it trains on this machine. */
export const withLocalIslands = async (job: Job): Promise<Job> =>
  usesIslandPerDevice(job) ? { ...job, islands: await countLocalDevices({}, process.env) } : job;

/**
 * Checks this machine's RAM for a coordinator and `islands` islands, before an engine is installed or tested. On a
 * machine with a GPU, the model is not counted: PyTorch checks the GPU's memory before the base is downloaded.
 * @throws HelioError HELIO-2003
 */
export async function requireLocalMemory(
  { job, folder }: { readonly job: Job; readonly folder: string },
  islands: number,
  options: EngineOptions,
  environment: NodeJS.ProcessEnv,
  machine?: GpuFinder,
): Promise<void> {
  try {
    checkLocalRunMemory(job, folder, islands);
  } catch (error) {
    if ((await countPyTorchGpus(options, environment, machine)) === 0) throw error;
    checkLocalRunMemory(job, folder, islands, false, true);
  }
}
