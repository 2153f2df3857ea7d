import {
  type DecoderConfig,
  decoder,
  decoderGguf,
  decoderHuggingFaceConfig,
  IGNORED_DECODER_KEYS,
  noGguf,
  readDecoder,
  windowed,
} from './decoder.ts';
import type { LanguageFamily } from './family.ts';
import { QWEN_WINDOW, readQwenWindow } from './qwen2.ts';

/** Qwen3 (arXiv 2505.09388): an explicit head dimension and QK normalization, in the layout of `Qwen3ForCausalLM`. */
export interface Qwen3Config extends DecoderConfig {
  readonly architecture: 'qwen3';
}

/** Defaults of `transformers` for missing keys. */
const DEFAULTS = { headWidth: 128, keyValueHeads: 32 };

export const qwen3: LanguageFamily<Qwen3Config> = {
  ...decoder,
  title: 'Qwen3 language model',
  modelType: 'qwen3',
  huggingFaceConfig: (config) => ({
    architectures: ['Qwen3ForCausalLM'],
    ...decoderHuggingFaceConfig(config),
    attention_bias: config.attentionBias !== undefined,
  }),
  readConfig(config) {
    const sizes = readDecoder(config, DEFAULTS);
    const bias = config.flag('attention_bias', false) ? ({ attentionBias: 'all' } as const) : {};
    return {
      architecture: 'qwen3',
      ...sizes,
      queryKeyNorm: true,
      ...bias,
      ...windowed(readQwenWindow(config, sizes.layers), sizes.contextLength),
      notes: config.rest([...IGNORED_DECODER_KEYS, ...QWEN_WINDOW]),
    };
  },
  gguf(config) {
    if (config.attentionBias !== undefined) throw noGguf('a Qwen3 model with attention biases');
    return decoderGguf(config, 'qwen3', 'apart');
  },
};
