/** How an island's GPUs hold a run: the choices of the PyTorch engine's `plan.py` and `preflight.py`. */
import {
  activationBytes,
  type Bits,
  baseBytes,
  bytesPerWeight,
  checkpointBytes,
  stateBytes,
  type Workload,
} from './engine-memory.ts';

export interface Gpus {
  readonly count: number;
  /** The memory of each GPU. */
  readonly memoryBytes: number;
  /** The RAM per GPU. */
  readonly hostBytes: number;
}

export interface GpuPlan {
  readonly bits: Bits;
  /** Whether the GPUs divide the weights, gradients and optimizer state among them (FSDP2). */
  readonly sharded: boolean;
  readonly streamedLayers: number;
  readonly streamedBytes: number;
  /** Tokens per forward and backward pass of a plan that streams. */
  readonly passTokens: number;
  /** The least memory of each GPU with this base, including the reserve. */
  readonly deviceBytes: number;
}

/** Assumed: the driver's context, the display and fragmentation. */
const GPU_RESERVE_BYTES = 2 ** 30;
/** The share of the memory beside the weights that an island plans to fill with activations. */
const FREE_SHARE = 0.7;
/** The share of the RAM that offloaded checkpoints may take. */
const OFFLOAD_SHARE = 0.4;
/** Assumed: the RAM of Node, PyTorch with its GPU libraries, and the buffers of an island with adapters. */
export const ISLAND_HOST_BYTES = 4e9;
const STREAMED_PASS_TOKENS = 4_096;
/** A smaller base is neither streamed nor, by default, quantized. */
export const MIN_LARGE_BASE_BYTES = 1e8;

/** The RAM per GPU from which an island can offload its checkpoints. The passes of RL never do. */
export const offloadHostBytes = (workload: Workload): number =>
  workload.training.objective === 'rl' ? Number.POSITIVE_INFINITY : checkpointBytes(workload) / OFFLOAD_SHARE;

/** A frozen base is quantized or streamed instead. */
export const canShard = ({ shape }: Workload): boolean => shape.trained.own === shape.trained.all;

const streamableLayers = (workload: Workload): number =>
  workload.shape.streamable.length > 2 && baseBytes(workload, 8) >= MIN_LARGE_BASE_BYTES
    ? workload.shape.streamable.length
    : 0;

function streamedWeights({ shape }: Workload, layers: number): { readonly all: number; readonly onDevice: number } {
  const streamed = shape.streamable.slice(0, layers);
  const all = streamed.reduce((sum, weights) => sum + weights, 0);
  return { all, onDevice: Math.min(2, layers) * Math.max(0, ...streamed) };
}

/** Memory that outlives a step, with the reserve. */
function residentBytes(workload: Workload, bits: Bits, layers: number, shards: number): number {
  const { all, onDevice } = streamedWeights(workload, layers);
  const base = baseBytes(workload, bits) - (all - onDevice) * bytesPerWeight(workload, bits);
  return stateBytes(workload, shards) + base + GPU_RESERVE_BYTES;
}

const minPassBytes = (workload: Workload, hostBytes: number, shards: number): number =>
  activationBytes(workload, { rows: 1, offloaded: offloadHostBytes(workload) <= hostBytes, sharded: shards > 1 });

/** The memory of a GPU from which its island holds the whole base with `bits`. It leaves a margin if it has a choice. */
export function holdingBytes(workload: Workload, bits: Bits, hostBytes: number): number {
  const share = bits === workload.training.formats.at(-1) ? 1 : FREE_SHARE;
  return residentBytes(workload, bits, 0, 1) + minPassBytes(workload, hostBytes, 1) / share;
}

/** The memory of each GPU that the smallest plan needs. Preflight accepts exactly the GPUs that have it. */
export function minDeviceBytes(workload: Workload, { count, hostBytes }: Omit<Gpus, 'memoryBytes'>): number {
  const [bits, layers] = [workload.training.formats.at(-1)!, streamableLayers(workload)];
  const bytesOf = (shards: number): number =>
    residentBytes(workload, bits, layers, shards) + minPassBytes(workload, hostBytes, shards);
  return Math.min(bytesOf(1), bytesOf(canShard(workload) ? count : 1));
}

/** The plan that an island chooses on idle GPUs; undefined if none fits. */
export function planOn(workload: Workload, gpus: Gpus): GpuPlan | undefined {
  const { count, memoryBytes, hostBytes } = gpus;
  if (minDeviceBytes(workload, gpus) > memoryBytes) return undefined;
  const { formats, context, batch } = workload.training;
  const bits = formats.find((each) => holdingBytes(workload, each, hostBytes) <= memoryBytes) ?? formats.at(-1)!;
  const planWith = (streamedLayers: number, rows: number, shards = 1): GpuPlan => ({
    bits,
    sharded: shards > 1,
    streamedLayers,
    streamedBytes: streamedWeights(workload, streamedLayers).all * bytesPerWeight(workload, bits),
    passTokens: rows * context,
    deviceBytes: residentBytes(workload, bits, streamedLayers, shards) + minPassBytes(workload, hostBytes, shards),
  });
  const fitsWithMargin = (layers: number, passBytes: number): boolean =>
    passBytes <= FREE_SHARE * (memoryBytes - residentBytes(workload, bits, layers, 1));
  const whole = planWith(0, 1);
  if (canShard(workload)) {
    const mustShard = !fitsWithMargin(0, minPassBytes(workload, hostBytes, 1));
    return mustShard && stateBytes(workload, count) < stateBytes(workload) ? planWith(0, 1, count) : whole;
  }
  if (whole.deviceBytes <= memoryBytes) return whole;
  // Longer passes amortize the copies, so they take memory before resident layers do.
  const passBytes = (rows: number): number => activationBytes(workload, { rows, offloaded: false, sharded: false });
  const maxLayers = streamableLayers(workload);
  let rows = Math.min(Math.ceil(batch / count), Math.ceil(STREAMED_PASS_TOKENS / context));
  while (rows > 1 && !fitsWithMargin(maxLayers, passBytes(rows))) rows--;
  let layers = 3;
  while (layers < maxLayers && !fitsWithMargin(layers, passBytes(rows))) layers++;
  return planWith(layers, rows);
}
