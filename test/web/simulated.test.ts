import { readFileSync } from 'node:fs';
import path from 'node:path';
import { parse } from 'csv-parse/sync';
import { expect, it, onTestFinished } from 'vitest';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { openDashboard } from '../../scripts/test/open-dashboard.mjs';
import { simulateWorld } from '../../src/api/simulate/simulation.ts';
import { parseWorld, type WorldFile } from '../../src/api/simulate/world-file.ts';
import { createReplayFolder, describe as describeWorld } from '../../src/api/simulate.ts';
import { scratch } from '../e2e/command.ts';

const LAB = `lab-${'0123456789'.repeat(5)}`;
const WORLD = `run: { parameters: 1000000, steps: 20, tokensPerStep: 180 }
islands: [{ name: ${LAB}, tokensPerS: 1, powerW: 500, location: { latitudeDeg: 48, longitudeDeg: 8 } }]`;

it.skipIf(findChromium() === undefined)(
  'every page and download of a simulated run is labelled as simulated, and its replay fits a phone',
  async () => {
    const runs = scratch();
    const world = parseWorld(WORLD, 'lab.yaml') as WorldFile;
    for (const name of ['one', 'two']) {
      const shown = createReplayFolder(path.join(runs, name), world, 'lab.yaml');
      shown.conclude(simulateWorld(describeWorld(world, 'lab.yaml'), { witness: shown }));
    }
    const dashboard = await openDashboard(runs);
    onTestFinished(() => dashboard.close());
    const page = await dashboard.open({ reducedMotion: 'reduce' });
    page.setDefaultTimeout(120_000);
    const ofRun = ['/islands', `/islands/${LAB}`, '/energy', '/events', ''].map((part) => `/runs/one${part}`);
    for (const at of ['/', '/compare?runs=one,two', ...ofRun]) {
      await page.goto(dashboard.origin + at);
      expect(await page.locator('[data-simulated]').first().textContent(), at).toContain('simulated run');
    }
    const chart = page.getByRole('figure').last();
    const download = async (name: string) =>
      (await Promise.all([page.waitForEvent('download'), chart.getByRole('button', { name }).click()]))[0];
    const rows = parse(readFileSync(await (await download('CSV')).path()), { columns: true }) as {
      Simulated: string;
    }[];
    expect(rows.at(-1)!.Simulated).toContain('simulated machines in accelerated time');
    expect((await download('PNG')).suggestedFilename()).toMatch(/-simulated\.png$/);
    // The label must disappear after client-side navigation away from the run.
    await page.getByRole('link', { name: 'Heliotrope: all runs' }).click();
    await page.getByRole('heading', { name: 'Runs', exact: true }).waitFor();
    expect(await page.getByRole('note').count()).toBe(0);

    await page.setViewportSize({ width: 360, height: 740 });
    await page.goto(`${dashboard.origin}/runs/one/islands`);
    await page.getByRole('button', { name: 'Replay' }).waitFor();
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBeLessThanOrEqual(360);
    // The only island has used all of the run's energy, and its long name fits too.
    await page.getByRole('link', { name: LAB }).click();
    await page.getByRole('heading', { name: LAB }).waitFor();
    expect(await page.textContent('[data-figure="Energy"]')).toBe('500 Wh');
    expect((await dashboard.ask<{ energyWh: number }>('/v1/runs/one')).energyWh).toBeCloseTo(500);
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBeLessThanOrEqual(360);
  },
);
