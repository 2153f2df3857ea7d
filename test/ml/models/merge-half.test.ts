import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it, onTestFinished } from 'vitest';
import { mergeAdapters } from '../../../src/ml/models/adapter.ts';
import { configReader } from '../../../src/ml/models/config-reader.ts';
import { keepsHalf, savedTensors, savingWeights } from '../../../src/ml/models/hugging-face.ts';
import { withRoundedUpdate } from '../../../src/ml/models/merge-half.ts';
import { type LanguageConfig, parametersOf, readModelConfig } from '../../../src/ml/models/model.ts';
import { indexIn, openShards, totalBytes, writeShards, writingShards } from '../../../src/ml/models/shards.ts';
import { elementsOf } from '../../../src/ml/tensor/parameters.ts';
import { inMemory, LazyArrays, type TensorSource } from '../../../src/ml/tensor/tensor-source.ts';
import { writeInBackground } from '../../../src/util/files.ts';
import { QWEN3_8B, QWEN3_8B_PARAMETERS } from '../../island/large-job.ts';

/** Significant bits of each type (IEEE 754, and the upper half of its float32). */
const PRECISION = { BF16: 8, F16: 11 };

/** The nearest number with this many significant bits, ties to even, by arithmetic instead of bit operations. */
function nearest(value: number, bits: number): number {
  const unit = value === 0 ? 1 : 2 ** (Math.floor(Math.log2(Math.abs(value))) - bits + 1);
  const [low, rest] = [Math.floor(value / unit), value / unit - Math.floor(value / unit)];
  return unit * (rest > 0.5 || (rest === 0.5 && low % 2 !== 0) ? low + 1 : low);
}

/** Multiples of 1/64, whose products and sums are exact in float32. */
const values = (count: number, seed: number): Float32Array =>
  Float32Array.from({ length: count }, (_, i) => Math.round(100 * Math.sin(seed + i * i)) / 64);

const encode = (numbers: Float32Array, type: string): Uint8Array =>
  new Uint8Array(
    (type === 'F16' ? new Float16Array(numbers) : Uint16Array.from(new Uint32Array(numbers.buffer), (x) => x >>> 16))
      .buffer,
  );

function scratch(): string {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-half-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  return folder;
}

it.each([
  ['BF16', true, 96],
  ['BF16', true, 40],
  ['BF16', false, 96],
  ['F16', true, 96],
  ['F16', true, 40],
] as const)(
  'a %s matrix (out first: %s, %i columns) gets the nearest value to the exact sum',
  (type, outFirst, columns) => {
    const [rows, rank, scale] = [7, 5, 2];
    const [outputs, inputs] = outFirst ? [rows, columns] : [columns, rows];
    const [w, a, b] = [values(rows * columns, 1), values(rank * inputs, 2), values(outputs * rank, 3)];
    const expected = w.map((weight, at) => {
      const [row, column] = [Math.floor(at / columns), at % columns];
      const [output, input] = outFirst ? [row, column] : [column, row];
      let sum = weight;
      for (let r = 0; r < rank; r++) sum += scale * b[output * rank + r]! * a[r * inputs + input]!;
      return nearest(sum, PRECISION[type]) + 0;
    });
    const bytes = encode(w, type);
    const half = { type, byteLength: bytes.length, read: bytes.subarray.bind(bytes) };
    const update = { a: inMemory([rank, inputs], a), b: inMemory([outputs, rank], b), scale };
    const merged = withRoundedUpdate({ ...inMemory([rows, columns], w), half }, outFirst, update);
    expect(merged.read(0, w.length)).toEqual(expected);
    expect(merged.half!.read(301, 555)).toEqual(encode(expected, type).subarray(301, 555));
  },
);

describe('Qwen3-8B with a merged adapter', () => {
  const base = readModelConfig(configReader(JSON.stringify(QWEN3_8B), 'config.json')) as LanguageConfig;
  const model = { ...base, lora: { rank: 16, alpha: 16, targets: ['q_proj', 'down_proj'] } };
  const unread = (): never => {
    throw new Error('no value is needed');
  };
  const sources = parametersOf(model).map((spec): [string, TensorSource] => {
    const half = { type: 'BF16', byteLength: 2 * elementsOf(spec), read: unread };
    return [spec.name, { shape: spec.shape, read: unread, ...(spec.frozen && { half }) }];
  });
  const saved = { model: base, parameters: mergeAdapters(model, new LazyArrays(new Map(sources)), keepsHalf(model)) };

  it('is saved in two bytes per parameter, and its config says so', () => {
    expect(totalBytes(savedTensors(saved))).toBe(2 * QWEN3_8B_PARAMETERS);
    const folder = scratch();
    expect(() => [...savingWeights(folder, saved, undefined)]).toThrow();
    expect(JSON.parse(readFileSync(path.join(folder, 'config.json'), 'utf8')).torch_dtype).toBe('bfloat16');
  });

  it('is the exception: a model of one shard is merged in float32', () => {
    expect(keepsHalf({ ...model, layers: 1, vocabularySize: 1_000 })).toBe(false);
  });
});

it('a missing shard is named', () => {
  const folder = scratch();
  writeShards(folder, new Map(['a', 'b'].map((name) => [name, inMemory([4], values(4, 1))])), 16);
  rmSync(path.join(folder, 'model-00002-of-00002.safetensors'));
  expect(() => openShards(indexIn(folder))).toThrow(/00002-of-00002.safetensors is missing, but .*index.json lists it/);
});

it('a save in the background lets other work run, and removes what a killed save left', async () => {
  const folder = scratch();
  writeFileSync(path.join(folder, 'model-00001-of-00004.safetensors.77.tmp'), '');
  const tensors = new Map(['a', 'b'].map((name) => [name, inMemory([4], values(4, 1))]));
  const saving = writeInBackground(writingShards(folder, tensors, { bytes: 16 }));
  expect(readdirSync(folder)).not.toContain('model.safetensors.index.json');
  await saving;
  expect(readdirSync(folder).toSorted()).toEqual([
    'model-00001-of-00002.safetensors',
    'model-00002-of-00002.safetensors',
    'model.safetensors.index.json',
  ]);
});
