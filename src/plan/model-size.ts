export interface ModelSize {
  readonly parameters: number;
  /** Known if the model comes from a config.json. */
  readonly vocabularySize?: number;
  /** Shapes for the attention FLOPs, which grow with the context. Omitted if only the parameter count is known. */
  readonly attention?: { readonly layers: number; readonly width: number; readonly context: number };
  /** Parameters that compute one token, if a mixture of experts uses fewer than all. */
  readonly activeParameters?: number;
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

/** Bytes per parameter: bf16 weights and gradients, float32 master weights and Adam state (arXiv 1910.02054, §3.1). */
const STATE_BYTES = 16;
/** Share of GPU memory for weights, gradients and optimizer state. The rest holds checkpointed activations. */
const STATE_MEMORY_SHARE = 0.8;

/** Training state per GPU when sharded across an island's GPUs (FSDP2), bytes. */
export const stateBytesPerDevice = ({ parameters, adapter }: ModelSize, devices: number): number =>
  adapter?.deviceBytes ?? (STATE_BYTES * parameters) / devices;

export const fits = (model: ModelSize, devices: number, memoryBytes: number): boolean =>
  stateBytesPerDevice(model, devices) <= (model.adapter === undefined ? STATE_MEMORY_SHARE : 1) * memoryBytes;

/** The fewest GPUs that fit the model, rounded up to a power of two. */
export function fewestDevices(model: ModelSize, memoryBytes: number): number {
  // A frozen base is not sharded, so more GPUs do not help it fit.
  if (model.adapter !== undefined) return 1;
  const minDevices = stateBytesPerDevice(model, 1) / (STATE_MEMORY_SHARE * memoryBytes);
  return 2 ** Math.max(0, Math.ceil(Math.log2(minDevices)));
}

/**
 * Global batch size in tokens: 0.292 · C^0.327, where C is the run's total FLOPs (DeepSeek LLM, arXiv 2401.02954,
 * section 3.1). A larger batch needs fewer merges but wastes tokens; a smaller one underuses the GPUs.
 */
export const batchTokens = (model: ModelSize, tokens: number): number =>
  0.292 * (6 * model.parameters * tokens) ** 0.3271;
