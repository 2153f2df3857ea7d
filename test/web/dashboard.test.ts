import { readFileSync, renameSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';
import { gzipSync } from 'node:zlib';
import type { Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { type OpenDashboard, openDashboard } from '../../scripts/test/open-dashboard.mjs';
import type { Events } from '../../src/api/schemas/history.ts';
import type { EndedSummary } from '../../src/coordinator/run-folder/summary-file.ts';
import { scratch, tinyRun, trainInOneProcess } from '../e2e/command.ts';
import { expectAccessible } from './page-checks.ts';

/** Tests the dashboard in Chromium against real training runs. */

const PAGES = {
  'all runs': '/',
  'the run': '/runs/latest',
  islands: '/runs/latest/islands',
  'an island': '/runs/latest/islands/island-1',
  energy: '/runs/latest/energy',
  events: '/runs/latest/events',
  'a comparison': '/compare?runs=first,second',
  'an unknown run': '/runs/nobody',
} as const;
const DESKTOP = { width: 1280, height: 720 };
const PHONE = { width: 360, height: 740 };

describe.skipIf(findChromium() === undefined)('the dashboard', () => {
  let dashboard: OpenDashboard;
  let page: Page;
  /** The console errors of the page that is shown. */
  const errors: string[] = [];
  let summary: EndedSummary;
  let folder: string;

  beforeAll(async () => {
    folder = scratch();
    for (const [name, islands, steps] of [
      ['first', 1, 20],
      ['second', 2, 40],
    ] as const) {
      // Curves have one point per second, so use batches large enough to give several points on a fast machine.
      const file = tinyRun(folder, name, { name, islands, batch: name === 'second' ? 256 : 4, stop: { steps } });
      const { status, stderr } = await trainInOneProcess(file, folder);
      expect(status, stderr).toBe(0);
    }
    summary = JSON.parse(readFileSync(path.join(folder, 'runs/second/summary.json'), 'utf8'));
    dashboard = await openDashboard(path.join(folder, 'runs'));
    page = await dashboard.open({ reducedMotion: 'reduce' });
    page.on('pageerror', (error) => errors.push(String(error)));
    page.on('console', (message) => {
      if (message.type() === 'error' && !message.text().includes('404')) errors.push(message.text());
    });
  });
  afterAll(() => dashboard?.close());

  /** Loads a page in the shared tab. A new tab would start a process, and compile the dashboard's scripts again. */
  async function show(at: string, viewport = DESKTOP): Promise<void> {
    errors.length = 0;
    await page.setViewportSize(viewport);
    await page.goto(dashboard.origin + at);
    await page.waitForSelector('main h1, main [role=alert]');
    await page.waitForLoadState('domcontentloaded');
  }

  it('shows the run metrics in the summary, the chart and the table', async () => {
    await show('/runs/second');
    const loss = summary.validationLoss.after!.toFixed(3);
    expect(await page.textContent('[data-figure="Validation loss"]')).toBe(loss);
    const chart = page.getByRole('figure', { name: 'Loss vs. steps' });
    const curve = await dashboard.ask<{ step: number[]; loss: (number | null)[] }>('/v1/runs/second/curve');
    expect(await chart.getByRole('img').getAttribute('aria-label')).toContain(`to ${loss}`);
    // The chart's side panel has the headline loss, and nothing about a finished run is called live.
    const panel = (name: string) => chart.locator('dl div', { hasText: name }).first().locator('dd').textContent();
    expect([await panel('Validation loss'), await panel('Steps')]).toEqual([loss, '80']);
    const { islands } = await dashboard.ask<{ islands: { merged: { steps: number } }[] }>('/v1/runs/second/islands');
    expect(islands.reduce((sum, { merged }) => sum + merged.steps, 0)).toBe(80);
    expect(await page.textContent('h1')).toContain(loss);
    expect(await chart.locator('dl').textContent()).not.toMatch(/Tokens|Energy|Cost|unknown/);
    await page.locator('.chip', { hasText: 'connected' }).waitFor();
    await chart.getByRole('button', { name: 'Table' }).click();
    const last = await chart.getByRole('row').last().getByRole('cell').allTextContents();
    expect(curve.step.at(-1)).toBe(40);
    expect(last[0]).toBe('80');
    expect(Number(last.at(-2))).toBeCloseTo(curve.loss.at(-1)!, 2);
  });

  it("is embedded in the run's report, a single file that makes no requests", async () => {
    const page = await dashboard.open({ reducedMotion: 'reduce' });
    const asked: string[] = [];
    const errors: string[] = [];
    page.on('request', (request) => asked.push(request.url().slice(0, 80)));
    page.on('pageerror', (error) => errors.push(String(error)));
    const file = pathToFileURL(path.join(folder, 'runs/second/report.html')).href;
    await page.goto(file);
    await page.getByRole('figure', { name: 'Loss vs. steps' }).waitFor();
    expect(await page.textContent('[data-figure="Validation loss"]')).toBe(summary.validationLoss.after!.toFixed(3));
    await page.getByRole('radio', { name: 'energy' }).check();
    await page.getByRole('figure', { name: 'Loss vs. energy' }).waitFor();
    await page.getByRole('link', { name: 'Islands' }).click();
    await page.getByRole('link', { name: 'island-2' }).click();
    await page.getByRole('heading', { name: /island-2/ }).waitFor();
    await page.goBack();
    await page.getByRole('link', { name: 'island-1' }).waitFor();
    // Every page that the report links to must be included in it.
    const seen = new Set<string>();
    const toSee = ['/runs/second'];
    for (let to = toSee.pop(); to !== undefined; to = toSee.pop()) {
      if (seen.has(to)) continue;
      seen.add(to);
      await page.goto(`${file}#${to}`);
      await page.getByRole('heading', { level: 1 }).waitFor();
      expect([to, await page.getByText('not in this report').count()]).toEqual([to, 0]);
      toSee.push(...(await page.$$eval('a[href^="/"]', (links) => links.map((link) => link.getAttribute('href')!))));
    }
    expect(seen.size).toBeGreaterThan(4);
    expect([asked.filter((url) => !url.startsWith('data:')), errors]).toEqual([[file.slice(0, 80)], []]);
    await page.close();
  });

  it('plots the loss against energy and stores that choice in the URL', async () => {
    await show('/runs/second');
    await page.getByRole('radio', { name: 'energy' }).check();
    await page.getByRole('figure', { name: 'Loss vs. energy' }).waitFor();
    expect(page.url()).toContain('against=energy');
  });

  it('labels a training loss as such in the list of runs', async () => {
    await page.route('**/v1/events*', (route) => route.abort());
    await page.route('**/v1/runs', async (route) => {
      const [newest, ...others] = await (await route.fetch()).json();
      await route.fulfill({ json: [{ ...newest, validationLoss: null, trainingLoss: 1.5 }, ...others] });
    });
    await show(PAGES['all runs']);
    const labels = () => page.locator('.numbers > :first-child dt').allTextContents();
    await expect.poll(labels).toEqual(['Training loss', 'Loss']);
    await page.unrouteAll();
  });

  it('compares two runs and lists the differences between their run files', async () => {
    await show(PAGES['a comparison']);
    await page.getByRole('rowheader', { name: 'stop.steps' }).waitFor();
    const row = page.getByRole('row', { name: /stop\.steps/ });
    expect(await row.getByRole('cell').allTextContents()).toEqual(['20', '40']);
    expect(await page.textContent('h1')).not.toContain('not comparable');
    await page.route('**/runs/first/file', async (route) =>
      route.fulfill({ body: (await (await route.fetch()).text()).replace('persuasion.txt', 'emma.txt') }),
    );
    await page.reload();
    expect(await page.textContent('h1')).toBe('The losses are not comparable: these runs use different data.');
    await page.unrouteAll();
  });

  it('counts the merged steps of both islands in curves, checkpoints and events', async () => {
    await show('/runs/second');
    const checkpoints = page.getByRole('table').filter({ has: page.getByRole('columnheader', { name: 'Saved' }) });
    expect(await checkpoints.getByRole('cell').first().textContent()).toBe('80');
    expect(await page.textContent('main')).not.toMatch(/steps? per island/i);
    const { events } = await dashboard.ask<Events>('/v1/runs/second/events?kind=merge');
    expect(events[0]!.sentence).toContain('merged at step 80 ');
    await show(PAGES['a comparison']);
    expect(
      await page
        .getByRole('row', { name: /^Steps/ })
        .getByRole('cell')
        .allTextContents(),
    ).toEqual(['20', '80']);
  });

  it('hides routine events until they are asked for', async () => {
    await show(PAGES.events);
    await page
      .getByRole('listitem')
      .getByText(/finished/i)
      .first()
      .waitFor();
    const { events } = await dashboard.ask<Events>('/v1/runs/second/events?kind=merge');
    const merge = page.getByRole('listitem').getByText(events[0]!.sentence);
    expect(await merge.count()).toBe(0);
    await page.getByLabel('Show merges').check();
    await merge.waitFor();
  });

  it('folds away energy figures that are not known', async () => {
    await show(PAGES.energy);
    await page.getByRole('cell', { name: 'Energy used by islands' }).waitFor();
    expect(await page.locator('main table, main dl').allInnerTexts()).not.toContainEqual(
      expect.stringMatching(/not available|unknown|Grid only|Marginal/),
    );
    const reason = page.getByText('no island reports a marginal carbon intensity');
    expect(await reason.isVisible()).toBe(false);
    await page.getByText(/quantities are not available/).click();
    expect(await reason.isVisible()).toBe(true);
  });

  it.each(['/', '/runs/second'])('loads less than 150 kB of scripts for %s', async (at) => {
    const page = await dashboard.open();
    const scripts: Promise<Buffer>[] = [];
    page.on('response', (response) => response.url().endsWith('.js') && scripts.push(response.body()));
    await page.goto(dashboard.origin + at);
    await page
      .locator(at === '/' ? 'main h1' : 'figure canvas')
      .first()
      .waitFor();
    // The host sends scripts with gzip.
    const bytes = (await Promise.all(scripts)).reduce((sum, script) => sum + gzipSync(script).length, 0);
    expect(bytes).toBeGreaterThan(10_000);
    expect(bytes).toBeLessThan(150_000);
    await page.close();
  });

  it('reports a run on one machine with its losses before and after, and without islands or merges', async () => {
    const page = await dashboard.open({ reducedMotion: 'reduce' });
    const file = pathToFileURL(path.join(folder, 'runs/first/report.html')).href;
    const { before, after } = JSON.parse(
      readFileSync(path.join(folder, 'runs/first/summary.json'), 'utf8'),
    ).validationLoss;
    await page.goto(file);
    const table = page.getByRole('region', { name: 'Before and after' });
    await table.waitFor();
    expect((await table.getByRole('cell').allInnerTexts()).slice(1, 3)).toEqual([before.toFixed(3), after.toFixed(3)]);
    expect(await page.textContent('main')).toContain('estimated from CPU time, at 10 W per busy core');
    const DISTRIBUTED = /island|merge|traffic|coordinator|data-parallel/i;
    expect(await page.locator('header, main').allTextContents()).not.toContainEqual(expect.stringMatching(DISTRIBUTED));
    await page.getByRole('link', { name: 'Energy' }).click();
    await page.getByRole('heading', { name: 'Energy and emissions in detail' }).waitFor();
    expect(await page.textContent('main')).not.toMatch(DISTRIBUTED);
    await page.close();
  });

  it.each(Object.entries(PAGES))('passes accessibility checks and fits a phone: %s', async (_, at) => {
    await show(at, PHONE);
    await page.waitForTimeout(500);
    await expectAccessible(page);
    expect(errors).toEqual([]);
  });

  it('passes accessibility checks on a desktop, where the buttons of a chart have labels', async () => {
    await show(PAGES['the run']);
    await page.locator('figure canvas').first().waitFor();
    await page.mouse.move(0, 0);
    await expectAccessible(page);
  });

  it('can be navigated by keyboard', async () => {
    await show('/runs/second');
    const focused = () => page.evaluate<string>('document.activeElement.textContent.trim()');
    await page.keyboard.press('Tab');
    expect(await focused()).toBe('Skip to content');
    for (let presses = 0; (await focused()) !== 'Islands' && presses < 10; presses++) await page.keyboard.press('Tab');
    await page.keyboard.press('Enter');
    await page.getByRole('table', { name: 'Islands' }).waitFor();
    expect(await page.evaluate('document.activeElement.id')).toBe('main');
  });

  it('shows a lost connection and reconnects when the host restarts', async () => {
    await show('/runs/second');
    const chip = (words: string) => page.locator('.chip', { hasText: words }).waitFor({ timeout: 30_000 });
    await chip('connected');
    await dashboard.endHost();
    await chip('reconnecting');
    await dashboard.startHost();
    await chip('connected');
  });

  it('suggests the quickstart when no run is left', async () => {
    // A rename is atomic. A recursive delete fails if the host meanwhile creates SQLite's temporary files.
    for (const name of ['first', 'second', 'latest'])
      renameSync(path.join(folder, 'runs', name), path.join(folder, name));
    await show('/');
    expect(await page.textContent('main')).toContain('heliotrope quickstart');
  });
});
