import { expect, it, onTestFinished } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { RunHost } from '../../src/host/host.ts';
import { MarketClient } from '../../src/market/agents/market-client.ts';
import { newRuns, writeRun } from '../host/api/fixtures.ts';
import { hostOptions } from '../host/host-options.ts';
import { rentFor } from '../market/services/rented-run.ts';
import { OFFER } from '../market/world.ts';
import { expectAccessible } from './page-checks.ts';

it.skipIf(findChromium() === undefined)(
  'the market page prices offers by model size and is accessible',
  async () => {
    await buildWeb();
    const runs = newRuns();
    const host = await RunHost.open(hostOptions(runs, { isLasting: false, hasMarket: true }));
    onTestFinished(() => host.close());
    const provider = await MarketClient.open(host.marketUrl, await newIdentity());
    await provider.send({ kind: 'offer', offer: { ...OFFER, name: 'attic', flopPerS: 6e11 } });
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const page = await browser.newPage({ viewport: { width: 375, height: 780 }, reducedMotion: 'reduce' });
    page.setDefaultTimeout(0);
    const errors: string[] = [];
    page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));
    await page.goto(host.dashboard.replace('/#', '/market#'));
    await page.getByRole('heading', { name: '2 islands on offer, and none rented.' }).waitFor();
    // 0.036 credits per hour at 1,000 tokens/s, for a model with 100 M parameters.
    await page.getByRole('cell', { name: '0.01', exact: true }).waitFor();
    await page.getByRole('cell', { name: 'No leases yet', includeHidden: true }).waitFor({ state: 'attached' });
    const { origin } = new URL(host.dashboard);
    const rent = page.getByRole('region', { name: 'Rent islands' });
    await rent.getByRole('textbox', { name: 'Islands' }).fill('2');
    await rent.getByText('0.072 credits for about').waitFor();
    await rent.getByText(`--on market --market ${origin} --islands 2 --budget 0.09`).waitFor();
    await page.getByRole('radio', { name: '1 B' }).check({ force: true });
    await page.getByRole('cell', { name: '0.10', exact: true }).waitFor();
    await provider.send({ kind: 'offer', offer: { ...OFFER, name: 'attic', perHourMicro: 500_000 } });
    await page.getByLabel('Hours per day').fill('24');
    await page.getByText('before electricity costs. It would use 4.8 kWh per day').waitFor();
    await page.getByLabel('Electricity, credits/kWh').fill('0.3');
    await page.getByText('would earn 10.56 credits per day after electricity costs').waitFor();
    await page.getByText(`heliotrope provide --market ${origin} --price 0.5`).waitFor();
    // An ambiguous amount is explained, and is not submitted.
    await page.getByLabel('Credits to add').pressSequentially('1,000');
    await page.getByLabel('Account key').fill(provider.identity.publicKey);
    await page.getByRole('alert').getByText('1,000 is ambiguous. Enter 1 or 1000.').waitFor();
    await page.getByRole('button', { name: 'Add credits' }).click();
    await expectAccessible(page);
    // Two equal top-ups both count.
    for (const total of [20e6, 40e6]) {
      await page.getByLabel('Credits to add').fill('20');
      await page.getByRole('button', { name: 'Add credits' }).click();
      await page.getByText('Added 20.00 credits.').waitFor();
      await expect.poll(async () => (await provider.mine()).funds.availableMicro).toBe(total);
    }
    await expectAccessible(page);
    // A run's leases are shown on the run's page.
    await writeRun(runs, 'sun', { stored: true, summary: false });
    rentFor(runs, 'sun');
    await page.goto(new URL('/runs/sun', host.dashboard).href);
    await page.getByRole('heading', { name: 'Rented islands' }).waitFor();
    await page.getByRole('cell', { name: '0.0005', exact: true }).waitFor();
    await expectAccessible(page);
    expect(errors).toEqual([]);
    // The market's address leads a visitor who has not signed in to its page, which explains itself.
    const visitor = await browser.newPage({ viewport: { width: 390, height: 780 }, reducedMotion: 'reduce' });
    visitor.setDefaultTimeout(0);
    await visitor.goto(origin);
    await visitor.getByText('What is a credit worth?').waitFor();
    await visitor.getByRole('cell', { name: /attic.*CPU, \d+ GB of memory/ }).waitFor();
    expect(visitor.url()).toBe(`${origin}/market`);
    await expectAccessible(visitor);
  },
  600_000,
);
