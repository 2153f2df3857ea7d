import { operators } from './operators/index.ts';
import type { Provider } from './session.ts';

/**
 * Operators that an execution provider has no kernel for. ONNX Runtime falls back to the CPU, which is correct but
 * slow, and the island reports this when it joins. A test checks the WebGPU list against onnxruntime-web's
 * docs/webgpu-operators.md. The other providers support every operator in use. Quantized bases (`int8.ts`) and batched
 * generation run only on a CPU, so their operators are not listed.
 */
const LACKING: Readonly<Partial<Record<Provider, readonly string[]>>> = {
  // The graph optimizer removes Identity before execution.
  webgpu: ['Identity'],
};

/** ONNX names of the operators that we name differently. */
export const ONNX_NAMES: Readonly<Record<string, string>> = {
  SetRows: 'ScatterND',
  AddRows: 'ScatterND',
  AddElements: 'ScatterND',
  Head: 'Gemm',
  RmsNorm: 'SimplifiedLayerNormalization',
  Rotary: 'RotaryEmbedding',
};

export const cpuFallbackOperators = (provider: Provider): readonly string[] =>
  (LACKING[provider] ?? []).filter((op) => Object.hasOwn(operators, op));
