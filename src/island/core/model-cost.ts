/** Estimates of what a language model costs an island, for the planner and the market. An island decides for itself. */
import { type LanguageConfig, type ModelConfig, needsPyTorch, parametersOf } from '../../ml/models/model.ts';
import { countParameters, elementsOf, type ParameterSpec } from '../../ml/tensor/parameters.ts';
import type { Job } from '../../protocol/run-file/run-file.ts';
import { NF4_BYTES } from './memory-need.ts';

export type BaseFormat = NonNullable<Job['model']['quantization']>;

/** A float32 weight, its gradient and AdamW's two moments. */
const TRAINED_BYTES = 16;
/** Activations of one block per token, in widths: norms, attention, and a gated MLP of three to four widths. */
const BLOCK_WIDTHS = 28;
/** Assumed: the driver's context, one dequantized matrix and one chunk of logits. */
const RESERVE_BYTES = 0.6e9;

function bytesPerWeight({ frozen, role }: ParameterSpec, format: BaseFormat): number {
  if (frozen !== true) return TRAINED_BYTES;
  if (format === 'none' || role === 'vector') return 2;
  return format === 'int8' || role === 'embedding' ? 1 : NF4_BYTES;
}

/**
 * GPU memory of the PyTorch engine's smallest plan: half precision, with every block checkpointed in float32.
 * @param rows sequences in one pass: 1, or 2 for a preference pair
 */
export function trainingBytes(model: LanguageConfig, format: BaseFormat, rows = 1): number {
  const weights = parametersOf(model).reduce((sum, spec) => sum + elementsOf(spec) * bytesPerWeight(spec, format), 0);
  const activations = rows * model.contextLength * model.width * (4 * model.layers + 2 * BLOCK_WIDTHS);
  return weights + activations + RESERVE_BYTES;
}

/** The parameters among `specs` that compute one token. A mixture of experts routes it to a few of its experts. */
export function activeParameters(model: ModelConfig, specs = parametersOf(model)): number {
  const routed = needsPyTorch(model)
    ? (model.textConfig.num_experts_per_tok ?? model.textConfig.top_k_experts)
    : undefined;
  if (typeof routed !== 'number') return countParameters(specs);
  const shareOf = ({ name, shape }: ParameterSpec): number =>
    name.includes('.experts.') ? Math.min(1, routed / shape[0]!) : 1;
  return specs.reduce((sum, spec) => sum + elementsOf(spec) * shareOf(spec), 0);
}
