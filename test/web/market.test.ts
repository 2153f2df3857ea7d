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

/** By everybody, on a telephone. */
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
  'the page of a market shows offers for a model of a size, and everybody can use it',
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
    const complaints: string[] = [];
    page.on('console', (message) => message.type() === 'error' && complaints.push(message.text()));
    await page.goto(host.dashboard.replace('/#', '/market#'));
    await page.getByRole('heading', { name: '2 islands on offer, and none rented.' }).waitFor();
    // 0.036 credits an hour, for 1,000 tokens a second of a model of 100 M parameters.
    await page.getByRole('cell', { name: '0.01', exact: true }).waitFor();
    await page.getByRole('radio', { name: '1 B' }).check({ force: true });
    await page.getByRole('cell', { name: '0.1', exact: true }).waitFor();
    await provider.send({ kind: 'offer', offer: { ...OFFER, name: 'attic', perHourMicro: 500_000 } });
    await page.getByLabel('Hours a day').fill('24');
    await page.getByText('would bring 10.56 credits a day after power').waitFor();
    await requireUsable(page);
    // What a run rents is on its own page.
    await writeRun(runs, 'sun', { stored: true, summary: false });
    rentFor(runs, 'sun');
    await page.goto(new URL('/runs/sun', host.dashboard).href);
    await page.getByRole('heading', { name: 'Rented islands' }).waitFor();
    await page.getByRole('cell', { name: '0.0005', exact: true }).waitFor();
    await requireUsable(page);
    expect(complaints).toEqual([]);
  },
  120_000,
);
