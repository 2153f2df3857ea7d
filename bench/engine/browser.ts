import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { seededRandom } from '../../src/util/random.ts';
import { openPage } from '../../test/browser/browser.ts';
import { type Outcome, train, type Work } from '../../test/browser/training.ts';
import { type Figure, median } from '../common/figures.ts';

/** Training throughput of browser WebAssembly vs. Node, with the same model and thread count, in alternating rounds. */
export async function browserFigures(rounds: number): Promise<readonly Figure[]> {
  const random = seededRandom(1);
  const work: Work = {
    model: { architecture: 'gpt2', layers: 4, width: 128, heads: 4, contextLength: 128, vocabularySize: 512 },
    optimizer: 'adamw',
    tokens: Uint32Array.from({ length: 20_000 }, () => random.integer(512)),
    batchSize: 8,
    steps: 12,
  };
  const page = await openPage();
  const figures: Figure[] = [];
  for (const threads of [1, 2]) {
    const nodeRates: number[] = [];
    const browserRates: number[] = [];
    for (let i = 0; i < rounds; i++) {
      nodeRates.push((await train(nodeRuntime(), work, threads)).tokensPerS);
      browserRates.push((await page.work<Outcome>({ ...work, provider: 'wasm', threads })).tokensPerS);
    }
    const id = (what: string): string => `engine.gpt2-0.9m.${threads}-threads.${what}`;
    const plain = { target: null, met: null, note: '' };
    figures.push(
      { id: id('browser-wasm-per-s'), value: median(browserRates), unit: 'tokens/s', ...plain },
      { id: id('node-per-s'), value: median(nodeRates), unit: 'tokens/s', ...plain },
      {
        id: id('browser-wasm-ratio-to-node'),
        value: median(browserRates) / median(nodeRates),
        unit: '×',
        ...plain,
        note: `Chromium ${page.version}, WebAssembly SIMD; medians of ${rounds} rounds of ${work.steps} steps, alternating`,
      },
    );
  }
  await page.close();
  return figures;
}
