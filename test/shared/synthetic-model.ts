import { trainBpe } from '../../src/data/bpe-training.ts';
import type { Payload } from '../../src/exchange/protocol/frame.ts';
import { configReader } from '../../src/ml/models/config-reader.ts';
import { parametersOf, readModelConfig } from '../../src/ml/models/model.ts';
import { SHARD_BYTES } from '../../src/ml/models/shards.ts';
import { float32ToBfloat16 } from '../../src/ml/tensor/half.ts';
import { elementsOf, initializeParameter } from '../../src/ml/tensor/parameters.ts';
import { layOutSafetensors } from '../../src/ml/tensor/safetensors-layout.ts';
import type { TensorSource } from '../../src/ml/tensor/tensor-source.ts';

/** A Hub repository with random bfloat16 weights. Its files are computed when they are read, so they take no disk. */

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
  torch_dtype: 'bfloat16',
};

export const QWEN3_46M: typeof QWEN3_8B = {
  ...QWEN3_8B,
  hidden_size: 512,
  intermediate_size: 1_536,
  num_hidden_layers: 4,
  num_attention_heads: 4,
  num_key_value_heads: 1,
  vocab_size: 32_768,
};

export const QWEN3_1B: typeof QWEN3_8B = {
  ...QWEN3_8B,
  hidden_size: 1_536,
  intermediate_size: 6_144,
  num_hidden_layers: 28,
  num_attention_heads: 12,
  num_key_value_heads: 4,
  vocab_size: 16_384,
};

/** Matrices repeat one sequence of normal values. Its length is prime, so that no two rows of a matrix are equal. */
const PERIOD = 1_000_003;
/** A byte-level tokenizer. The other rows of the embedding are padding. */
const TOKENS = 257;

export function syntheticRepository(config: typeof QWEN3_8B): ReadonlyMap<string, Payload> {
  const specs = parametersOf(readModelConfig(configReader(JSON.stringify(config), 'config.json')));
  const noise = initializeParameter({ name: '', shape: [PERIOD], initial: { normal: 0.02 }, role: 'matrix' }, 0, 1);
  const [normal, ones] = [noise, new Float32Array(config.hidden_size).fill(1)].map((values) =>
    Buffer.from(float32ToBfloat16(values).buffer),
  ) as [Buffer, Buffer];
  const totalBytes = specs.reduce((sum, spec) => sum + 2 * elementsOf(spec), 0);
  const count = Math.max(2, Math.ceil(totalBytes / SHARD_BYTES));
  // Published shards hold their tensors by name, which is not the order of the layers.
  const byName = specs.toSorted((a, b) => (a.name < b.name ? -1 : 1));
  let offset = 0;
  const placed = byName.map(({ name, shape }, index) => {
    const file = `model-0000${1 + Math.floor((count * offset) / totalBytes)}-of-0000${count}.safetensors`;
    offset += 2 * elementsOf({ shape });
    return { name, file, tensor: repeated(shape.length === 1 ? ones : normal, 2 * 7_919 * index, shape) };
  });
  const json = (value: unknown): Payload => Buffer.from(JSON.stringify(value));
  return new Map([
    ['config.json', json(config)],
    ['tokenizer.json', json(trainBpe(['to be'], TOKENS))],
    ['model.safetensors.index.json', json({ weight_map: Object.fromEntries(placed.map((t) => [t.name, t.file])) })],
    ...[...Map.groupBy(placed, ({ file }) => file)].map(
      ([file, tensors]) => [file, layOutSafetensors(new Map(tensors.map((t) => [t.name, t.tensor])))] as const,
    ),
  ]);
}

/** A tensor whose bytes cycle through `pattern`, from the byte `shift` on. It can only be copied. */
function repeated(pattern: Buffer, shift: number, shape: readonly number[]): TensorSource {
  const read = (begin: number, end: number): Uint8Array => {
    const bytes = Buffer.allocUnsafe(end - begin);
    for (let at = 0; at < bytes.length;) at += pattern.copy(bytes, at, (shift + begin + at) % pattern.length);
    return bytes;
  };
  return {
    shape,
    stored: { type: 'BF16', byteLength: 2 * elementsOf({ shape }), read },
    read() {
      throw new Error('a synthetic tensor has no float32 values');
    },
  };
}
