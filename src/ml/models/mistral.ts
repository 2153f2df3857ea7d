import {
  type DecoderConfig,
  decoder,
  decoderGguf,
  decoderHuggingFaceConfig,
  IGNORED_DECODER_KEYS,
  readDecoder,
  windowed,
} from './decoder.ts';
import type { LanguageFamily } from './family.ts';

/** Mistral 7B (Jiang et al., arXiv 2310.06825) and Nemo: Llama with a sliding window. In the layout of `MistralForCausalLM`. */
export interface MistralConfig extends DecoderConfig {
  readonly architecture: 'mistral';
}

/** Defaults of `transformers` for missing keys. */
const DEFAULT_WINDOW = 4096;
const DEFAULT_KEY_VALUE_HEADS = 8;

export const mistral: LanguageFamily<MistralConfig> = {
  ...decoder,
  title: 'Mistral language model',
  modelType: 'mistral',
  huggingFaceConfig: (config) => ({
    architectures: ['MistralForCausalLM'],
    ...decoderHuggingFaceConfig(config),
    sliding_window: config.slidingWindow ?? null,
  }),
  readConfig(config) {
    const sizes = readDecoder(config, { keyValueHeads: DEFAULT_KEY_VALUE_HEADS });
    const rawWindow = config.value('sliding_window');
    const window = rawWindow === null ? undefined : config.sizeOr('sliding_window', DEFAULT_WINDOW);
    return {
      architecture: 'mistral',
      ...sizes,
      ...windowed(window, sizes.contextLength),
      notes: config.rest([...IGNORED_DECODER_KEYS, 'sliding_window']),
    };
  },
  // llama.cpp runs Mistral as Llama, without a sliding window, so the exported context is limited to the window.
  gguf: (config) => decoderGguf(config, 'llama', 'neighbours'),
};
