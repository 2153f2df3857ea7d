import { spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { findLlamaCpp } from '../../../scripts/install/llama-cpp.mjs';
import { parametersOf } from '../../../src/ml/models/model.ts';
import { forkedPython, PYTHON } from '../../pytorch/python.ts';
import {
  BASE_NAMES,
  expectedOf,
  folderOf,
  furthest,
  measureBase,
  openBase,
  saveForLlamaCpp,
  saveForTransformers,
} from './bases.ts';
import { FIXTURES } from './reference.ts';

/** Variants that GGUF cannot represent. */
const NO_GGUF = ['gpt2-by-layer', 'gpt2-erf', 'gpt2-unscaled', 'llama-yarn-set', 'qwen2-yarn', 'qwen3-biases'];

describe.each(BASE_NAMES)('the base model %s from transformers', (name) => {
  it('matches transformers in training, LoRA, saving, export and generation', async () => {
    const { whole, lora, onnx, gguf, savedAgain, next } = await measureBase(name);
    const { model } = openBase(name);
    expect(whole.logits).toBeLessThan(1e-4);
    expect(whole.trained).toBe(parametersOf(model).length);
    expect(whole.gradients).toBeLessThan(1e-4);
    expect(lora.logits).toBeLessThan(1e-4);
    expect(lora.gradients).toBeLessThan(1e-4);
    expect(onnx).toBeLessThan(1e-4);
    expect(savedAgain).toBe(true);
    expect(next[0]).toBe(next[1]);
    if (NO_GGUF.includes(name)) return expect(gguf).toMatch(/A GGUF file cannot represent/);
    if (typeof gguf === 'string') throw new Error(gguf);
    const computed = name.includes('llama3') ? ['rope_freqs.weight'] : [];
    expect(gguf.tensors).toHaveLength(parametersOf(model).length + computed.length);
    expect(gguf.tensors.filter((tensor) => !GGUF_NAME.test(tensor))).toEqual(computed);
    expect(new Set(gguf.tensors).size).toBe(gguf.tensors.length);
  });

  it('preserves every config.json key, apart from renamed ones', () => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-base-'));
    saveForTransformers(name, folder);
    const config = (place: string) =>
      JSON.parse(readFileSync(path.join(place, 'config.json'), 'utf8')) as Record<string, unknown>;
    const [ours, theirs] = [config(folder), config(folderOf(name))];
    rmSync(folder, { recursive: true });
    const different = Object.keys(theirs).filter((key) => JSON.stringify(ours[key]) !== JSON.stringify(theirs[key]));
    const renamed = ['dtype', 'rope_parameters', 'transformers_version'];
    expect(different.filter((key) => !renamed.includes(key))).toEqual([]);
  });
});

/** Matches llama.cpp's tensor names for these architectures. */
const GGUF_NAME =
  /^(token_embd|position_embd|output_norm|output|blk\.\d+\.(attn_norm|ffn_norm|attn_(q|k|v|qkv|output|q_norm|k_norm)|ffn_(gate|up|down)))\.(weight|bias)$/;

describe('transformers and PEFT', () => {
  it.skipIf(PYTHON === undefined)(
    'reproduce the logits from the bases and adapters that we saved',
    () => {
      const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-bases-'));
      for (const name of BASE_NAMES) saveForTransformers(name, path.join(folder, name));
      const script = path.join(FIXTURES, 'check_bases.py');
      const { status, stdout, stderr } = spawnSync(forkedPython(), ['-W', 'ignore', script, folder], {
        encoding: 'utf8',
      });
      rmSync(folder, { recursive: true });
      expect(status, stderr).toBe(0);
      const lines = stdout.split('\n').filter((line) => line.startsWith('{'));
      const results = lines.map((line) => JSON.parse(line) as { base: string; whole: number[]; lora: number[] });
      expect(results.map(({ base }) => base)).toEqual(BASE_NAMES);
      const apart = results.filter(({ base, whole, lora }) => {
        const expected = expectedOf(base);
        return furthest(whole, expected.whole.logits) > 1e-4 || furthest(lora, expected.lora.logits) > 1e-4;
      });
      expect(apart.map(({ base }) => base)).toEqual([]);
    },
    300_000,
  );
});

describe('llama.cpp', () => {
  const library = findLlamaCpp();
  it.skipIf(library === undefined)('loads every exported file and reproduces the logits', () => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-gguf-'));
    const names = BASE_NAMES.filter((name) => !NO_GGUF.includes(name));
    for (const name of names) saveForLlamaCpp(name, folder);
    const script = path.join(FIXTURES, 'check_gguf.mjs');
    const { status, stdout, stderr } = spawnSync(process.execPath, [script, library, folder], { encoding: 'utf8' });
    rmSync(folder, { recursive: true });
    expect(status, stderr).toBe(0);
    const lines = stdout.split('\n').filter((line) => line.startsWith('{'));
    const results = lines.map((line) => JSON.parse(line) as { base: string; tokens: number; furthest: number });
    expect(results.map(({ base }) => base).toSorted()).toEqual(names);
    // llama.cpp stores its KV cache in float16.
    expect(results.filter(({ tokens, furthest }) => tokens !== 257 || furthest > 1e-3)).toEqual([]);
  });
});
