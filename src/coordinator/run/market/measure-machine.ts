import { flopPerStep } from '../../../island/core/step-flop.ts';
import { flopPerTokenOf } from '../../../market/core/model/throughput.ts';
import { BENCHMARK_PARAMETERS, BENCHMARK_TRAINING } from '../../../ml/engine-choice/benchmark.ts';
import { probeEngine } from '../../../ml/engine-choice/probe.ts';
import { describeSelection, isEmbeddedCpu, type Selection } from '../../../ml/engine-choice/selection.ts';
import { HelioError } from '../../../util/errors.ts';
import type { Machine } from './machine-offer.ts';
import { measureSpeeds } from './workload.ts';

type Measured = Pick<Machine, 'tokensPerS' | 'speeds' | 'accelerator' | 'acceleratorDetails' | 'plansGpuMemory'>;

/**
 * The hardware part of a market offer: the selected engine's speed, and the GPUs that it trains on.
 * @throws HelioError HELIO-2003 if the engine fails
 */
export async function measureSelection(
  selection: Selection,
  threads: number,
  environment: NodeJS.ProcessEnv,
  signal?: AbortSignal,
  probe = probeEngine,
): Promise<Measured> {
  if (isEmbeddedCpu(selection)) return { ...(await measureSpeeds(threads)), accelerator: null };
  const { speeds, failure } = await probe({ task: 'measure', selection, threads }, environment, signal);
  signal?.throwIfAborted();
  if (speeds === undefined)
    throw new HelioError(
      'HELIO-2003',
      `The speed of ${describeSelection(selection)} could not be measured: ${failure}.`,
      'Run `heliotrope doctor`, or offer the CPU with --device cpu.',
    );
  const distance = ({ flopPerToken }: (typeof speeds)[number]): number =>
    Math.abs(flopPerToken - flopPerTokenOf(BENCHMARK_PARAMETERS));
  const [{ flopPerS }] = speeds.toSorted((a, b) => distance(a) - distance(b)) as [(typeof speeds)[number]];
  const { batchSize, model } = BENCHMARK_TRAINING;
  const tokensPerS = (flopPerS * batchSize * model.contextLength) / flopPerStep(BENCHMARK_TRAINING);
  const { gpus } = selection;
  if (gpus === undefined) return { tokensPerS, speeds, accelerator: null };
  const memory = gpus.memoryBytes === undefined ? {} : { acceleratorMemoryGB: Math.round(gpus.memoryBytes / 1e8) / 10 };
  const acceleratorDetails = { acceleratorVendor: gpus.vendor, acceleratorCount: gpus.count, ...memory };
  // An Apple GPU shares the RAM, so streaming and offloading gain it nothing.
  const plansGpuMemory = selection.pytorch !== undefined && gpus.memoryBytes !== undefined && gpus.vendor !== 'apple';
  return { tokensPerS, speeds, accelerator: gpus.model, acceleratorDetails, ...(plansGpuMemory && { plansGpuMemory }) };
}
