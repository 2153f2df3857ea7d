/**
 * Takes screenshots of the dashboard's pages in light and dark themes at desktop and phone sizes, for the existing runs
 * and for an empty runs folder. It also renews docs/images/provider.png, which `--only provider` selects.
 *
 * Usage: npm run screenshots -- [--runs FOLDER] [--run NAME] [--only PAGE] [--out FOLDER]
 */
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { parseArgs } from 'node:util';
import { openDashboard } from '../test/open-dashboard.mjs';
import { shootProvider } from './provider-screenshot.mjs';

const root = path.resolve(import.meta.dirname, '../..');
const { values } = parseArgs({
  options: {
    runs: { type: 'string', default: path.join(root, 'runs') },
    run: { type: 'string', default: 'latest' },
    only: { type: 'string' },
    out: { type: 'string', default: path.join(root, '.heliotrope/screenshots') },
  },
});
const SCREENS = { desktop: { width: 1280, height: 800 }, phone: { width: 390, height: 844 } };

async function pagesOf({ ask }) {
  const runs = await ask('/v1/runs');
  if (runs.length === 0) return { 'runs-empty': '/' };
  const run = values.run === 'latest' ? runs[0].run : values.run;
  const { islands } = await ask(`/v1/runs/${run}/islands?most=1`);
  const pages = {
    runs: '/',
    run: `/runs/${run}`,
    'run-energy': `/runs/${run}?against=energy`,
    islands: `/runs/${run}/islands`,
    energy: `/runs/${run}/energy`,
    events: `/runs/${run}/events`,
    missing: '/runs/no-such-run',
  };
  if (islands.length > 0) pages.island = `/runs/${run}/islands/${islands[0].island}`;
  if (runs.length > 1) pages.compare = `/compare?runs=${runs.slice(0, 2).map((one) => one.run)}`;
  return pages;
}

async function shoot(dashboard) {
  const pages = Object.entries(await pagesOf(dashboard)).filter(([name]) => (values.only ?? name) === name);
  for (const colorScheme of ['light', 'dark'])
    for (const [screen, viewport] of Object.entries(SCREENS)) {
      const page = await dashboard.open({ colorScheme, viewport, reducedMotion: 'reduce' });
      page.on('console', (message) => {
        if (message.type() === 'error') process.stderr.write(`${page.url()}: ${message.text()}\n`);
      });
      page.on('pageerror', (error) => process.stderr.write(`${page.url()}: ${error.stack}\n`));
      for (const [name, at] of pages) {
        await page.goto(dashboard.origin + at);
        await page.waitForSelector('main h1, main [role=alert]');
        await page.waitForTimeout(700);
        const file = path.join(values.out, `${name}-${screen}-${colorScheme}.png`);
        await page.screenshot({ path: file, fullPage: true });
        process.stdout.write(`${path.relative(process.cwd(), file)}\n`);
      }
      await page.context().close();
    }
}

if ((values.only ?? 'provider') === 'provider') await shootProvider(path.join(root, 'docs/images/provider.png'));
mkdirSync(values.out, { recursive: true });
const empty = mkdtempSync(path.join(tmpdir(), 'heliotrope-empty-'));
for (const folder of values.only === 'provider' ? [] : [values.runs, empty]) {
  const dashboard = await openDashboard(folder);
  try {
    await shoot(dashboard);
  } finally {
    await dashboard.close();
  }
}
rmSync(empty, { recursive: true, force: true });
