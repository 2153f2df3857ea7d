import path from 'node:path';
import { chromium, type Page } from 'playwright-core';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import type { Figure } from '../common/figures.ts';
import { hosted, nodeIsland, program, pythonIsland, ROOT, ranksOf } from './hosted.ts';

const ISLANDS = 4;
const VOCABULARY = 512;
const MODEL = {
  model: { architecture: 'llama', layers: 2, width: 64, heads: 2, hiddenWidth: 192 },
  context: 64,
};

/**
 * Compares four Node islands with a mixed run: one Node, one PyTorch, one two-rank FSDP2 and one browser island. Both
 * train the same number of tokens; only the order differs.
 */
export async function mixed(python: string, short: boolean): Promise<readonly Figure[]> {
  const steps = short ? 60 : 200;
  const seeds = short ? [1] : [1, 2, 3];
  const executablePath = findChromium();
  const browser = executablePath === undefined ? undefined : await openBrowser(executablePath);
  try {
    const losses = { node: [] as number[], mixed: [] as number[] };
    for (const seed of seeds) {
      for (const kind of ['node', 'mixed'] as const) {
        console.error(`mixed: seed ${seed}, ${kind === 'node' ? 'four islands in Node' : 'islands of all kinds'} …`);
        losses[kind].push(await trained(python, seed, steps, kind === 'node' ? 'node' : await browser?.newPage()));
      }
    }
    const mean = (values: readonly number[]): number => values.reduce((sum, value) => sum + value, 0) / values.length;
    const lossGap = mean(losses.mixed) - mean(losses.node);
    const spread = Math.max(...losses.node) - Math.min(...losses.node);
    const listed = (values: readonly number[]): string => values.map((value) => value.toFixed(4)).join(' · ');
    return [
      {
        id: 'torch.mixed.loss-over-node',
        value: lossGap,
        unit: 'nats/token',
        target: seeds.length > 1 ? `within ±${spread.toFixed(4)}` : null,
        met: seeds.length > 1 ? Math.abs(lossGap) <= spread : null,
        note: `${listed(losses.mixed)} vs. ${listed(losses.node)}; ${steps} steps${browser === undefined ? '; Chromium not found, so two islands use Node' : ''}`,
      },
    ];
  } finally {
    await browser?.close();
  }
}

async function openBrowser(executablePath: string) {
  await buildWeb();
  return chromium.launch({
    executablePath,
    args: ['--no-sandbox', '--disable-background-networking', '--disable-component-update'],
  });
}

/** @param page browser page for the fourth island; undefined runs it in Node, and `node` runs all islands in Node */
async function trained(python: string, seed: number, steps: number, page: Page | 'node' | undefined): Promise<number> {
  const run = {
    ...MODEL,
    data: path.join(ROOT, 'data/austen/*.txt'),
    tokenizer: { vocabularySize: VOCABULARY },
    islands: ISLANDS,
    // FSDP2 shards the matrices, and Muon cannot orthogonalize a shard.
    inner: { optimizer: 'adamw' },
    outer: { innerSteps: 10 },
    stop: { steps },
    seed,
  };
  const { summary } = await hosted(run, async (invitation, folder) => {
    const inNode = (number: number) => nodeIsland(invitation, folder, `island-${number}`);
    if (page === 'node') return [1, 2, 3, 4].map(inNode);
    const inTorch = (name: string, ...args: readonly string[]) =>
      pythonIsland(python, args, { invitation, folder, name });
    const islands = [
      inNode(1),
      inTorch('island-2', '-m', 'heliotrope', 'join', '--device', 'cpu', '--threads', '1', '--quiet'),
      inTorch('island-3', ...ranksOf(2), program('fsdp_island'), JSON.stringify(MODEL), String(VOCABULARY)),
    ];
    if (page === undefined) return [...islands, inNode(4)];
    await page.goto(invitation);
    await page.getByRole('button', { name: 'Start' }).click();
    return islands;
  });
  if (page !== 'node') await page?.close();
  const worked = summary.islandDetails.map(({ island, steps: taken }) => `${island} ${taken}`).join(', ');
  const { after } = summary.validationLoss;
  if (after === null || summary.islandDetails.some((each) => each.steps < steps))
    throw new Error(`not every island trained ${steps} steps: ${worked}`);
  return after;
}
