import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { gzipSync } from 'node:zlib';
import type { Page } from 'playwright-core';
import { type OpenDashboard, openDashboard } from '../../scripts/test/open-dashboard.mjs';
import { type Figure, median } from '../common/figures.ts';

/** Page performance in headless Chromium, for a run with a million steps and 10,000 islands. */

const ROUNDS = 5;
const FRAMES = 240;
const SCRIPT_BYTES = `performance.getEntriesByType('resource')
  .reduce((sum, { name, encodedBodySize }) => sum + (name.endsWith('.js') ? encodedBodySize : 0), 0)`;

/** @param runs a folder that contains a run named `week` */
export async function pages(runs: string, short: boolean): Promise<readonly Figure[]> {
  const open = await openDashboard(runs);
  try {
    return [bundle(), ...(await opening(open, short ? 2 : ROUNDS)), ...(await scrolling(open))];
  } finally {
    await open.close();
  }
}

const figure = (id: string, value: number, unit: string, max: number, note: string): Figure => ({
  id,
  value,
  unit,
  target: `≤ ${max} ${unit}`,
  met: value <= max,
  note,
});

/** Gzipped size of all dashboard scripts and styles; each page loads a subset. Excludes the browser island's page. */
function bundle(): Figure {
  const folder = path.resolve(import.meta.dirname, '../../dist/web');
  const found = new Set<string>();
  const visit = (text: string): void => {
    for (const [name] of text.matchAll(/[\w.-]+\.(?:js|css)\b/g)) {
      const file = path.join(folder, 'assets', name);
      if (found.has(file) || !existsSync(file)) continue;
      found.add(file);
      visit(readFileSync(file, 'utf8'));
    }
  };
  visit(readFileSync(path.join(folder, 'index.html'), 'utf8'));
  const kilobytes = [...found].reduce((sum, file) => sum + gzipSync(readFileSync(file)).length, 0) / 1000;
  // Pages load on demand, so the limit applies to `page.first-scripts`.
  return {
    id: 'page.bundle',
    value: kilobytes,
    unit: 'kB',
    target: null,
    met: null,
    note: 'all pages, gzip; the font adds 35 kB',
  };
}

/** Returns a function that reads the page's main-thread CPU time since this call, in milliseconds. */
async function cpuClock(page: Page): Promise<() => Promise<number>> {
  const session = await page.context().newCDPSession(page);
  await session.send('Performance.enable', { timeDomain: 'threadTicks' });
  const taskMs = async (): Promise<number> => {
    const { metrics } = await session.send('Performance.getMetrics');
    return 1000 * (metrics.find(({ name }) => name === 'TaskDuration')?.value ?? Number.NaN);
  };
  const before = await taskMs();
  return async () => (await taskMs()) - before;
}

async function opening({ open, origin }: OpenDashboard, rounds: number): Promise<Figure[]> {
  const paints: number[] = [];
  const charts: number[] = [];
  const scripts: number[] = [];
  for (let round = 0; round < rounds; round++) {
    const page = await open({ viewport: { width: 1280, height: 800 } });
    await page.goto(origin);
    await page.locator('main h1').waitFor();
    paints.push(await page.evaluate<number>("performance.getEntriesByName('first-contentful-paint')[0].startTime"));
    scripts.push(await page.evaluate<number>(SCRIPT_BYTES));
    await page.goto(`${origin}/runs/week`);
    await page.locator('figure canvas').first().waitFor();
    charts.push(await page.evaluate<number>('performance.now()'));
    await page.context().close();
  }
  return [
    figure('page.first-scripts', Math.max(...scripts) / 1000, 'kB', 150, 'scripts that the run list loads, gzip'),
    figure('page.first-paint', median(paints), 'ms', 1_000, 'run list, cold cache'),
    figure('page.run-of-1M-steps', median(charts), 'ms', 1_000, 'until the loss curve is drawn, cold cache'),
  ];
}

async function scrolling({ open, origin }: OpenDashboard): Promise<Figure[]> {
  const page = await open({ viewport: { width: 1280, height: 800 } });
  await page.goto(`${origin}/runs/week/islands`);
  await page.getByRole('link', { name: 'island-0', exact: true }).waitFor();
  const sinceMs = await cpuClock(page);
  const times = await page.evaluate<number[]>(`new Promise((resolve) => {
    const list = document.querySelector('[role=rowgroup]');
    const times = [];
    const frame = (now) => {
      times.push(now);
      list.scrollTop += 400;
      if (times.length > ${FRAMES}) resolve(times);
      else requestAnimationFrame(frame);
    };
    requestAnimationFrame(frame);
  })`);
  const frames = times
    .slice(1)
    .map((time, i) => time - times[i]!)
    .toSorted((a, b) => a - b);
  const workMs = (await sinceMs()) / FRAMES;
  await page.context().close();
  const p95 = frames[Math.floor(0.95 * frames.length)]!;
  return [
    figure('page.scroll-work', workMs, 'ms', 60, 'main-thread CPU time per frame, independent of other load'),
    figure('page.scroll-frame', p95, 'ms', 60, `10,000 islands, 95th percentile of ${FRAMES} frames`),
    {
      ...figure('page.scroll-frame-longest', frames.at(-1)!, 'ms', 60, 'longest frame'),
      target: null,
      met: null,
    },
  ];
}
