import type { EngineReport } from '../../exchange/protocol/engine-report.ts';
import type { Provider, Runtime } from '../../ml/engine/session.ts';
import { quantizationOf } from '../../ml/layout/layout.ts';
import { parametersOf } from '../../ml/models/model.ts';
import { isQuantized, type Quantization } from '../../ml/models/quantization.ts';
import { countParameters, type ParameterArrays, type ParameterSpec, trainable } from '../../ml/tensor/parameters.ts';
import { fitStep, precisionOn, withFewRows } from '../../ml/training/fit-step.ts';
import { Trainer, type TrainerOptions } from '../../ml/training/trainer.ts';
import { bytes, count } from '../../util/format.ts';
import type { NoticeCode } from '../../util/notices.ts';
import { islandBytes } from '../core/memory-need.ts';
import type { Assignment } from '../core/trainer-interface.ts';

export interface EmbeddedEnginePlatform {
  runtime(device: Provider, threads: number): Promise<Runtime>;
  /** The memory that this island may use on its device. Absent if unknown, as in a browser. */
  memoryBytes?(assignment: Assignment): number;
  /** `TrainerOptions.quantize` for these tensors of the base, if the platform has threads to spare. */
  quantizer?(assignment: Assignment, specs: readonly ParameterSpec[]): TrainerOptions['quantize'];
  /** Called with the engine that trains the run, once it has started. */
  started?(report: EngineReport): void;
  say(sentence: string, code?: NoticeCode): void;
}

interface EmbeddedEngineRequest {
  readonly assignment: Assignment;
  readonly options: Omit<TrainerOptions, 'runtime'>;
  readonly parameters: ParameterArrays;
}

/** The share of the memory that an island plans to use. The rest is for the system and for errors of the estimate. */
export const MEMORY_SHARE = 0.75;
/** Activations below this size are never worth a slower step. */
const MIN_ACTIVATION_BYTES = 2 ** 28;

/** The part of `memoryBytes` that is left for activations beside the model and its optimizer state. */
export const freeActivationBytes = (
  job: Assignment['job'],
  sizes: { readonly trained: number; readonly frozen: number },
  quantization: Quantization,
  memoryBytes: number,
): number => Math.max(MIN_ACTIVATION_BYTES, MEMORY_SHARE * memoryBytes - islandBytes(job, sizes, quantization));

/** Starts the embedded engine with the precision, micro-batch size and activation checkpointing that suit this island. */
export async function createEmbeddedEngine(
  platform: EmbeddedEnginePlatform,
  { assignment, options, parameters }: EmbeddedEngineRequest,
): Promise<Trainer> {
  const runtime = await platform.runtime(assignment.device, options.threads);
  const device = runtime.provider === 'webgpu' ? 'WebGPU' : 'CPU';
  const precision = precisionOn(runtime.provider, options.precision);
  if (precision !== (options.precision ?? 'float32'))
    platform.say(
      `training in float32: the embedded engine has no fast ${options.precision} on the ${device} device`,
      'precision-fallback',
    );
  const specs = parametersOf(options.model);
  const trained = countParameters(trainable(specs));
  const frozen = countParameters(specs) - trained;
  const { job } = assignment;
  const quantization = quantizationOf(job, frozen, { device: runtime.provider });
  if (quantization === 'int8')
    platform.say('holding the frozen base in int8, also for held-out losses; exports and `eval` use the original');
  else if (job.model.quantization === 'int8')
    platform.say('not quantizing the base: WebGPU has no int8', 'base-not-quantized');
  const memoryBytes = platform.memoryBytes?.(assignment) ?? Number.POSITIVE_INFINITY;
  // Dropout masks depend on the micro-batches, and the host recomputes verified work with the run's.
  const maySplit = options.recording === undefined || (options.dropout ?? 0) === 0;
  const asked = { ...options, records: 'packing' in job.data && !job.data.packing };
  const fastest = quantization === 'int8' && maySplit ? withFewRows(asked) : asked;
  const freeBytes = freeActivationBytes(job, { trained, frozen }, quantization, memoryBytes);
  const step = fitStep(fastest, freeBytes, maySplit);
  if (step !== fastest)
    platform.say(
      `to fit in ${bytes(memoryBytes)} of memory, training ${count(step.batchSize, 'sequence')} at a time${step.recompute === true ? ' with activation checkpointing' : ''}`,
    );
  const quantize = platform.quantizer?.(
    assignment,
    specs.filter((spec) => isQuantized(spec, quantization)),
  );
  const trainer = await Trainer.create({ ...step, precision, quantization, quantize, runtime, freeBytes }, parameters);
  platform.started?.({ name: 'embedded', device, precision });
  return trainer;
}
