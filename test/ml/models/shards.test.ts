import { mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { loadWeights, openWeights, saveWeights } from '../../../src/ml/models/hugging-face.ts';
import { removeShards } from '../../../src/ml/models/shards.ts';
import { openSafetensors } from '../../../src/ml/tensor/safetensors-file.ts';
import { FIXTURES } from './reference.ts';

const temporary = (): string => mkdtempSync(path.join(tmpdir(), 'heliotrope-shards-'));
const original = path.join(FIXTURES, 'transformers-llama');
const saved = loadWeights(original);
const weights = (folder: string) => readdirSync(folder).filter((name) => name.startsWith('model'));
const INDEX = 'model.safetensors.index.json';

describe('sharded weights', () => {
  it('are saved in the layout of transformers, and load unchanged', () => {
    const folder = temporary();
    saveWeights(folder, saved, undefined, 2_000);
    const index = JSON.parse(readFileSync(path.join(folder, INDEX), 'utf8'));
    const files = weights(folder).filter((name) => name !== INDEX);
    expect(files.length).toBeGreaterThan(2);
    const count = String(files.length).padStart(5, '0');
    expect(files).toEqual(files.map((_, i) => `model-${String(i + 1).padStart(5, '0')}-of-${count}.safetensors`));
    expect(Object.keys(index.weight_map)).toEqual([...saved.parameters.keys()]);
    const bytes = [...saved.parameters.values()].reduce((sum, data) => sum + data.byteLength, 0);
    expect(index.metadata).toEqual({ total_size: bytes });
    for (const file of files) {
      const opened = openSafetensors(path.join(folder, file));
      const sizes = [...opened.shapes.values()].map((shape) => 4 * shape.reduce((a, b) => a * b, 1));
      opened.close();
      expect(sizes.length === 1 || sizes.reduce((a, b) => a + b, 0) <= 2_000).toBe(true);
    }
    expect(loadWeights(folder)).toEqual(saved);
  });

  it('give the same single file whether saved from memory or from shards', () => {
    const [whole, sharded, copied] = [temporary(), temporary(), temporary()];
    saveWeights(whole, saved);
    saveWeights(sharded, saved, undefined, 1_000);
    const opened = openWeights(sharded);
    saveWeights(copied, opened);
    opened.close();
    expect(weights(copied)).toEqual(['model.safetensors']);
    expect(readFileSync(path.join(copied, 'model.safetensors'))).toEqual(
      readFileSync(path.join(whole, 'model.safetensors')),
    );
  });

  it('leave no stale files from an earlier save', () => {
    const folder = temporary();
    const changed = {
      ...saved,
      parameters: new Map([...saved.parameters].map(([n, data]) => [n, data.map((x) => -x)])),
    };
    saveWeights(folder, saved, undefined, 1_000);
    saveWeights(folder, changed, undefined, 3_000);
    expect(loadWeights(folder)).toEqual(changed);
    saveWeights(folder, saved);
    expect(weights(folder)).toEqual(['model.safetensors']);
    expect(loadWeights(folder)).toEqual(saved);
    saveWeights(folder, changed, undefined, 3_000);
    expect(weights(folder)).not.toContain('model.safetensors');
    expect(loadWeights(folder)).toEqual(changed);
  });

  it('are removed with their index', () => {
    const folder = temporary();
    saveWeights(folder, saved, undefined, 1_000);
    removeShards(folder);
    expect(readdirSync(folder)).toEqual(['config.json']);
  });

  it('can be saved over the files that they are read from', () => {
    const folder = temporary();
    saveWeights(folder, saved, undefined, 1_000);
    const opened = openWeights(folder);
    saveWeights(folder, opened, undefined, 5_000);
    opened.close();
    expect(loadWeights(folder)).toEqual(saved);
  });

  it.each([
    ['a file outside the folder', { weight_map: { a: '../model.safetensors' } }, /it names \.\.\/model\.safetensors/],
    ['a number', { weight_map: { a: 7 } }, /it names 7/],
    ['a missing file', { weight_map: { a: 'gone.safetensors' } }, /gone\.safetensors.*ENOENT/],
    ['nothing', {}, /has no weight_map/],
  ])('are rejected if their index names %s', (_, index, message) => {
    const folder = temporary();
    saveWeights(folder, saved, undefined, 1_000);
    writeFileSync(path.join(folder, INDEX), JSON.stringify(index));
    expect(() => loadWeights(folder)).toThrow(message);
  });
});
