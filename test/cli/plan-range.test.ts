import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { lossRangeOf } from '../../src/api/plan/index.ts';
import type { PlanOptions } from '../../src/api/plan.ts';
import { plan } from '../../src/cli/commands/plan.ts';

async function printed(model: string, options: Partial<PlanOptions> = {}, json = false): Promise<string> {
  const out = vi.spyOn(process.stdout, 'write').mockReturnValue(true);
  try {
    const all = { islands: '8', hostBandwidth: 10_000, hostMergeSpeed: 1, objective: 'time', ...options } as const;
    await plan(model, all, { json, runs: 'runs', environment: {} });
    return out.mock.calls.map(([text]) => String(text)).join('');
  } finally {
    out.mockRestore();
  }
}

it("predicts no loss for the quickstart's model, where the law gives more than uniform guessing", async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-plan-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  const sizes = { vocab_size: 1024, hidden_size: 128, intermediate_size: 352, max_position_embeddings: 128 };
  const config = { model_type: 'llama', num_hidden_layers: 5, num_attention_heads: 4, ...sizes };
  writeFileSync(path.join(folder, 'config.json'), JSON.stringify(config));
  const text = await printed(folder);
  expect(text).toMatch(/loss +not predicted/);
  expect(text).toContain('70 M to 16 B parameters on 5 B to 500 B tokens');
  const json = await printed(folder, {}, true);
  expect(JSON.parse(json)).toMatchObject({ plan: { loss: null }, lossEstimate: { range: 'unusable' } });
  expect(json).not.toMatch(/"loss": \d/);
  await expect(printed(folder, { loss: 3 })).rejects.toThrow(/cannot predict the loss of so small a model/);
});

it('says when it extrapolates, and only then', async () => {
  expect(await printed('107B')).toMatch(/loss +about \d\.\d\d.*\n +Extrapolated: /);
  expect(await printed('1B')).not.toMatch(/extrapolated/i);
});

/** The range is that of Hoffmann et al. (arXiv 2203.15556): 70 M to 16 B parameters, 5 B to 500 B tokens. */
it.each([
  [{ parameters: 70e6 }, 5e9, 'fitted'],
  [{ parameters: 135e6 }, 2.7e9, 'extrapolated'],
  [{ parameters: 1e9 }, 1e12, 'extrapolated'],
  [{ parameters: 7e9 }, 1e6, 'unusable'],
  // The law gives 3.3 nats; guessing among 20 symbols gives 3.0.
  [{ parameters: 70e6, vocabularySize: 20 }, 5e9, 'unusable'],
])('%j on %d tokens is %s', (model, tokens, range) => expect(lossRangeOf(model, tokens)).toBe(range));
