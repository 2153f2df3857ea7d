import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import type { AxeResults } from 'axe-core';
import { chromium, type Page } from 'playwright-core';
import { expect, it, onTestFinished } from 'vitest';
import { buildWeb } from '../../scripts/build-web.mjs';
import { findChromium } from '../../scripts/chromium.mjs';
import { RunHost } from '../../src/host/host.ts';
import { MarketClient } from '../../src/market/agents/market-client.ts';
import { newIdentity } from '../../src/protocol/identity.ts';
import { newRuns, writeRun } from '../host/api/fixtures.ts';
import { hostOptions } from '../host/host-options.ts';
import { rentFor } from '../market/services/rented-run.ts';
import { OFFER } from '../market/world.ts';

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** Checks accessibility, and that the page fits a phone. */
async function requireUsable(page: Page): Promise<void> {
  await page.evaluate(AXE);
  const { violations } = await page.evaluate(() =>
    (globalThis as unknown as { axe: { run(): Promise<AxeResults> } }).axe.run(),
  );
  expect(violations.map(({ id, nodes }) => [id, nodes.map(({ html }) => html)])).toEqual([]);
  const isWider = 'document.documentElement.scrollWidth > document.documentElement.clientWidth';
  expect(await page.evaluate(isWider)).toBe(false);
}

it.skipIf(findChromium() === undefined)(
  'the market page prices offers by model size and is accessible',
  async () => {
    await buildWeb();
    const runs = newRuns();
    const host = await RunHost.open(hostOptions(runs, { isLasting: false, hasMarket: true }));
    onTestFinished(() => host.close());
    const provider = await MarketClient.open(host.marketUrl, await newIdentity());
    await provider.send({ kind: 'offer', offer: { ...OFFER, name: 'attic', flopPerS: 6e11 } });
    const browser = await chromium.launch({ executablePath: findChromium()!, args: ['--no-sandbox'] });
    onTestFinished(() => browser.close());
    const page = await browser.newPage({ viewport: { width: 375, height: 780 } });
    const errors: string[] = [];
    page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));
    await page.goto(host.dashboard.replace('/#', '/market#'));
    await page.getByRole('heading', { name: '2 islands on offer, and none rented.' }).waitFor();
    // 0.036 credits per hour at 1,000 tokens/s, for a model with 100 M parameters.
    await page.getByRole('cell', { name: '0.01', exact: true }).waitFor();
    await page.getByRole('radio', { name: '1 B' }).check({ force: true });
    await page.getByRole('cell', { name: '0.1', exact: true }).waitFor();
    await provider.send({ kind: 'offer', offer: { ...OFFER, name: 'attic', perHourMicro: 500_000 } });
    await page.getByLabel('Hours per day').fill('24');
    await page.getByText('would earn 10.56 credits per day after electricity costs').waitFor();
    await requireUsable(page);
    // A run's leases are shown on the run's page.
    await writeRun(runs, 'sun', { stored: true, summary: false });
    rentFor(runs, 'sun');
    await page.goto(new URL('/runs/sun', host.dashboard).href);
    await page.getByRole('heading', { name: 'Rented islands' }).waitFor();
    await page.getByRole('cell', { name: '0.0005', exact: true }).waitFor();
    await requireUsable(page);
    expect(errors).toEqual([]);
  },
  120_000,
);
