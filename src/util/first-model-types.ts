/**
 * The `transformers` model types that every island with the capability `transformers` builds, and their display names.
 * Never add to this list: other types need the capability `any-model-type`.
 */
export const FIRST_MODEL_TYPES: ReadonlyMap<string, string> = new Map([
  ['gemma', 'Gemma'],
  ['gemma2', 'Gemma 2'],
  ['gemma3_text', 'Gemma 3'],
  ['gemma4_text', 'Gemma 4'],
  ['gemma4_unified_text', 'Gemma 4'],
  ['gpt_neox', 'GPT-NeoX'],
  ['gpt_oss', 'gpt-oss'],
  ['granite', 'Granite'],
  ['lfm2', 'LFM2'],
  ['llama', 'Llama'],
  ['ministral3', 'Ministral 3'],
  ['mistral', 'Mistral'],
  ['olmo2', 'OLMo 2'],
  ['olmo3', 'Olmo 3'],
  ['phi3', 'Phi'],
  ['qwen2', 'Qwen2'],
  ['qwen3', 'Qwen3'],
  ['qwen3_5_moe_text', 'Qwen3.5 MoE'],
  ['qwen3_5_text', 'Qwen3.5'],
  ['qwen3_moe', 'Qwen3 MoE'],
  ['smollm3', 'SmolLM3'],
]);
