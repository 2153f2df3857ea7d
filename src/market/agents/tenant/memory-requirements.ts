/** The memory that a run's order asks of an offer. */

import { baseBytes, cpuBytes, type Workload } from '../../../api/plan/engine-memory.ts';
import {
  canShard,
  holdingBytes,
  ISLAND_HOST_BYTES,
  minDeviceBytes,
  offloadHostBytes,
  planOn,
} from '../../../api/plan/gpu-plan.ts';
import { MAX_DEVICES_PER_MACHINE } from '../../../api/plan/model-size.ts';
import { pyTorchReason } from '../../../exchange/protocol/run-file/requirements.ts';
import type { Job } from '../../../exchange/protocol/run-file/run-file.ts';
import { trainsBuiltinModel } from '../../../exchange/protocol/run-file/run-kind.ts';
import { minParameterCounts } from '../../../island/core/memory-need.ts';
import { memoryWorkloadOf } from '../../../island/core/model-cost.ts';
import { checkpointDiskBytes } from '../../../island/trainer/disk-need.ts';
import { MIN_QUANTIZED_PARAMETERS, modelOf } from '../../../ml/layout/layout.ts';
import { type LanguageConfig, parametersOf } from '../../../ml/models/model.ts';
import { countParameters } from '../../../ml/tensor/parameters.ts';
import type { GpuPlan } from '../../core/model/gpu-plans.ts';
import { ANY_ACCELERATOR, type OrderRequirements } from '../../core/model/terms.ts';

type GpuMemory = NonNullable<OrderRequirements['acceleratorMemory']>;

/** Island memory per parameter: 80 % of what `npm run bench memory` measures, so no adequate machine is excluded. */
const FULL_TRAINING_BYTES = 20;
const ADAPTER_BYTES = 11;
/** Assumed of a PC whose offer is of an earlier version, and so is not judged by its RAM. */
const MIN_HOST_BYTES = 5e9;
/** The GPU sizes for which the streamed layers are listed. A size in between counts as the next smaller one. */
const STREAMING_STEPS = 8;
/** An offer rounds its GPU's memory to 0.1 GB, and may so overstate it. */
const ROUNDING_BYTES = 5e7;
/** The schema's limit. */
const MAX_GB = 1e6;

const gigabytes = (bytes: number): number => Math.min(MAX_GB, Math.ceil(bytes / 1e8) / 10);

/** `acceleratorMemory` binds only offers with a GPU. */
export function memoryOf(job: Job, parameters: number): { memoryGB: number; acceleratorMemory?: GpuMemory } {
  const { lora, config, architecture, base, classifier } = job.model;
  if (classifier !== undefined) return classifierMemoryOf(job);
  const memoryGB = gigabytes((lora === undefined ? FULL_TRAINING_BYTES : ADAPTER_BYTES) * parameters);
  const [isLarge, needsPyTorch] = [parameters >= MIN_QUANTIZED_PARAMETERS, pyTorchReason(job) !== undefined];
  const isFresh = base === undefined && trainsBuiltinModel(job) && architecture !== 'mlp' && architecture !== 'cnn';
  if ((config === undefined && !isFresh) || (!isLarge && !needsPyTorch)) return { memoryGB };
  const workload = memoryWorkloadOf(languageModelOf(job, parameters), job);
  const { formats } = workload.training;
  const hostGB =
    lora === undefined ? memoryGB : gigabytes(ISLAND_HOST_BYTES + FULL_TRAINING_BYTES * workload.shape.trained.all);
  // An island of an earlier version that cannot train such a run on its GPU may continue on its CPU.
  const mayUseCpu = lora === undefined && !needsPyTorch;
  const minGB = mayUseCpu ? 0 : gigabytes(holdingBytes(workload, formats.at(-1)!, MIN_HOST_BYTES));
  // Unless the base has only one format, a CPU holds it in int8.
  const onCpuGB = gigabytes(cpuBytes(workload, formats.includes(8) ? 8 : formats[0]!));
  return {
    memoryGB: lora === undefined ? memoryGB : onCpuGB,
    acceleratorMemory: [{ accelerator: ANY_ACCELERATOR, minGB, plans: plansOf(workload, hostGB) }],
  };
}

/** The frozen weights in float32, the state of the trained ones, and one example without activation checkpointing. */
function classifierMemoryOf(job: Job): ReturnType<typeof memoryOf> {
  const { trained = 0, frozen = 0 } = minParameterCounts(job) ?? {};
  const { activations, input } = job.model.classifier!;
  const bytes = 4 * (frozen + activations * (input === 'text' ? job.context : 1)) + FULL_TRAINING_BYTES * trained;
  return { memoryGB: gigabytes(ISLAND_HOST_BYTES + bytes) };
}

/** The vocabulary of a new model is not in its job, but follows from its parameter count. */
function languageModelOf(job: Job, parameters: number): LanguageConfig {
  const modelWith = (vocabularySize: number) => modelOf(job, { kind: 'text', vocabularySize }) as LanguageConfig;
  if (job.model.config !== undefined) return modelWith(0);
  const [one, two] = [1, 2].map((size) => countParameters(parametersOf(modelWith(size)))) as [number, number];
  return modelWith(Math.max(1, 1 + Math.round((parameters - one) / (two - one))));
}

/** The island's plan at each GPU size where it changes: first with enough RAM for offloading, then without. */
function plansOf(workload: Workload, memoryGB: number): GpuPlan[] {
  const offloadBytes = offloadHostBytes(workload);
  return [...(Number.isFinite(offloadBytes) ? [offloadBytes] : []), 0].flatMap((hostBytes) =>
    sizesOf(workload, hostBytes).map(([count, sizeBytes]): GpuPlan => {
      const acceleratorGB = gigabytes(sizeBytes + ROUNDING_BYTES);
      const plan = planOn(workload, {
        count,
        memoryBytes: Math.max(sizeBytes, 1e9 * acceleratorGB - ROUNDING_BYTES),
        hostBytes,
      })!;
      return {
        acceleratorGB,
        ...(count > 1 && { accelerators: count }),
        memoryGB,
        ...(hostBytes > 0 && { offloadGB: gigabytes(hostBytes) }),
        diskGB: gigabytes(baseBytes(workload, plan.bits) + checkpointDiskBytes(workload.shape.trained.all)),
        ...(plan.streamedLayers > 0 && {
          streamed: { sizeGB: gigabytes(plan.streamedBytes), passTokens: plan.passTokens },
        }),
      };
    }),
  );
}

function sizesOf(workload: Workload, hostBytes: number): readonly (readonly [gpus: number, bytes: number])[] {
  const minBytes = (count: number): number => minDeviceBytes(workload, { count, hostBytes });
  if (canShard(workload))
    return Array.from({ length: MAX_DEVICES_PER_MACHINE }, (_, i) => [i + 1, minBytes(i + 1)] as const);
  const holding = workload.training.formats.map((bits) => holdingBytes(workload, bits, hostBytes));
  const stepBytes = (holding.at(-1)! - minBytes(1)) / STREAMING_STEPS;
  const streaming = Array.from({ length: stepBytes > 0 ? STREAMING_STEPS : 0 }, (_, i) => minBytes(1) + i * stepBytes);
  return [...holding, ...streaming.toReversed()].map((bytes) => [1, bytes]);
}

/** Adds the RAM that the tenant asks for to each plan. */
export const withMinMemory = (needs: GpuMemory, minGB = 0): GpuMemory =>
  needs.map(({ plans, ...each }) => ({
    ...each,
    ...(plans && { plans: plans.map((plan) => ({ ...plan, memoryGB: Math.max(plan.memoryGB, minGB) })) }),
  }));
