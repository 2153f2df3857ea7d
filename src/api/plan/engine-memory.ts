/**
 * The memory that the PyTorch engine needs on each device, term by term as in its `memory_estimate.py`, which explains
 * the factors. `test/pytorch/gpu-trace.test.ts` holds the two equal, and compares them with traced steps.
 *
 * Every block is checkpointed here, because an island keeps more activations only in memory that is left over. A GPU is
 * assumed to have bfloat16 products and fused attention.
 */

/** Bits per frozen weight. 16 stands for the format in which the base is published. */
export type Bits = 16 | 8 | 4;

/** The sizes of a model and its adapters that determine memory use. Counts are of parameters. */
export interface ModelShape {
  readonly layers: number;
  readonly width: number;
  readonly heads: number;
  readonly vocabularySize: number;
  /** All that are trained; of those, the hidden matrices, and those that belong to no adapter. */
  readonly trained: { readonly all: number; readonly matrices: number; readonly own: number };
  /** Embeddings and the head, other matrices, and what is held in float32. */
  readonly frozen: { readonly tables: number; readonly matrices: number; readonly floats: number };
  /** For each block, the frozen weights that can be streamed. */
  readonly streamable: readonly number[];
  /** The largest block, and everything outside the blocks. */
  readonly units: { readonly block: number; readonly outside: number };
  readonly largestMatrix: number;
  /** The longest side of the blocks' matrices that have more than {@link CHUNK} weights; 0 if there are none. */
  readonly widest: number;
  /** The floats per token that a block keeps for the backward pass. */
  readonly savedFloats: number;
  /** Summed over the experts of one token: the model's width and the expert's own. */
  readonly routedChannels: number;
  /** A fused kernel needs a mask only beyond a sliding window. `eager` attention keeps all its scores. */
  readonly attention: { readonly kind: 'fused' | 'chunked' | 'eager'; readonly window?: number };
  readonly capsLogits: boolean;
}

/** The settings of a run that determine memory use. */
export interface Training {
  readonly context: number;
  readonly batch: number;
  /** Float32 copies of each trained matrix and of each other trained parameter: itself, its gradient, optimizer state. */
  readonly copies: { readonly matrices: number; readonly others: number };
  /** The formats that a GPU may give a frozen base, best first. */
  readonly formats: readonly Bits[];
  /** Bytes per streamable weight, if the base is published quantized. */
  readonly publishedBytesPerWeight?: number;
  readonly objective?: 'dpo' | 'rl';
  readonly hasDropout?: boolean;
}

export interface Workload {
  readonly shape: ModelShape;
  readonly training: Training;
}

/** Four bits, and a float32 scale for each block of 64 weights (QLoRA, arXiv 2305.14314). */
export const NF4_BYTES = 0.5625;
/** The weights that are dequantized at once, and the logits and attention scores of one chunk. */
export const CHUNK = 2 ** 26;
const [BFLOAT16_SHARE, GRADIENT_SHARE] = [0.5, 0.17];
const [BYTES_PER_LOGIT, BYTES_PER_SCORE] = [8, 16];
const [BYTES_PER_WIDEST, BYTES_PER_ROUTED] = [9, 7];
/** Assumed: the runtime, one dequantized block and one chunk of logits. */
const CPU_RESERVE_BYTES = 0.6e9;

export const bytesPerWeight = ({ training }: Workload, bits: Bits): number =>
  ({ 16: training.publishedBytesPerWeight ?? 2, 8: 1, 4: NF4_BYTES })[bits];

/** The frozen base in one format. Tables never have fewer than eight bits. */
export function baseBytes(workload: Workload, bits: Bits): number {
  const { frozen, streamable } = workload.shape;
  const layers = streamable.reduce((sum, weights) => sum + weights, 0);
  const weightBytes = bytesPerWeight(workload, bits);
  const others =
    bits === 16
      ? 2 * (frozen.tables + frozen.matrices - layers)
      : frozen.tables + weightBytes * (frozen.matrices - layers);
  return weightBytes * layers + others + 4 * frozen.floats;
}

/** Trained weights, gradients and optimizer state, and DPO's reference. @param shards the GPUs that divide them */
export function stateBytes({ shape: { trained, units }, training }: Workload, shards = 1): number {
  const { copies, objective } = training;
  const whole = 4 * (copies.matrices * trained.matrices + copies.others * (trained.all - trained.matrices));
  const reference = objective !== 'dpo' ? 0 : shards === 1 ? trained.own : units.outside + 2 * units.block;
  return whole / shards + (shards === 1 ? 0 : 4 * (3 * units.outside + 5 * units.block)) + 2 * reference;
}

const rowTokensOf = ({ context, objective }: Training): number => context * (objective === 'dpo' ? 2 : 1);

/** The float32 inputs of all blocks for one row. They stay on the device unless they are offloaded. */
export const checkpointBytes = ({ shape, training }: Workload): number =>
  4 * rowTokensOf(training) * shape.width * shape.layers;

/** For one row in float32: what a block keeps, and what is kept outside the blocks. */
function rowBytes({ shape, training }: Workload): { readonly block: number; readonly outside: number } {
  const { width, savedFloats } = shape;
  const floatBytes = 4 * rowTokensOf(training);
  const scores = shape.attention.kind === 'eager' ? 3 * shape.heads * training.context : 0;
  return {
    block: floatBytes * (savedFloats + scores + (training.hasDropout === true ? 2 * width : 0)),
    outside: floatBytes * 4 * width,
  };
}

export interface Pass {
  readonly rows: number;
  readonly offloaded: boolean;
  readonly sharded: boolean;
}

/** The peak of one forward and backward pass on a GPU. */
export function activationBytes(workload: Workload, { rows, offloaded, sharded }: Pass): number {
  const { shape, training } = workload;
  const { context, batch } = training;
  const [tokens, row, isRl] = [rowTokensOf(training), rowBytes(workload), training.objective === 'rl'];
  const { kind, window = Number.POSITIVE_INFINITY } = shape.attention;
  const isFused = kind === 'fused';
  const pairs = !isFused || window <= context ? tokens * context : 0;
  const block = (isRl ? 1 : BFLOAT16_SHARE) * (row.block + (isFused ? 4 * pairs : 0));
  const inTransit = Math.max(
    GRADIENT_SHARE * row.block,
    BYTES_PER_WIDEST * tokens * shape.widest,
    BYTES_PER_ROUTED * tokens * shape.routedChannels,
  );
  const stream = (isRl ? 1 : 0.5) * (row.outside + (offloaded ? 0 : checkpointBytes(workload)));
  const held = stream + (isFused ? 3 : 8) * pairs + inTransit;
  const dequantized = 2 * Math.min(CHUNK, shape.largestMatrix);
  const logits = Math.min(CHUNK, tokens * batch * shape.vocabularySize);
  const scores = kind === 'chunked' ? BYTES_PER_SCORE * Math.min(CHUNK, shape.heads * context * tokens * batch) : 0;
  const casts = sharded ? 0 : 2 * shape.trained.all;
  const blockWork = (isRl ? 2 : 1) * (dequantized + casts);
  const lossWork = dequantized + BYTES_PER_LOGIT * logits * (isRl || shape.capsLogits ? 2 : 1);
  return rows * held + Math.max(rows * block + blockWork, Math.max(lossWork, scores) + casts);
}

/** The RAM of an island without a GPU that holds the whole base. */
export function cpuBytes(workload: Workload, bits: Bits): number {
  const { block, outside } = rowBytes(workload);
  const activations = checkpointBytes(workload) + block + outside;
  return stateBytes(workload) + baseBytes(workload, bits) + activations + CPU_RESERVE_BYTES;
}

/** The floats per token that a block of a Llama-style decoder keeps: two norms, attention and the MLP. */
export const decoderFloats = (width: number, queryWidth: number, hiddenWidth: number): number =>
  6 * width + 4 * queryWidth + 4 * hiddenWidth;

/** Assumed for a model of which only the size is known: as in Llama 2, 128 channels per layer and 32,000 tokens. */
export function typicalShape(parameters: number): ModelShape {
  const [vocabularySize, widthPerLayer] = [32_000, 128];
  const layers = Math.max(1, Math.round(Math.cbrt(parameters / (12 * widthPerLayer ** 2))));
  const width = widthPerLayer * layers;
  const outside = Math.min(2 * vocabularySize * width, parameters / 2);
  const hiddenWidth = Math.round((8 * width) / 3);
  return {
    ...{ layers, width, heads: layers, vocabularySize },
    trained: { all: parameters, matrices: parameters - outside, own: parameters },
    frozen: { tables: 0, matrices: 0, floats: 0 },
    streamable: [],
    units: { block: (parameters - outside) / layers, outside },
    largestMatrix: outside / 2,
    widest: width * hiddenWidth > CHUNK ? hiddenWidth : 0,
    savedFloats: decoderFloats(width, width, hiddenWidth),
    routedChannels: 0,
    attention: { kind: 'fused' },
    capsLogits: false,
  };
}
