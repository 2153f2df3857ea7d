/**
 * A Californian home with the setup's defaults, a community server, and a stand-in for MIDAS. The test skips hours by
 * moving the wall clock of the server and of the home, as a suspend does.
 */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import type { Invited, JobQuote } from '../../src/api/schemas/community.ts';
import { jobLines, quoteLines } from '../../src/cli/tenant/job-text.ts';
import { emissionsText } from '../../src/coordinator/report/energy-text.ts';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { reportLines } from '../../src/coordinator/report/summary-text.ts';
import { writeFileAtomic } from '../../src/util/files.ts';
import { gramsCO2e } from '../../web/src/charts/curves.ts';
import { startMidas } from '../energy/sources/midas-stand-in.ts';
import { operatorOf, runFile, startCommunity, TEXT } from '../host/community/server.ts';
import { SLOW_STEPS } from '../slow-steps.ts';
import { check, openHomePage, SCREENSHOTS, startProvider } from '../web/home-page.ts';
import { scratch } from './command.ts';

const HOUR_MS = 3_600_000;
const [CLEAN, DIRTY] = [20, 450];
const SLOW = { timeout: 400_000, interval: 250 };
/** The weights of the run's model. */
const MODEL_BYTES = 4 * 12 * 64 ** 2;

/** Starts in the past. Hour 6 is the real time, because the provider's page compares the clock with files' times. */
function shiftedClock(file: string) {
  const realNow = Date.now;
  const firstMs = (Math.floor(realNow() / HOUR_MS) - 6) * HOUR_MS;
  let offsetMs = 0;
  const skipTo = (hour: number): void => {
    offsetMs = hour === 6 ? 0 : firstMs + hour * HOUR_MS + 60_000 - realNow();
    writeFileAtomic(file, String(offsetMs));
  };
  skipTo(0);
  Date.now = () => realNow() + offsetMs;
  onTestFinished(() => {
    Date.now = realNow;
  });
  const preload = `--import=${new URL('../shifted-clock.mjs', import.meta.url)}`;
  return {
    firstMs,
    skipTo,
    environment: { TEST_CLOCK_FILE: file, NODE_OPTIONS: `${SLOW_STEPS.NODE_OPTIONS} ${preload}` },
  };
}

it.skipIf(findChromium() === undefined)(
  'a job waits for clean hours, pauses in place, and has one emissions figure on every page',
  { timeout: 1_500_000 },
  async () => {
    await buildWeb();
    const folder = scratch();
    const clock = shiftedClock(path.join(folder, 'clock'));
    const midas = await startMidas((atMs, region) => {
      const hour = Math.floor((atMs - clock.firstMs) / HOUR_MS);
      return region === 'PGE' && (hour === 2 || hour >= 6) ? CLEAN : DIRTY;
    });
    const server = await startCommunity({ isFree: true });
    onTestFinished(() => server.close());

    const provider = await startProvider(['--page', '--engine', 'embedded', '--device', 'cpu'], folder, {
      ...clock.environment,
      HELIOTROPE_MIDAS_URL: midas.url,
    });
    const { page, errors, press, sees } = await openHomePage(provider.link);
    await page.getByLabel('Town', { exact: true }).fill('fresno');
    await press('Fresno, CA, US');
    await page.getByText('emissions of extra demand at Pacific Gas & Electric').waitFor();
    await press('Continue');
    await page.getByLabel('I have solar panels').uncheck();
    for (const _ of ['Solar', 'Meter']) await press('Continue');
    await page.getByLabel('Name').fill('Fresno PC');
    await press('Continue');
    await press('Save');
    await sees('Your home is set up');
    await page.getByLabel('Invitation').fill(server.url);
    await page.getByLabel('Download PyTorch').uncheck();
    await press('Join');

    const alice = await server.invite('alice', {});
    await alice.upload('text.txt', TEXT);
    const fileOf = (steps: number) =>
      runFile(steps, { model: { layers: 1, width: 64, heads: 1 }, outer: { innerSteps: 20 } });
    const quoteOf = (request: object): Promise<JobQuote> =>
      vi.waitFor(async () => {
        const quote = await alice.ask<JobQuote>('POST', '/v1/quotes', request);
        expect(quote.endsAtS).toEqual(expect.any(Number));
        return quote;
      }, SLOW);
    // Four hours of work at the speed that this machine has measured.
    const probe = await quoteOf({ file: fileOf(10_000) });
    const steps = Math.round((10_000 * 4 * 3_600) / (probe.endsAtS! - probe.startsAtS!));
    const request = { file: fileOf(steps), deadlineS: clock.firstMs / 1000 + 80 * 86_400 };
    const quote = await quoteOf(request);
    expect(quote).toMatchObject({ emissionsMethod: 'marginal', waitsFor: 'marginal' });
    expect(quote.startsAtS).toBeGreaterThanOrEqual((clock.firstMs + 2 * HOUR_MS) / 1000);
    expect(quote.emissions!.byDeadline.at(-1)!.gCO2e).toBe(quote.gCO2e);
    expect(quoteLines(quote).join('\n')).toContain(emissionsText({ gCO2e: quote.gCO2e!, method: 'marginal' }));

    const { id } = await alice.submit(request);
    const waiting = await alice.until(id, ({ status }) => status.reason === 'cleaner-later');
    expect([waiting.step, waiting.status.next!.what]).toEqual([0, expect.stringContaining(`${DIRTY} gCO2e/kWh`)]);
    clock.skipTo(2);
    await alice.until(id, ({ step }) => step > 0);
    clock.skipTo(3);
    const islands = async () => (await server.host.find(id))!.islands();
    await alice.until(id, ({ status }) => status.reason === 'cleaner-later');
    await expect.poll(async () => (await islands()).map(({ status }) => status), SLOW).toEqual(['gone']);
    const paused = await alice.job(id);
    expect(paused.emissions!.method).toBe('marginal');

    clock.skipTo(6);
    const before = await alice.until(id, ({ work }) => work?.islands.filter(({ steps }) => steps > 0).length === 2);

    // The island's energy is not reported yet, and a restart must not change how it counts.
    expect(before.emissions!.method).toBe('marginal');
    await server.restart();
    await alice.until(id, ({ step }) => step > before.step + 20);
    await alice.ask('POST', `/v1/jobs/${id}/cancel`, {});
    const job = await alice.until(id);
    const figure = job.emissions!;
    expect(figure.method).toBe('marginal');
    expect(job.comparison!.gCO2e).toBe(figure.gCO2e);
    const summary = JSON.parse(readFileSync(path.join(server.runs, id, 'summary.json'), 'utf8')) as Summary;
    const { computeWh, parts, unreportedWh } = summary.energy!;
    expect([computeWh.grid, unreportedWh]).toEqual([expect.closeTo(parts.islandsWh, 6), undefined]);
    // Only the seconds until the pause takes effect are dirty. The coordinator counts at the world's average.
    const gPerKWh = (1000 * figure.gCO2e - 475 * (parts.coordinatorWh + parts.networkWh)) / parts.islandsWh;
    expect(gPerKWh).toBeGreaterThanOrEqual(CLEAN - 1e-6);
    expect(gPerKWh).toBeLessThan(DIRTY);
    const costs = JSON.parse(readFileSync(path.join(server.runs, id, 'costs.json'), 'utf8'));
    const [[, firstBytes], [, resumedBytes]] = costs.initialBytes;
    expect(firstBytes).toBeGreaterThan(MODEL_BYTES);
    expect(resumedBytes).toBeLessThan(MODEL_BYTES / 4);
    const card = readFileSync(path.join(server.runs, id, 'README.md'), 'utf8');
    for (const text of [jobLines(job).join(), reportLines(summary, folder, false).join(), card])
      expect(text).toContain(emissionsText(figure));

    const shown = gramsCO2e(figure.gCO2e);
    await page.locator('[data-figure="Job emissions"]', { hasText: `${shown} (marginal)` }).waitFor();
    if (SCREENSHOTS !== undefined) await check(page, 'job-on-provider');
    await page.goto(
      (await operatorOf(server.runs, server.url).ask<Invited>('POST', '/v1/tenants', { name: 'alice' })).link,
    );
    await page.getByRole('link', { name: 'a job' }).first().waitFor();
    for (const [name, url] of Object.entries({
      job: `${server.url}/jobs/${id}`,
      run: `${server.url}/runs/${id}`,
      report: `file://${path.join(server.runs, id, 'report.html')}`,
    })) {
      await page.goto(url);
      await page.locator('[data-figure="Emissions"]').waitFor();
      // Unlike `textContent`, this leaves out closed details.
      const figures = (await page.evaluate<string>('document.body.innerText')).match(/[\d.]+ k?g CO₂e/g);
      if (SCREENSHOTS !== undefined) await check(page, `figure-${name}`);
      expect([...new Set(figures)], name).toEqual([shown]);
    }
    expect([errors, server.faults]).toEqual([[], []]);
  },
);
