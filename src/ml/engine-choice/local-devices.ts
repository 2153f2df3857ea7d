/** This machine's devices, for callers that start no island. */
import { availableParallelism } from 'node:os';
import type { PyTorchChoice } from '../pytorch/engine-choice.ts';
import type { EngineOptions } from './options.ts';
import { MACHINE, namedGpus, type SelectionContext, selectEngine } from './select-engine.ts';

export type GpuFinder = Pick<typeof MACHINE, 'gpus' | 'builds'>;

/** The number of GPUs that PyTorch may train on. Starts no engine and downloads nothing. */
export async function countPyTorchGpus(
  { device = 'auto', engine }: EngineOptions,
  environment: NodeJS.ProcessEnv,
  machine: GpuFinder = MACHINE,
): Promise<number> {
  if (device === 'cpu' || device === 'webgpu' || engine === 'embedded') return 0;
  return machine.builds(namedGpus(device, await machine.gpus(environment))).gpus.length;
}

/** The number of GPUs that local islands can train on. The CPU is one device, and so is WebGPU's adapter. */
export const countLocalDevices = async (
  options: EngineOptions,
  environment: NodeJS.ProcessEnv,
  machine: GpuFinder = MACHINE,
): Promise<number> => Math.max(1, await countPyTorchGpus(options, environment, machine));

/**
 * Finds PyTorch and one device: a GPU that passes its self-test, else the CPU. With `confirm`, offers the install.
 *
 * @param reason why PyTorch is needed, as a clause such as "the model is a gemma3_text"
 * @throws HelioError HELIO-2003 if PyTorch is missing, does not work, or is excluded by `options`
 */
export async function requirePyTorch(
  reason: string,
  context: Partial<Pick<SelectionContext, 'environment' | 'say' | 'confirm' | 'signal'>> = {},
  options: EngineOptions = {},
  machine = MACHINE,
): Promise<PyTorchChoice> {
  const { environment = process.env, say = () => {} } = context;
  const [selection] = await selectEngine(
    options,
    { ...context, environment, say, threads: availableParallelism(), inferenceReason: reason },
    machine,
  );
  return { kind: 'pytorch', ...selection!.pytorch! };
}
