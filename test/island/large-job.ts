import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';

/** The sizes in the config.json of Qwen/Qwen3-8B. */
export const QWEN3_8B = {
  model_type: 'qwen3',
  hidden_size: 4_096,
  intermediate_size: 12_288,
  num_hidden_layers: 36,
  num_attention_heads: 32,
  num_key_value_heads: 8,
  head_dim: 128,
  vocab_size: 151_936,
  max_position_embeddings: 40_960,
  rope_theta: 1e6,
  rms_norm_eps: 1e-6,
  tie_word_embeddings: false,
};
/** As transformers counts them. */
export const QWEN3_8B_PARAMETERS = 8_190_735_360;

/** A prepared LoRA job on that base, without its weights. */
export const largeJob = (model: Partial<Job['model']> = {}, more: Partial<Job> = {}): Job => ({
  ...resolveRunFile('{ data: a.txt, context: 2048, islands: 1 }', 'large.yaml', '.'),
  model: { architecture: 'base', base: 'Qwen/Qwen3-8B', config: QWEN3_8B, lora: { rank: 16, alpha: 16 }, ...model },
  ...more,
});
