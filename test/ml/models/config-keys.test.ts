import { readFileSync } from 'node:fs';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { configReader, objectReader } from '../../../src/ml/models/config-reader.ts';
import { readModelConfig } from '../../../src/ml/models/model.ts';
import { HelioError } from '../../../src/util/errors.ts';
import { folderOf } from './bases.ts';

type Config = Readonly<Record<string, unknown>>;
const read = (config: Config) => readModelConfig(objectReader(config, 'config.json')) as unknown as Config;

/** A different value, of the same type where possible. */
function other(value: unknown): unknown {
  if (typeof value === 'boolean') return !value;
  if (typeof value === 'number') return value === 0 ? 1 : value * 2;
  return typeof value === 'string' ? 'other' : 3;
}

/** Whether changing a key changes the model, is rejected, or only changes the preserved notes. */
function effectOf(config: Config, key: string): 'honoured' | 'refused' | 'noted' {
  try {
    const { notes: _, ...before } = read(config);
    const { notes: __, ...after } = read({ ...config, [key]: other(config[key]) });
    return JSON.stringify(before) === JSON.stringify(after) ? 'noted' : 'honoured';
  } catch (error) {
    if (error instanceof HelioError) return 'refused';
    throw error;
  }
}

/** Keys that transformers 5.24 writes and that may have any value. */
const EVERYWHERE = ['architectures', 'bos_token_id', 'dtype', 'eos_token_id', 'initializer_range', 'pad_token_id'];
const NOTED: Readonly<Record<string, readonly string[]>> = {
  gpt2: [
    ...['attn_pdrop', 'embd_pdrop', 'resid_pdrop', 'reorder_and_upcast_attn', 'summary_activation'],
    ...['summary_first_dropout', 'summary_proj_to_labels', 'summary_type', 'summary_use_proj'],
  ],
  llama: ['attention_dropout', 'pretraining_tp'],
  mistral: ['attention_dropout'],
  // A disabled window may have any size, and these models have too few layers to use one.
  qwen2: ['attention_dropout', 'max_window_layers', 'sliding_window', 'use_sliding_window'],
  qwen3: ['attention_dropout', 'max_window_layers', 'sliding_window', 'use_sliding_window'],
};

describe.each(Object.keys(NOTED))('every key of the config of a %s', (family) => {
  const config = JSON.parse(readFileSync(path.join(folderOf(family), 'config.json'), 'utf8')) as Config;
  const of = (effect: string) => Object.keys(config).filter((key) => effectOf(config, key) === effect);

  it('is applied or rejected, unless it does not affect the output', () => {
    const noted = [...EVERYWHERE, 'transformers_version', 'use_cache', ...NOTED[family]!];
    expect(of('noted').toSorted()).toEqual(noted.toSorted());
    expect(of('refused')).toContain('model_type');
    expect(of('honoured').length).toBeGreaterThan(6);
  });

  it('keeps the model off the embedded engine if it is unknown', () => {
    const unknown = () => read({ ...config, attention_sinks: true });
    expect(unknown()).toMatchObject({ architecture: 'transformers', unsupported: 'attention_sinks true' });
    expect(read({ ...config, attention_sinks: null, _name_or_path: '/elsewhere' }).architecture).toBe(family);
  });
});

describe('rotary positions', () => {
  const config = JSON.parse(readFileSync(path.join(folderOf('llama'), 'config.json'), 'utf8')) as Config;
  const stretched = (rope: object) => () => read({ ...config, rope_parameters: { rope_theta: 100, ...rope } });

  it.each([
    { rope_type: 'longrope', factor: 4 },
    { rope_type: 'default', partial_rotary_factor: 0.5 },
    { full_attention: { rope_type: 'default' } },
  ])('are left to transformers with %j', (rope) => {
    expect(stretched(rope)()).toMatchObject({ architecture: 'transformers', textConfig: { rope_parameters: rope } });
  });

  it.each([
    ['no factor', { rope_type: 'linear' }, /factor is missing, but must be a number/],
    ['a factor of zero', { rope_type: 'linear', factor: 0 }, /factor is 0, but must be a number above 0/],
    [
      'bounds in the wrong order',
      { rope_type: 'llama3', factor: 2, low_freq_factor: 4, high_freq_factor: 1 },
      /high_freq_factor is 1, but must be a number above low_freq_factor 4/,
    ],
  ])('are rejected with %s', (_, rope, message) => {
    expect(stretched(rope)).toThrow(message);
  });

  it('read the original context length from inside or outside the scaling object', () => {
    const rope = { rope_type: 'llama3', factor: 2, low_freq_factor: 1, high_freq_factor: 4 };
    expect(stretched(rope)().ropeScaling).toMatchObject({ originalContext: 16 });
    expect(stretched({ ...rope, original_max_position_embeddings: 8 })().ropeScaling).toMatchObject({
      originalContext: 8,
    });
    const beside = { ...config, rope_parameters: null, rope_theta: 100, rope_scaling: rope };
    expect(read({ ...beside, original_max_position_embeddings: 4 }).ropeScaling).toMatchObject({ originalContext: 4 });
  });
});

it('explains a configuration that is nested too deeply, or has too large a size', () => {
  const nested = `{"notes": ${'['.repeat(20_000)}${']'.repeat(20_000)}}`;
  expect(() => configReader(nested, 'config.json')).toThrow('nested more than 100 levels deep');
  expect(() => configReader('{"size": 1e12}', 'config.json').size('size')).toThrow('from 1 to 2147483648');
});
