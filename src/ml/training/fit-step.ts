/** Adapts a run's training step to one island: its precision to the device, and its activations to the memory. */
import type { FloatType } from '../engine/ir/ir.ts';
import { KEY_CHUNKS } from '../engine/record-attention.ts';
import type { Provider } from '../engine/session.ts';
import { isLanguage, type LanguageConfig, type ModelConfig } from '../models/model.ts';
import type { PackLayout } from './packed-records.ts';

/** The keys of `TrainerOptions` that decide a step's activations. */
interface Step {
  readonly model: ModelConfig;
  readonly batchSize: number;
  readonly microBatches?: number;
  readonly recompute?: boolean;
  readonly privacy?: unknown;
  readonly records?: boolean;
  readonly dropout?: number;
}

/** ONNX Runtime's CPU kernels lack bfloat16 and run float16 through float32, and WebGPU has no bfloat16. */
export const precisionOn = (provider: Provider, wanted: FloatType = 'float32'): FloatType =>
  provider === 'webgpu' && wanted === 'float16' ? 'float16' : 'float32';

/** Floats that a block keeps per token for the backward pass, as multiples of its width and its MLP's. */
const KEPT_PER_WIDTH = 9;
const KEPT_PER_HIDDEN = 3;
/** Blocks' worth of activations that the backward pass of one block has in use. */
const WORKING_BLOCKS = 3;

const blockFloats = (model: LanguageConfig): number =>
  KEPT_PER_WIDTH * model.width + KEPT_PER_HIDDEN * ('hiddenWidth' in model ? model.hiddenWidth : 4 * model.width);

/** Estimated activation memory of one micro-batch of a language model, after Korthikanti et al., arXiv 2205.05198. */
export function activationBytes({ model, batchSize, recompute = false }: Step): number {
  if (!isLanguage(model)) return 0;
  const { width, layers, heads, contextLength } = model;
  const scores = heads * contextLength;
  // Long sequences recompute their attention scores (`keepsScores` in training-graph.ts).
  const block = blockFloats(model) + (scores <= 8 * width ? scores : 0);
  const perToken = layers * (recompute ? width : block) + WORKING_BLOCKS * (block + scores);
  return 4 * batchSize * contextLength * perToken;
}

/**
 * The fastest step whose activations fit in `freeBytes`, or else the smallest. Smaller micro-batches are tried first,
 * because activation checkpointing adds a forward pass. The gradient stays the same, up to rounding and dropout masks.
 *
 * @param maySplit false keeps the micro-batches as they are
 */
export function fitStep<T extends Step>(step: T, freeBytes: number, maySplit = true): T {
  if (skipsPadding(step)) return step;
  // DP-SGD sets its own physical batch.
  if (step.privacy !== undefined || !isLanguage(step.model) || activationBytes(step) <= freeBytes) return step;
  const { batchSize, microBatches = 1 } = step;
  const splits = Array.from({ length: maySplit ? batchSize : 1 }, (_, i) => i + 1)
    .filter((parts) => batchSize % parts === 0)
    .map((parts) => ({ ...step, batchSize: batchSize / parts, microBatches: microBatches * parts }));
  const steps = [...splits, ...splits.map((split) => ({ ...split, recompute: true }))];
  return steps.find((each) => activationBytes(each) <= freeBytes) ?? steps.at(-1)!;
}

/** Tokens per thread that keep the integer products at full speed. */
const INT8_ROWS_PER_THREAD = 256;

/**
 * Splits the step of an int8 base into the smallest micro-batches that are no slower. Only the adapters' small
 * gradients are accumulated, and fewer activations leave the CPU cache.
 */
export function withFewRows<T extends Step & { readonly threads: number }>(step: T): T {
  if (step.privacy !== undefined || !isLanguage(step.model) || skipsPadding(step)) return step;
  const { batchSize, microBatches = 1, threads, model } = step;
  let size = Math.min(batchSize, Math.ceil((Math.max(2, threads) * INT8_ROWS_PER_THREAD) / model.contextLength));
  while (batchSize % size !== 0) size++;
  return { ...step, batchSize: size, microBatches: (microBatches * batchSize) / size };
}

/** Up to this context, rows have little padding, and attention is cheaper per row than over a pack. */
const MAX_PADDED_CONTEXT = 64;
/** From this width on, attention over a pack costs less than short rows' padding, prompts and common prefixes. */
const MIN_PACKED_WIDTH = 512;

/** Whether the step runs on `RecordEngine`, which fits its own passes to the memory. */
export function skipsPadding({ records, model, privacy, dropout = 0 }: Step): boolean {
  if (records !== true || !isLanguage(model)) return false;
  const mayShare = privacy === undefined && dropout === 0;
  return model.contextLength > MAX_PADDED_CONTEXT || (mayShare && model.width >= MIN_PACKED_WIDTH);
}

/** How packed sequences of up to `maxTokens` are computed. */
export interface LengthClass extends PackLayout {
  readonly maxTokens: number;
  readonly recompute: boolean;
}

/** The limits that are tried for the first class. Each later class doubles the limit. */
const FIRST_CLASS_TOKENS = [1280, 640, 320];
/** The most queries, and the most targets, of one chunk. More chunks save memory, but enlarge the graph. */
const CHUNK_QUERIES = 320;
const CHUNK_TARGETS = 320;
const MAX_ATTENTION_CHUNKS = 16;
/** Buffers in use at once, as multiples of the last chunk's scores and of one chunk's logits. */
const WORKING_SCORES = 8;
const WORKING_LOGITS = 4;
/** Half of what WebAssembly can address: browsers do not report their memory. */
const ASSUMED_FREE_BYTES = 2 ** 31;

interface Memory {
  readonly recompute?: boolean;
  readonly freeBytes?: number;
}

const freeOf = ({ freeBytes }: Memory): number => (Number.isFinite(freeBytes) ? freeBytes! : ASSUMED_FREE_BYTES);

const layoutOf = (maxTokens: number, keepsScores: boolean, recompute: boolean): LengthClass => ({
  maxTokens,
  attentionChunks: Math.min(MAX_ATTENTION_CHUNKS, KEY_CHUNKS * Math.ceil(maxTokens / CHUNK_QUERIES / KEY_CHUNKS)),
  headChunks: Math.ceil(maxTokens / CHUNK_TARGETS),
  keepsScores,
  recompute,
});

/** The fastest way that fits in `freeBytes`, or else the smallest, for each range of lengths up to the context. */
export function lengthClasses(model: LanguageConfig, memory: Memory): readonly LengthClass[] {
  const [free, recompute] = [freeOf(memory), memory.recompute ?? false];
  const classOf = (limit: number, keepsScores: boolean, again: boolean): LengthClass =>
    layoutOf(Math.min(limit, model.contextLength), keepsScores, again);
  // The first class keeps its memory, so it leaves half for longer records.
  const first =
    FIRST_CLASS_TOKENS.map((limit) => classOf(limit, true, recompute)).find(
      (each) => packBytes(model, each) <= (each.maxTokens < model.contextLength ? free / 2 : free),
    ) ?? classOf(FIRST_CLASS_TOKENS.at(-1)!, true, true);
  const classes = [first];
  for (let tokens = first.maxTokens; tokens < model.contextLength; tokens *= 2) {
    const fast = classOf(2 * tokens, false, recompute);
    classes.push(packBytes(model, first) + packBytes(model, fast) <= free ? fast : { ...fast, recompute: true });
  }
  return classes;
}

/**
 * Adds a class beyond the context if the memory allows it, because records that nearly fill the context exceed it
 * together even if they share most tokens.
 */
export function withTreeClass(
  model: LanguageConfig,
  classes: readonly LengthClass[],
  memory: Memory,
): readonly LengthClass[] {
  const [first, last] = [classes[0]!, classes.at(-1)!];
  const further = [2, 1.5, 1.25]
    .map((factor) => layoutOf(Math.floor(factor * last.maxTokens), false, last.recompute))
    .find((each) => packBytes(model, first) + packBytes(model, each) <= freeOf(memory));
  return further === undefined ? classes : [...classes, further];
}

/** In a pack of this many tokens per channel, attention takes as long as the rest of the model. */
const EQUAL_ATTENTION_TOKENS = 3;
/** The time of a pass that recomputes its attention scores or its blocks, relative to one that keeps them. */
const RECOMPUTING_FACTORS = { scores: 1.15, blocks: 1.5 };

/** The time of a pack, in tokens without attention. It is infinite if no class holds the pack. */
export function packCost({ width }: LanguageConfig, classes: readonly LengthClass[], tokens: number): number {
  const layout = classes.find(({ maxTokens }) => tokens <= maxTokens);
  if (layout === undefined) return Number.POSITIVE_INFINITY;
  const factor = layout.recompute ? RECOMPUTING_FACTORS.blocks : layout.keepsScores ? 1 : RECOMPUTING_FACTORS.scores;
  return factor * tokens * (1 + tokens / (EQUAL_ATTENTION_TOKENS * width));
}

/** Estimated activation memory of the longest sequence of a class. */
function packBytes(
  model: LanguageConfig,
  { maxTokens, attentionChunks, headChunks, keepsScores, recompute }: LengthClass,
): number {
  const { width, layers, heads, vocabularySize } = model;
  const meanKeys = (maxTokens * (KEY_CHUNKS + 1)) / (2 * KEY_CHUNKS);
  const block = blockFloats(model) + (keepsScores ? heads * meanKeys : 0);
  const working =
    (WORKING_SCORES * heads * maxTokens) / attentionChunks + (WORKING_LOGITS * vocabularySize) / headChunks;
  return 4 * maxTokens * (layers * (recompute ? width : block) + WORKING_BLOCKS * block + working + meanKeys);
}
