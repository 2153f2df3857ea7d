import type { ChildProcess } from 'node:child_process';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import type { LiveRecord, ServeLine } from '../../src/report/records.ts';
import { SLOW_STEPS } from '../slow-steps.ts';
import { start as startCommand } from './command.ts';

/** A browser joins by link and trains next to a full island. The run continues when the tab is closed. */

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-browser-island-'));
const processes: ChildProcess[] = [];
let browser: Browser;

beforeAll(async () => {
  await buildWeb();
  browser = await launchChromium();
});
afterAll(async () => {
  await browser?.close();
  for (const each of processes) each.kill('SIGKILL');
  rmSync(home, { recursive: true, force: true });
});

const start = (...args: readonly string[]): ChildProcess => {
  const { child } = startCommand(['--runs', path.join(home, 'runs'), ...args], home, SLOW_STEPS);
  processes.push(child);
  return child;
};

/** Collects the output lines of `serve --jsonl` as they arrive. */
class Lines {
  readonly #lines: ServeLine[] = [];
  readonly #waiting = new Set<() => void>();

  constructor({ stdout }: ChildProcess) {
    let rest = '';
    stdout!.setEncoding('utf8').on('data', (text: string) => {
      const lines = (rest + text).split('\n');
      rest = lines.pop()!;
      this.#lines.push(...lines.map((line) => JSON.parse(line) as ServeLine));
      for (const look of this.#waiting) look();
    });
  }

  first<T>(find: (line: ServeLine) => T | undefined): Promise<T> {
    return new Promise((resolve) => {
      const look = (): void => {
        for (const line of this.#lines) {
          const found = find(line);
          if (found === undefined) continue;
          this.#waiting.delete(look);
          return resolve(found);
        }
      };
      this.#waiting.add(look);
      look();
    });
  }

  record(find: (record: LiveRecord) => boolean): Promise<LiveRecord> {
    return this.first((line) => (line.kind === 'record' && find(line.record) ? line.record : undefined));
  }
}

const figure = async (page: Page, name: string): Promise<string> =>
  (await page.locator(`[data-figure="${name}"]`).textContent()) ?? '';

describe.skipIf(findChromium() === undefined)('a browser with an invitation', () => {
  it('trains next to a full island, has its updates merged, and can leave without stopping the run', async () => {
    const words = Array.from({ length: 30_000 }, (_, i) => ['sun', 'wind', 'rain', 'night'][(i * 7) % 4]).join(' ');
    writeFileSync(path.join(home, 'words.txt'), words);
    const run = { data: './words.txt', model: { layers: 1, width: 32, heads: 2 }, context: 16, batch: 4, islands: 2 };
    // The step limit is never reached: the test stops the run.
    writeFileSync(path.join(home, 'seen.yaml'), JSON.stringify({ ...run, stop: { steps: 100_000 } }));
    const serve = start('serve', 'seen.yaml', '--port', '0', '--jsonl');
    const lines = new Lines(serve);
    const { invitation } = await lines.first((line) => (line.kind === 'serving' ? line : undefined));
    start('join', invitation, '--name', 'node', '--threads', '1', '--quiet');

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
    serve.kill('SIGINT');
    const summary = await lines.first((line) => (line.kind === 'result' ? line.summary : undefined));
    expect(summary.islandDetails.map(({ island }) => island.split('-')[0]).toSorted()).toEqual(['browser', 'node']);
    expect(summary.validationLoss.after!).toBeLessThan(summary.validationLoss.before! - 1);
  });

  it('shows an error for a truncated link', async () => {
    const page = await browser.newPage({ reducedMotion: 'reduce' });
    writeFileSync(path.join(home, 'words2.txt'), 'one two three four five six seven '.repeat(800));
    const run = { data: './words2.txt', model: { layers: 1, width: 16, heads: 1 }, context: 16, batch: 2, islands: 1 };
    writeFileSync(path.join(home, 'cut.yaml'), JSON.stringify(run));
    const serve = start('serve', 'cut.yaml', '--port', '0', '--jsonl');
    const { invitation } = await new Lines(serve).first((line) => (line.kind === 'serving' ? line : undefined));
    await page.goto(invitation.slice(0, -20));
    await page.getByRole('alert').waitFor();
    expect(await page.getByRole('alert').textContent()).toMatch(/invitation/i);
    expect(await page.getByRole('button', { name: 'Start' }).count()).toBe(0);
    await page.close();
    serve.kill('SIGINT');
  });
});
