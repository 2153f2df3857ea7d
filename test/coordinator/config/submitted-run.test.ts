import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { submittedJob } from '../../../src/coordinator/config/submitted-run.ts';

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-submitted-'));
const roots = ['texts', 'models', 'closed'].map((name) => path.join(home, name));
const [texts, models, closed] = roots as [string, string, string];

function makeModel(folder: string): void {
  mkdirSync(folder, { recursive: true });
  const sizes = { hidden_size: 256, intermediate_size: 512, num_hidden_layers: 1, num_attention_heads: 4 };
  const config = { model_type: 'llama', ...sizes, vocab_size: 32, max_position_embeddings: 64, rms_norm_eps: 1e-5 };
  writeFileSync(path.join(folder, 'config.json'), JSON.stringify(config));
}
beforeAll(() => {
  vi.stubEnv('HELIOTROPE_HOME', path.join(home, 'state'));
  for (const folder of [
    path.join(models, 'own/base'),
    path.join(closed, 'own/secret'),
    path.join(home, 'state/models/sun/small'),
  ])
    makeModel(folder);
  mkdirSync(texts);
  writeFileSync(path.join(texts, 'a.txt'), 'a text');
});
afterAll(() => {
  vi.unstubAllEnvs();
  rmSync(home, { recursive: true, force: true });
});

const jobOf = (base: string) =>
  submittedJob({ file: `data: a.txt\nmodel: { base: ${base} }`, name: 'x' }, [texts, models]);

describe('the base model of a submitted run', () => {
  it.each([
    ['a Hub model name', 'sun/small', 'hf://sun/small'],
    ['a folder in another data root than the text', 'own/base', path.join(models, 'own/base')],
  ])('can be %s, and sets the default learning rate and context', async (_, base, found) => {
    const { model, inner, context } = await jobOf(base);
    expect([model.base, inner.rate, context]).toEqual([found, 0.0005, 64]);
  });

  it('cannot be outside the data roots', async () => {
    await expect(jobOf(path.join(closed, 'own/secret'))).rejects.toThrow(/asks for .*secret.* nothing inside/);
    await expect(jobOf('../closed/own/secret')).rejects.toThrow(/nothing inside/);
  });
});
