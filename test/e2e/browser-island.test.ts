import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import type { LiveRecord, ServeLine } from '../../src/coordinator/report/records.ts';
import { SLOW_STEPS } from '../slow-steps.ts';
import { startWarm, type WarmCommand } from './command.ts';

/** A browser joins by link and trains next to a full island. The run continues when the tab is closed. */

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-browser-island-'));
const commands: WarmCommand[] = [];
let browser: Browser;

beforeAll(async () => {
  await buildWeb();
  browser = await launchChromium();
});
afterAll(async () => {
  await browser?.close();
  for (const { child } of commands) child.kill('SIGINT');
  await Promise.all(commands.map(({ done }) => done));
  rmSync(home, { recursive: true, force: true });
});

function start(args: readonly string[], env: NodeJS.ProcessEnv = {}): WarmCommand {
  commands.push(startWarm(args, home, env));
  return commands.at(-1)!;
}

/** The output lines of `serve --jsonl`. */
class Lines {
  readonly #serve: WarmCommand;
  readonly #lines: ServeLine[] = [];

  constructor(serve: WarmCommand) {
    this.#serve = serve;
  }

  async first<T>(find: (line: ServeLine) => T | undefined): Promise<T> {
    const look = (): T | undefined => {
      const added = this.#serve.stdout().split('\n').slice(this.#lines.length, -1);
      this.#lines.push(...added.map((line) => JSON.parse(line) as ServeLine));
      return this.#lines.map(find).find((found) => found !== undefined);
    };
    return (await vi.waitUntil(look, { timeout: 400_000, interval: 100 })) as T;
  }

  record(find: (record: LiveRecord) => boolean): Promise<LiveRecord> {
    return this.first((line) => (line.kind === 'record' && find(line.record) ? line.record : undefined));
  }
}

const figure = async (page: Page, name: string): Promise<string> =>
  (await page.locator(`[data-figure="${name}"]`).textContent()) ?? '';

describe.skipIf(findChromium() === undefined)('a browser with an invitation', () => {
  let serve: WarmCommand;
  let lines: Lines;
  let invitation: string;

  beforeAll(async () => {
    const words = Array.from({ length: 30_000 }, (_, i) => ['sun', 'wind', 'rain', 'night'][(i * 7) % 4]).join(' ');
    writeFileSync(path.join(home, 'words.txt'), words);
    const run = { data: './words.txt', model: { layers: 1, width: 32, heads: 2 }, context: 16, batch: 4, islands: 2 };
    // The step limit is never reached: the test stops the run.
    writeFileSync(path.join(home, 'seen.yaml'), JSON.stringify({ ...run, stop: { steps: 100_000 } }));
    serve = start(['serve', 'seen.yaml', '--port', '0', '--jsonl']);
    lines = new Lines(serve);
    ({ invitation } = await lines.first((line) => (line.kind === 'serving' ? line : undefined)));
  });

  // The next test ends the run.
  it('shows an error for a truncated link', async () => {
    const page = await browser.newPage({ reducedMotion: 'reduce' });
    await page.goto(invitation.slice(0, -20));
    await page.getByRole('alert').waitFor();
    expect(await page.getByRole('alert').textContent()).toMatch(/invitation/i);
    expect(await page.getByRole('button', { name: 'Start' }).count()).toBe(0);
    await page.close();
  });

  it('trains next to a full island, has its updates merged, and can leave without stopping the run', async () => {
    start(['join', invitation, '--name', 'node', '--threads', '1', '--quiet'], SLOW_STEPS);

    const page = await browser.newPage({ reducedMotion: 'reduce' });
    const faults: string[] = [];
    page.on('pageerror', (error) => faults.push(String(error)));
    const fetched: string[] = [];
    page.on('response', (response) => response.ok() && fetched.push(response.url()));
    await page.goto(invitation);
    await page.getByText(/Model updates/).waitFor();
    await page.getByRole('button', { name: 'Start' }).click();

    const merged = await lines.record(
      (record) =>
        record.kind === 'merge' &&
        ['node', 'browser'].every((who) => record.contributions.some(({ island }) => island.startsWith(who))),
    );
    await page.getByText(/It has contributed to/).waitFor();
    // The page polls the run's totals every few seconds.
    await expect.poll(() => figure(page, 'Your share of the run')).toMatch(/%$/);
    await page.getByText(/validation loss went from/).waitFor({ timeout: 120_000 });

    // When the user pauses, the island becomes `away` and merges do not wait for it.
    await page.getByRole('button', { name: 'Pause' }).click();
    await lines.record(
      (record) => record.kind === 'island' && record.island.startsWith('browser') && record.status === 'away',
    );
    await page.getByText('Paused by you until you resume it.').waitFor();
    await page.getByRole('button', { name: 'Resume' }).click();
    await page.getByText(/It has contributed to/).waitFor();

    await page.close();
    await lines.record(
      (record) => record.kind === 'island' && record.island.startsWith('browser') && record.status === 'gone',
    );
    const { atS } = merged;
    await lines.record((record) => record.kind === 'merge' && record.atS > atS && record.contributions.length === 1);
    expect(faults).toEqual([]);
    expect(fetched).toContainEqual(expect.stringContaining('/data/rows/'));
    serve.child.kill('SIGINT');
    const summary = await lines.first((line) => (line.kind === 'result' ? line.summary : undefined));
    expect(summary.islandDetails.map(({ island }) => island.split('-')[0]).toSorted()).toEqual(['browser', 'node']);
    // A loss that only the remaining island has measured is not the reported one.
    const { before, after } = summary.validationLoss.onIslands ?? summary.validationLoss;
    expect(after!).toBeLessThan(before! - 1);
  });
});
