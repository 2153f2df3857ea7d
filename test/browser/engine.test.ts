import { readFileSync } from 'node:fs';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { trainBpe } from '../../src/data/bpe-training.ts';
import { tokenize } from '../../src/data/text/tokenized-text.ts';
import { loadTokenizer } from '../../src/data/tokenizer.ts';
import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { firstVariants, IS_SOAK } from '../soak.ts';
import { type BrowserPage, openPage } from './browser.ts';
import { type Outcome, train, type Work } from './training.ts';

const novel = readFileSync(path.resolve(import.meta.dirname, '../../data/austen/persuasion.txt'), 'utf8').slice(
  0,
  40_000,
);
const tokenizer = loadTokenizer(JSON.stringify(trainBpe([novel], 300)), 'test');
const { tokens } = tokenize(tokenizer, [{ source: 'persuasion', text: novel }]);
const sizes = { vocabularySize: 300, contextLength: 32, width: 32, layers: 2, heads: 2 };
const gpt2: Work = {
  model: { architecture: 'gpt2', ...sizes },
  optimizer: 'adamw',
  tokens: tokens.read(0, tokens.length),
  batchSize: 4,
  steps: 100,
};
const llama: Work = {
  ...gpt2,
  model: {
    architecture: 'llama',
    ...sizes,
    keyValueHeads: 1,
    hiddenWidth: 96,
    tied: true,
    ropeTheta: 10_000,
    normEpsilon: 1e-5,
  },
  optimizer: 'muon',
};

/** The maximum absolute difference between two loss curves. */
const maxDifference = (a: Outcome, b: Outcome): number =>
  Math.max(...a.losses.map((loss, i) => Math.abs(loss - b.losses[i]!)), Math.abs(a.evaluated - b.evaluated));

describe.skipIf(findChromium() === undefined)('the engine in a browser', () => {
  let page: BrowserPage;
  beforeAll(async () => {
    page = await openPage();
  });
  afterAll(() => page?.close());

  it.each([
    ['Llama with Muon', firstVariants(1, [2, 1]), llama],
    ...(IS_SOAK ? [['GPT-2 with AdamW', [1, 2], gpt2] as const] : []),
  ])(
    'trains %s in WebAssembly with the same losses as in Node, with the thread counts %j',
    async (_, threadCounts, work) => {
      const here = await train(nodeRuntime(), work, 1);
      expect(here.losses.at(-1)!).toBeLessThan(here.losses[0]! - 1.2);
      for (const threads of threadCounts) {
        const there = await page.work<Outcome>({ ...work, provider: 'wasm', threads });
        expect(there.losses).toHaveLength(100);
        expect(maxDifference(there, here)).toBeLessThan(1e-3);
      }
    },
  );

  it('trains packed records in WebAssembly with the losses of separate rows in Node', async () => {
    const work = { ...llama, model: { ...llama.model, contextLength: 70 }, steps: 3 };
    const there = await page.work<Outcome>({ ...work, records: true, provider: 'wasm', threads: 1 });
    expect(maxDifference(there, await train(nodeRuntime(), work, 1))).toBeLessThan(1e-3);
  });

  it.each([
    // Without a GPU, Chromium emulates one: a step takes seconds.
    ...(IS_SOAK ? [['GPT-2 with AdamW', { ...gpt2, steps: 8 }] as const] : []),
    [
      'Llama with Muon and micro-batches',
      {
        ...llama,
        model: { ...llama.model, layers: IS_SOAK ? 2 : 1 },
        steps: IS_SOAK ? 6 : 2,
        batchSize: 2,
        microBatches: 2,
      },
    ],
  ])('trains %s on WebGPU with the same losses as in Node, keeping parameters on the device', async (_, work) => {
    const here = await train(nodeRuntime(), work, 1);
    const there = await page.work<Outcome>({ ...work, provider: 'webgpu', threads: 1 });
    expect(maxDifference(there, here)).toBeLessThan(1e-3);
    expect(there.parameterSum).toBeCloseTo(here.parameterSum, 1);
  });
});
