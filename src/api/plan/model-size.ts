import type { Device } from './devices.ts';
import { checkpointBytes, typicalShape, type Workload } from './engine-memory.ts';
import { canShard, type GpuPlan, minDeviceBytes, offloadHostBytes, planOn } from './gpu-plan.ts';

export interface ModelSize {
  readonly parameters: number;
  /** Known if the model comes from a config.json. */
  readonly vocabularySize?: number;
  /** Shapes for the attention FLOPs, which grow with the context. Omitted if only the parameter count is known. */
  readonly attention?: { readonly layers: number; readonly width: number; readonly context: number };
  /** Parameters that compute one token, if a mixture of experts uses fewer than all. */
  readonly activeParameters?: number;
  /** The shapes and settings that memory depends on. Without them, typical ones are assumed. */
  readonly workload?: Workload;
  /** Present for a LoRA fine-tune. */
  readonly adapter?: {
    readonly parameters: number;
    /** Memory of each GPU, with the whole frozen base and the activations. */
    readonly deviceBytes: number;
    /** Tokens per step and island. */
    readonly batchTokens: number;
  };
}

/** The parameters that islands exchange. */
export const trainedParameters = ({ parameters, adapter }: ModelSize): number => adapter?.parameters ?? parameters;

/**
 * Forward and backward: 6 N, and 12 · layers · width · context for attention (PaLM, arXiv 2204.02311, appendix B). LoRA
 * saves the 2 N of the weights' gradients, and spends them on activation checkpointing.
 */
export const flopPerToken = ({ parameters, activeParameters = parameters, attention }: ModelSize): number =>
  6 * activeParameters + (attention === undefined ? 0 : 12 * attention.layers * attention.width * attention.context);

/** Assumed for a model of which only the size is known. */
export const TYPICAL_CONTEXT = 2_048;
/** The sequences of a batch of `tokens`. Each GPU computes whole sequences, so further GPUs would be idle. */
export const sequencesIn = ({ attention }: ModelSize, tokens: number): number =>
  Math.ceil(tokens / (attention?.context ?? TYPICAL_CONTEXT));
/** The most GPUs of common servers. */
export const MAX_DEVICES_PER_MACHINE = 8;
/** As in a DGX H100. */
const SERVER_HOST_BYTES = 250e9;
/** Beyond this, more shards save almost nothing. */
const MAX_SHARDS = 1_024;
/**
 * For a user's own loop with tensor or context parallelism: bytes per parameter (arXiv 1910.02054, §3.1), and their
 * assumed share of the memory.
 */
const [OWN_LOOP_BYTES, OWN_LOOP_SHARE] = [16, 0.8];

/** How the GPUs of one island hold a model. */
export interface DeviceLayout {
  readonly devices: number;
  readonly fits: boolean;
  /** The minimum memory per GPU with this plan or, if it does not fit, with any plan. */
  readonly deviceBytes: number;
  /** The built-in engine's plan, if the model fits and its shapes are known. */
  readonly plan?: GpuPlan | undefined;
  /** Set if the plan needs this much RAM per GPU, for offloaded activations or streamed layers. */
  readonly hostBytes?: number | undefined;
  /** Set if no number of these GPUs lets the built-in engine train the model. */
  readonly needsOwnLoop?: true;
}

type Memory = Pick<Device, 'memoryBytes' | 'hostMemoryBytes' | 'isConsumer'>;

/** Pretraining uses Muon, with one moment per matrix. */
const typicalWorkload = (parameters: number): Workload => ({
  shape: typicalShape(parameters),
  training: { context: TYPICAL_CONTEXT, batch: 8, copies: { matrices: 3, others: 4 }, formats: [16] },
});

/** A search evaluates thousands of plans with the same few placements. */
const placements = new WeakMap<ModelSize, Map<string, DeviceLayout>>();

/** @param devices default: the fewest that fit the model, as a power of two */
export function placementOf(model: ModelSize, device: Memory, devices?: number): DeviceLayout {
  const known = placements.get(model) ?? new Map<string, DeviceLayout>();
  const key = `${device.memoryBytes} ${device.hostMemoryBytes} ${device.isConsumer} ${devices}`;
  const placement = known.get(key) ?? place(model, device, devices);
  placements.set(model, known.set(key, placement));
  return placement;
}

function place(model: ModelSize, device: Memory, given: number | undefined): DeviceLayout {
  const { memoryBytes, hostMemoryBytes: hostBytes = SERVER_HOST_BYTES, isConsumer } = device;
  const { adapter, parameters } = model;
  if (adapter !== undefined && model.workload === undefined)
    return { devices: given ?? 1, fits: adapter.deviceBytes <= memoryBytes, deviceBytes: adapter.deviceBytes };
  const workload = model.workload ?? typicalWorkload(parameters);
  const minBytes = (count: number): number => minDeviceBytes(workload, { count, hostBytes });
  const maxShards = !canShard(workload) ? 1 : isConsumer === true ? MAX_DEVICES_PER_MACHINE : MAX_SHARDS;
  if (maxShards === MAX_SHARDS && minBytes(MAX_SHARDS) > memoryBytes) {
    const fewest = (OWN_LOOP_BYTES * parameters) / (OWN_LOOP_SHARE * memoryBytes);
    const devices = given ?? 2 ** Math.max(0, Math.ceil(Math.log2(fewest)));
    const deviceBytes = (OWN_LOOP_BYTES * parameters) / OWN_LOOP_SHARE / devices;
    return { devices, fits: deviceBytes <= memoryBytes, deviceBytes, needsOwnLoop: true };
  }
  let devices = given ?? 1;
  while (given === undefined && devices < maxShards && minBytes(devices) > memoryBytes) devices *= 2;
  // Further gaming cards are in another machine, which holds no shards for this one.
  if (isConsumer === true && devices > maxShards && minBytes(maxShards) > memoryBytes)
    return { devices, fits: false, deviceBytes: minBytes(maxShards) };
  const plan = planOn(workload, { count: devices, memoryBytes, hostBytes });
  if (plan === undefined) return { devices, fits: false, deviceBytes: minBytes(devices) };
  const offloads =
    offloadHostBytes(workload) <= hostBytes && plan.deviceBytes + checkpointBytes(workload) > memoryBytes;
  const usesHost = offloads || plan.streamedLayers > 0;
  return { devices, fits: true, deviceBytes: plan.deviceBytes, plan, hostBytes: usesHost ? hostBytes : undefined };
}

/** The least memory of each of an island's GPUs, bytes. */
export const stateBytesPerDevice = (model: ModelSize, devices: number): number =>
  model.adapter?.deviceBytes ??
  minDeviceBytes(model.workload ?? typicalWorkload(model.parameters), { count: devices, hostBytes: SERVER_HOST_BYTES });

export const fits = (model: ModelSize, devices: number, memoryBytes: number): boolean =>
  placementOf(model, { memoryBytes }, devices).fits;

/**
 * Global batch size in tokens: 0.292 · C^0.327, where C is the run's total FLOPs (DeepSeek LLM, arXiv 2401.02954,
 * section 3.1). A larger batch needs fewer merges but wastes tokens; a smaller one underuses the GPUs.
 */
export const batchTokens = (model: ModelSize, tokens: number): number =>
  0.292 * (6 * model.parameters * tokens) ** 0.3271;
