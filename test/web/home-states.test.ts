/** The provider's page says what is so when a meter fails, the battery gives nothing, or a host keeps it waiting. */
import { mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { readSiteFile } from '../../src/energy/provider/site-file.ts';
import { linkIn, run, scratch, startWarm, tinyRun } from '../e2e/command.ts';
import { httpDevice } from '../services/http-device.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { openHomePage, startProvider, TIMEOUT_MS } from './home-page.ts';

slowDownSteps();

it.skipIf(findChromium() === undefined)(
  'shows why a home does not train, and keeps its run through changes of its settings',
  { timeout: 3 * TIMEOUT_MS },
  async () => {
    await buildWeb();
    const folder = scratch();
    const state = { grid: { power: 2_000 }, pvPower: 0, battery: { power: 0, soc: 100 }, homePower: 2_000 };
    const evcc = await httpDevice(() => ({ body: state }));
    onTestFinished(() => evcc.stop());
    const siteFile = path.join(folder, 'home/site/site.yaml');
    mkdirSync(path.dirname(siteFile), { recursive: true });
    writeFileSync(
      siteFile,
      JSON.stringify({
        name: 'attic',
        location: { latitudeDeg: 48, longitudeDeg: 7.85, timeZone: 'Europe/Berlin' },
        solar: { arrays: [{ peakW: 8_000, tiltDeg: 30, azimuthDeg: 180 }] },
        battery: { capacityWh: 10_000, chargeW: 5_000, dischargeW: 5_000 },
        meters: [{ template: 'evcc', host: '127.0.0.1', port: Number(evcc.host.split(':')[1]) }],
        machine: { device: 'cpu', trainW: 200 },
        policy: { mode: 'sun-and-battery' },
      }),
    );
    const host = startWarm(
      ['serve', tinyRun(folder, 'novel', { islands: 1, stop: { steps: 1e6 } }), '--port', '0'],
      folder,
    );
    onTestFinished(() => host.child.kill('SIGKILL'));
    await host.said(/heliotrope join '/);
    const invite = async (...terms: string[]): Promise<string> => {
      const { stdout, stderr } = await run(['invite', 'novel', ...terms], folder);
      return /http[^'\s]+/.exec(stdout + stderr)![0];
    };
    const [expired, once] = [await invite('--expires', '1s'), await invite('--uses', '1')];
    const expiredMs = Date.now() + 2_000;
    const { page, errors, press, sees } = await openHomePage((await startProvider(['--page'], folder)).link);
    const join = async (link: string): Promise<void> => {
      await page.getByLabel('Invitation').fill(link);
      await page.getByLabel('Download PyTorch').uncheck();
      await press('Join');
    };
    const leave = async (): Promise<void> => {
      await press('Leave');
      await press('Leave the run');
      await sees('No run joined');
    };
    const changeSettings = async (step: string, change: () => Promise<void>): Promise<void> => {
      await press('Settings');
      await page.getByRole('button', { name: step }).click();
      await change();
      await press('Save');
      await page.getByRole('heading', { name: 'Mode' }).waitFor();
    };

    await page.waitForTimeout(Math.max(0, expiredMs - Date.now()));
    await join(expired);
    await page
      .getByRole('alert')
      .getByText(/expired/)
      .waitFor();
    await press('Forget this invitation');
    await page.getByRole('alert').waitFor({ state: 'detached' });

    await join(once);
    await page.getByText(/imports 2000 W that its battery does not supply/).waitFor();
    expect(await page.textContent('[data-flow=training] .value')).toBe('0 W');

    await changeSettings('Meter', async () => {
      await page.getByRole('button', { name: /^Remove/ }).click();
      await press('Solar');
      await page.getByLabel('I have a home battery').uncheck();
    });
    expect(readSiteFile(siteFile).policy.mode).toBe('sun');
    await press('Always');
    await sees(/^Training/);
    await changeSettings('Machine', () => page.getByLabel('Name').fill('cellar'));
    await host.said(/cellar is /);
    await page.locator('[data-figure="Merged work today"]', { hasText: /^[1-9]/ }).waitFor();
    await sees(/^Training/);
    expect(await page.textContent('main')).not.toContain('used up');
    await leave();

    // Without an invitation, the host is asked about a machine that it does not know.
    await changeSettings('Machine', () => page.getByLabel('Name').fill('barn'));
    await join(linkIn(host.stderr()).replace(/invitation=[^&]+/, 'invitation=none'));
    await sees('Waiting for approval');
    await page.locator('[data-flow=training] .value', { hasText: /^0 W$/ }).waitFor();

    await changeSettings('Meter', async () => {
      await page.getByLabel('Meter, inverter or energy manager').selectOption('evcc');
      await page.getByLabel('Host', { exact: true }).fill(`http://${evcc.host}`);
    });
    await page.getByRole('img', { name: /Grid import: 2(\.0)? kW/ }).waitFor();
    await evcc.stop();
    await page
      .getByRole('alert')
      .getByText(/The meter .* sends no readings/)
      .waitFor();

    await page.setViewportSize({ width: 320, height: 568 });
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBeLessThanOrEqual(320);
    expect(errors).toEqual([]);
  },
);
