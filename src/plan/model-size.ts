/** What of a model decides how long it trains and where it fits. */
export interface ModelSize {
  readonly parameters: number;
  /** Known where the model comes from a config.json. */
  readonly vocabularySize?: number;
  /** For attention's part of the work, which grows with the context; left out where only the size is known. */
  readonly attention?: { readonly layers: number; readonly width: number; readonly context: number };
}

/** Forward and backward: 6 N, and 12 · layers · width · context for attention (PaLM, arXiv 2204.02311, appendix B). */
export const flopPerToken = ({ parameters, attention }: ModelSize): number =>
  6 * parameters + (attention === undefined ? 0 : 12 * attention.layers * attention.width * attention.context);

/** Weights and gradients in bf16; weights and two moments in float32 (ZeRO, arXiv 1910.02054, section 3.1). */
const STATE_BYTES = 16;
/** Of a device's memory; the rest is for activations, which are computed again in the backward pass. */
const FOR_STATE = 0.8;

/** Of each device, where an island's devices share the state among them (FSDP2). */
export const stateBytesPerDevice = ({ parameters }: ModelSize, devices: number): number =>
  (STATE_BYTES * parameters) / devices;

export const fits = (model: ModelSize, devices: number, memoryBytes: number): boolean =>
  stateBytesPerDevice(model, devices) <= FOR_STATE * memoryBytes;

/** The fewest devices on which an island can train the model: a power of two, as they are sold and as layers divide. */
export function fewestDevices(model: ModelSize, memoryBytes: number): number {
  const least = stateBytesPerDevice(model, 1) / (FOR_STATE * memoryBytes);
  return 2 ** Math.max(0, Math.ceil(Math.log2(least)));
}

/**
 * Tokens that all islands take in one step together: 0.292 · C^0.327, with C the run's FLOP (DeepSeek LLM, arXiv 2401.02954,
 * section 3.1). A larger batch needs fewer merges and wastes tokens, a smaller one leaves devices idle.
 */
export const batchTokens = (model: ModelSize, tokens: number): number =>
  0.292 * (6 * model.parameters * tokens) ** 0.3271;
