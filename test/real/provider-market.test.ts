import { globSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { run, tinyRun } from '../e2e/command.ts';
import { ALWAYS, openedMarket } from '../e2e/on-market.ts';
import { check, openHomePage, startProvider, TIMEOUT_MS } from '../web/home-page.ts';

it.skipIf(findChromium() === undefined)(
  "a homeowner signs in a phone, sets a price, earns on a market, and is offered again after the page's restart",
  { timeout: 3 * TIMEOUT_MS },
  async () => {
    await buildWeb();
    const { folder, market, mine, fund, train } = await openedMarket();
    const flags = ['--lan', '--port', '0', '--threads', '1', '--device', 'cpu'];
    const provider = await startProvider([...flags, ...ALWAYS], folder);
    const { page, errors, press, sees } = await openHomePage(provider.link);
    await press('Phone');
    const phoneLink = (await page.locator('code', { hasText: '#open=' }).textContent())!;
    await check(page, 'phone');
    await press('Sign out this browser');
    await sees('Sign in with a link');
    await page.goto(phoneLink);
    await sees('No run joined');

    await press('Settings');
    await press('Rules');
    await page.getByLabel('Asking price').fill('2.5');
    await press('Add quiet hours');
    await check(page, 'rules');
    await page.getByLabel('Remove quiet hours 1').click();
    await press('Save');
    await page.getByLabel('Invitation').fill(/--market '([^']+)'/.exec(market.stderr())![1]!);
    await press('Join');
    await sees('Waiting for a job');
    const offered = async () => (await mine('home')).offer?.perHourMicro;
    await expect.poll(offered, { timeout: TIMEOUT_MS, interval: 1_000 }).toBe(2_500_000);

    await fund('tenant', '5');
    const file = tinyRun(folder, 'rented', { islands: 1, stop: { steps: 40 } });
    expect((await train('tenant', file, '--budget', '2').done).status).toBe(0);
    const { billedMicro } = (await mine('home')).leases[0]!;
    const earned = async () => JSON.parse((await run(['status', '--json'], folder)).stdout).overview.month.earnedMicro;
    expect(billedMicro).toBeGreaterThan(0);
    await expect.poll(earned, { timeout: TIMEOUT_MS, interval: 5_000 }).toBe(billedMicro);
    await page.locator('[data-figure="Earnings this month"]', { hasText: /[1-9]/ }).waitFor();
    await page
      .getByRole('listitem')
      .filter({ hasText: /rented.*for tenant \S{8} .* credits billed/s })
      .waitFor();
    // This browser is signed in over the network.
    await page.goto((await startProvider(['--page'], folder)).link);
    await press('Request a payout');
    await page.getByLabel('Send to').fill('DE02 1203 0000 0000 2020 51');
    await check(page, 'market');
    await press('Send request');
    await page.getByText('credits are held until the operator sends your payout').waitFor();
    expect((await mine('home')).funds).toMatchObject({ availableMicro: 0, heldMicro: billedMicro });
    // The lease's folder is deleted, but not its receipts.
    await expect.poll(() => globSync('**/receipts/*.jsonl', { cwd: path.join(folder, 'home') })).toHaveLength(1);
    expect(errors).toEqual([]);

    provider.child.kill('SIGINT');
    await provider.done;
    expect(await offered()).toBeUndefined();
    await startProvider(flags, folder);
    await expect.poll(offered, { timeout: TIMEOUT_MS, interval: 1_000 }).toBe(2_500_000);
  },
);
