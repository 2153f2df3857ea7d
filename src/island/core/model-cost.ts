/** Estimates of what a language model costs an island, for the planner and the market. An island decides for itself. */
import { type LanguageConfig, type ModelConfig, needsPyTorch, parametersOf } from '../../ml/models/model.ts';
import { blockOf } from '../../ml/models/tensor-shapes.ts';
import { countParameters, elementsOf, type ParameterSpec, trainable } from '../../ml/tensor/parameters.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { NF4_BYTES } from './memory-need.ts';

export type BaseFormat = NonNullable<Job['model']['quantization']>;

/** A float32 weight, its gradient and AdamW's two moments. */
const TRAINED_BYTES = 16;
/** Assumed: the driver's context, the display and fragmentation. As in the PyTorch engine's `preflight.py`. */
const GPU_RESERVE_BYTES = 2 ** 30;
/** Assumed: the runtime, one dequantized block and one chunk of logits. */
const CPU_RESERVE_BYTES = 0.6e9;
/** Assumed: the checkpoints that any PC's RAM can hold for its GPU. */
const MAX_OFFLOADED_BYTES = 2e9;
/** One chunk of logits beside a dequantized block of the head. */
const LOSS_WORK_BYTES = 10 * 2 ** 26;
/** One dequantized block, or one chunk of attention scores with its copies. */
const [BLOCK_WORK_BYTES, SCORES_WORK_BYTES] = [2 * 2 ** 26, 16 * 2 ** 26];

function bytesPerWeight({ frozen, role }: ParameterSpec, format: BaseFormat): number {
  if (frozen !== true) return TRAINED_BYTES;
  if (role === 'vector') return 4;
  if (format === 'none') return 2;
  return format === 'int8' || role === 'embedding' ? 1 : NF4_BYTES;
}

/** The experts that each token is routed to; undefined for a dense model. */
function routedExperts(model: ModelConfig): number | undefined {
  if (!needsPyTorch(model)) return undefined;
  const routed = model.textConfig.num_experts_per_tok ?? model.textConfig.top_k_experts;
  return typeof routed === 'number' ? routed : undefined;
}

/** Bytes per token that the largest block needs in the backward pass, in half precision. */
function blockBytes(model: LanguageConfig, specs: readonly ParameterSpec[]): number {
  const blocks = Map.groupBy(specs, ({ name }) => blockOf(name));
  blocks.delete(-1);
  const sizes = [...blocks.values()].map((block) => {
    const widths = block
      .filter(({ name, shape }) => shape.length > 1 && !name.includes('.lora_'))
      .map(({ shape }) => (shape.at(-1)! + shape.at(-2)!) * (shape.length === 3 ? (routedExperts(model) ?? 1) : 1));
    // Linear attention and state-space layers keep twice as much.
    const bytes = block.some(({ name }) => name.endsWith('A_log')) ? 9 : 4.5;
    return bytes * widths.reduce((sum, width) => sum + width, 0);
  });
  return Math.max(0, ...sizes);
}

/** The memory of attention beyond a fused causal kernel: masks per pair of tokens, and a chunk of scores. */
function attentionBytes(model: LanguageConfig): { readonly perPair: number; readonly work: number } {
  const { sliding_window: window, attn_logit_softcapping: cap } = needsPyTorch(model) ? model.textConfig : {};
  const hasSinks = needsPyTorch(model) && Object.keys(model.tensors ?? {}).some((name) => name.endsWith('.sinks'));
  if (hasSinks || typeof cap === 'number') return { perPair: 8, work: SCORES_WORK_BYTES };
  return { perPair: typeof window === 'number' && window <= model.contextLength ? 6 : 0, work: BLOCK_WORK_BYTES };
}

/**
 * GPU memory of the PyTorch engine's smallest plan that streams no layer: half precision, with every block
 * checkpointed. The terms are those of its `footprint.py`, and `npm run bench gpu-trace` checks them.
 * @param onCpu gives the RAM of an island without a GPU instead
 * @param rows sequences in one pass: 1, or 2 for a preference pair
 */
export function trainingBytes(model: LanguageConfig, format: BaseFormat, rows = 1, onCpu = false): number {
  const specs = parametersOf(model);
  const weights = specs.reduce((sum, spec) => sum + elementsOf(spec) * bytesPerWeight(spec, format), 0);
  // Autocast keeps a 16-bit copy of each trained weight.
  const casts = 2 * countParameters(trainable(specs));
  const [tokens, attention] = [rows * model.contextLength, attentionBytes(model)];
  // In float32: each block's input, and four tensors outside the blocks.
  const inputs = 4 * tokens * model.width * model.layers;
  const outside = tokens * (16 * model.width + attention.perPair * model.contextLength);
  const block = tokens * blockBytes(model, specs);
  if (onCpu) return weights + inputs + outside + block + CPU_RESERVE_BYTES;
  const kept = outside + (inputs <= MAX_OFFLOADED_BYTES ? 0 : inputs);
  return weights + casts + kept + Math.max(block + attention.work, LOSS_WORK_BYTES) + GPU_RESERVE_BYTES;
}

/** The parameters among `specs` that compute one token. A mixture of experts routes it to a few of its experts. */
export function activeParameters(model: ModelConfig, specs = parametersOf(model)): number {
  const routed = routedExperts(model);
  if (routed === undefined) return countParameters(specs);
  const shareOf = ({ name, shape }: ParameterSpec): number =>
    name.includes('.experts.') ? Math.min(1, routed / shape[0]!) : 1;
  return specs.reduce((sum, spec) => sum + elementsOf(spec) * shareOf(spec), 0);
}
