import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { detectHardware } from '../../src/energy/provider/setup/hardware.ts';
import { readSiteFile } from '../../src/energy/provider/site-file.ts';
import { run, scratch, start, tinyRun } from '../e2e/command.ts';
import { httpDevice } from '../services/http-device.ts';
import { slowDownSteps } from '../slow-steps.ts';
import { check, openHomePage, SCREENSHOTS, startProvider, TIMEOUT_MS } from './home-page.ts';

/** The homeowner's path in Chromium, from an empty state folder to merged work in a real run. */

slowDownSteps();

it.skipIf(findChromium() === undefined)(
  'a homeowner sets up a home and joins a run with only a browser',
  { timeout: 3 * TIMEOUT_MS },
  async () => {
    await buildWeb();
    const folder = scratch();
    const state = { grid: { power: -1_900 }, pvPower: 4_200, battery: { power: -1_500, soc: 72 }, homePower: 800 };
    const evcc = await httpDevice(() => ({ body: state }));
    onTestFinished(() => evcc.stop());
    const provider = await startProvider([], folder);
    const { page, errors, press, sees } = await openHomePage(provider.link);

    await page.getByText('There is no central pool of work').waitFor();
    // The middle of the world map is in the Gulf of Guinea's time zones.
    await page.getByRole('img', { name: /^Map/ }).click();
    await page.getByText('The nearest town in the list is').waitFor();
    expect(await page.getByLabel('Time zone').inputValue()).toBe('Africa/Accra');
    await page.getByLabel('Town', { exact: true }).fill('denv');
    await press('Denver, CO, US');
    await page.locator('svg text', { hasText: 'Denver' }).waitFor();
    expect(await page.getByLabel('Your electricity grid').count()).toBe(0);
    await check(page, 'location');
    await press('Continue');

    await page.getByLabel('Peak power').fill('8200');
    await page.getByRole('alert').getByText('very large for a home').waitFor();
    await page.getByLabel('Peak power').clear();
    await page.getByLabel('Peak power').pressSequentially('8,2');
    await page.getByLabel('I have a home battery').check();
    await page.getByLabel('Capacity').fill('10 kWh');
    await page.reload();
    await sees('Panels and battery');
    await page.goBack();
    await sees('Where is your home?');
    await page.goForward();
    expect(await page.getByLabel('Capacity').inputValue()).toBe('10');
    await check(page, 'solar');
    await press('Continue');

    await page.getByLabel('Meter, inverter or energy manager').selectOption('evcc');
    await page.getByLabel('Host', { exact: true }).fill(`http://${evcc.host}/#/`);
    await press('Test meter');
    await page.locator('[data-reading=grid-power]', { hasText: '1.9 kW' }).waitFor();
    Object.assign(state, { grid: { power: -2_400 }, pvPower: 4_700 });
    await page.locator('[data-reading=grid-power]', { hasText: '2.4 kW' }).waitFor();
    await check(page, 'meter');
    await press('Continue');

    await page.getByLabel('Name').fill('Müller attic');
    await page.getByText(/, \d+ threads$/).waitFor();
    const { hasGpu } = await detectHardware();
    expect(await page.getByLabel('Train on').count()).toBe(hasGpu ? 1 : 0);
    if (hasGpu) await page.getByLabel('Train on').selectOption('Processor only');
    await page.getByLabel('Processor threads').fill('1');
    await page.getByLabel('Disk').fill('20 GB');
    await page.getByLabel('Data').fill('1 TB');
    await check(page, 'machine');
    await press('Continue');

    // Quiet hours that begin in six hours, whenever the test runs.
    const hourIn = (hours: number): string =>
      `${new Date(Date.now() + hours * 3_600_000).toLocaleString('en-GB', { timeZone: 'America/Denver', hour: '2-digit' })}:00`;
    const quiet = { from: hourIn(6), to: hourIn(14) };
    await press('Add quiet hours');
    await page.getByLabel('From').fill(quiet.from);
    await page.getByLabel('Until').fill(quiet.to);
    await page.getByLabel('Asking price').fill('0.12');
    await check(page, 'rules');
    await press('Save');

    await sees('Your home is set up');
    await page.getByRole('img', { name: /^Solar power peaks at [\d.]+ kW/ }).waitFor();
    await check(page, 'complete');
    const siteFile = path.join(folder, 'home/site/site.yaml');
    expect(readSiteFile(siteFile)).toMatchObject({
      location: { latitudeDeg: 39.74, longitudeDeg: -104.98, timeZone: 'America/Denver' },
      solar: { arrays: [{ peakW: 8_200, tiltDeg: 30, azimuthDeg: 180 }] },
      battery: { capacityWh: 10_000, reservePercent: 20 },
      meters: [{ template: 'evcc', host: '127.0.0.1', port: Number(evcc.host.split(':')[1]) }],
      name: 'muller-attic',
      machine: { device: hasGpu ? 'cpu' : 'auto', threads: 1, diskGB: 20 },
      policy: { monthlyDataGB: 1_000, mode: 'sun-and-battery', quietHours: [quiet] },
      market: { pricePerHour: 0.12 },
    });
    await press('Join later');

    await sees('No run joined');
    await page
      .getByRole('img', { name: /^Solar: 4.7 kW. Battery charging: 1.5 kW. Grid export: 2.4 kW. Home: 800 W/ })
      .waitFor();
    expect((await run(['status'], folder)).stdout).toMatch(
      /^muller-attic: No run joined\n.*grid export 2400 W · home 800 W/s,
    );
    await press('Always');
    await page.getByLabel('Invitation').fill('hello');
    await press('Join');
    await page.getByRole('alert').getByText('This is not an invitation').waitFor();
    if (SCREENSHOTS !== undefined) await check(page, 'idle');

    const host = start(
      ['serve', tinyRun(folder, 'novel', { islands: 1, stop: { steps: 1e6 } }), '--port', '0'],
      folder,
    );
    onTestFinished(() => void host.child.kill('SIGKILL'));
    const command = /heliotrope join 'https?:[^']+'/;
    await host.said(command);
    await page.getByLabel('Invitation').fill(command.exec(host.stderr())![0]);
    await page.getByLabel('Download PyTorch').uncheck();
    await press('Join');
    await sees(/^Training until about \d\d:\d\d$|^Training$/);
    await page.locator('[data-figure="Merged work today"]', { hasText: /^[1-9]/ }).waitFor();
    await page.locator('[data-figure="Energy this month"]', { hasText: /[1-9].*Wh/ }).waitFor();
    expect(await page.textContent('[data-figure="Grid share"]')).toMatch(
      /^In the last four weeks, you bought [\d.]+ %/,
    );
    expect((await page.textContent('main'))!.match(/from the grid/g)).toHaveLength(1);
    expect(await page.textContent('[data-figure=Purpose]')).toBe('Training a language model');
    await page.locator('[role=progressbar]:not([aria-valuenow="0"])').waitFor();
    await page.getByText(/^About [\d.]+ % done$/).waitFor();
    if (SCREENSHOTS !== undefined) await check(page, 'training');
    await press('Pause');
    await sees('Paused');
    await page.getByText('The model’s memory is free.').waitFor();
    expect(await page.getByText('Last log').count()).toBe(0);
    expect(await page.textContent('[data-flow=training] .value')).toBe('0 W');
    expect(await page.textContent('[data-figure=Device]')).toBe('embedded engine on CPU, float32');
    await check(page, 'paused');
    expect((await run(['status'], folder)).stdout).toMatch(
      /^muller-attic: Paused\n.*Run: +novel.*Device: +embedded engine on CPU.*This month: about .*Wh · [\d,]+ updates? merged/s,
    );

    host.child.kill('SIGKILL');
    await press('Resume');
    await page.getByText(/The host is unreachable|retries until the host responds/).waitFor();
    await press('Leave');
    await press('Leave the run');
    await sees('No run joined');
    await page
      .getByRole('listitem')
      .filter({ hasText: /novel.*left early.*[1-9][\d,]* steps merged/s })
      .waitFor();
    expect(await page.getByLabel('Invitation').inputValue()).toBe('');
    if (SCREENSHOTS !== undefined) await check(page, 'history');

    await press('Phone');
    await page.getByRole('switch', { name: 'Allow phones' }).check();
    await page.getByText(/^http:.*#open=/).waitFor();
    await check(page, 'phone');
    await page.getByRole('switch', { name: 'Allow phones' }).uncheck();
    await page.getByText('Only this machine can open the page now.').waitFor();

    // A service that waits to take over the page must not undo Quit.
    const service = start(['provide', '--page', '--standby'], folder);
    onTestFinished(() => void service.child.kill('SIGKILL'));
    await service.said(/waiting/);
    const other = await page.context().newPage();
    await other.goto(page.url());
    await other.getByRole('heading', { name: 'No run joined' }).waitFor();
    await press('Quit');
    await page.getByRole('dialog').getByRole('button', { name: 'Quit' }).click();
    await sees('Heliotrope has quit');
    expect([(await provider.done).status, (await service.done).status]).toEqual([0, 0]);
    await other.getByRole('heading', { name: 'Not connected' }).waitFor();
    expect(errors).toEqual([]);
  },
);
