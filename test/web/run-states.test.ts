/** A served run's pages say what is so while it is paused, stopped, resumed and cut off. */
import { readFileSync } from 'node:fs';
import path from 'node:path';
import type { Page } from 'playwright-core';
import { expect, it, onTestFinished } from 'vitest';
import { buildWeb } from '../../scripts/build/build-web.mjs';
import { findChromium } from '../../scripts/install/chromium.mjs';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import type { Summary } from '../../src/coordinator/report/summary.ts';
import { linkIn, run, scratch, startWarm, tinyRun } from '../e2e/command.ts';
import { SLOW_STEPS } from '../slow-steps.ts';

async function confirm(page: Page, name: string): Promise<void> {
  await page.getByRole('button', { name, exact: true }).first().click();
  await page.getByRole('dialog').getByRole('button', { name, exact: true }).click();
  await page.getByRole('dialog').waitFor({ state: 'hidden' });
}

it.skipIf(findChromium() === undefined)(
  'shows the current model, contributors and energy of a paused run, also after an earlier stop',
  async () => {
    await buildWeb();
    const folder = scratch();
    const publish = { page: { goal: 'A test.', checkpoints: true } };
    const file = tinyRun(folder, 'open', { islands: 1, outer: {}, stop: { totalSteps: 100_000 }, publish });
    const serve = (...args: string[]) => {
      const host = startWarm(['serve', ...args], folder);
      onTestFinished(() => host.child.kill('SIGKILL'));
      return host;
    };
    const stored = (): Summary => JSON.parse(readFileSync(path.join(folder, 'runs/open/summary.json'), 'utf8'));
    const browser = await launchChromium();
    onTestFinished(() => browser.close());
    const open = async (link: string): Promise<Page> => {
      const page = await browser.newPage({ reducedMotion: 'reduce' });
      page.setDefaultTimeout(300_000);
      await page.goto(link);
      return page;
    };

    // A friend's browser trains until the run is stopped, and can start again when it is resumed.
    const first = serve(file, '--port', '0');
    await first.said(/heliotrope join '/);
    const invitation = linkIn(first.stderr());
    const friend = await open(invitation);
    await friend.getByText(/may also upload up to [\d.]+ [kM]B of optimizer state/).waitFor();
    await friend.getByRole('button', { name: 'Start' }).click();
    await friend.getByText(/It has contributed to/).waitFor();
    first.child.kill('SIGINT');
    await first.done;
    const stopped = stored().work!.steps;
    await friend.getByRole('heading', { name: 'The host cannot be reached' }).waitFor();

    const second = serve('--resume', 'open');
    await second.said(/#open=\S+/);
    const page = await open(/http\S+#open=\S+/.exec(second.stderr())![0]);
    await page.goto(new URL('/runs/open', page.url()).href);
    await friend.getByRole('heading', { name: /Your browser is training/ }).waitFor();
    await confirm(page, 'Stop');
    await second.done;
    await friend.getByRole('heading', { name: 'The run was stopped.' }).waitFor();
    const third = serve('--resume', 'open');
    await third.said(/#open=\S+/);
    await friend.getByRole('button', { name: 'Start' }).waitFor();

    const island = startWarm(['join', invitation, '--threads', '1', '--public-name', 'Attic'], folder, SLOW_STEPS);
    onTestFinished(() => island.child.kill('SIGKILL'));
    const visitor = await open(new URL('/public/open', invitation).href);
    await visitor.getByRole('cell', { name: 'Attic' }).waitFor();
    const energyWh = async (): Promise<number> =>
      (await (await fetch(new URL('/v1/public/open', invitation))).json()).energy.wh;
    const before = await energyWh();

    await page.goto(/http\S+#open=\S+/.exec(third.stderr())![0]);
    await page.goto(new URL('/runs/open', page.url()).href);
    await confirm(page, 'Pause');
    await page.getByRole('button', { name: 'Resume', exact: true }).first().waitFor();
    const { work, validationLoss, best } = stored();
    const steps = work!.steps.toLocaleString('en-US');
    expect(work!.steps).toBeGreaterThan(stopped);
    await page.locator('[data-figure="Validation loss"]', { hasText: validationLoss.after!.toFixed(3) }).waitFor();
    await page.getByRole('link', { name: 'GGUF', exact: true }).waitFor();
    await page.getByRole('region', { name: 'Try it' }).waitFor();
    await page.getByRole('link', { name: 'Islands' }).click();
    await page.getByRole('table', { name: 'Islands' }).waitFor();
    await page.getByText('1 paused').waitFor();
    const status = await run(['status', 'open'], folder);
    expect([status.status, status.stdout]).toEqual([0, expect.stringContaining(`step ${steps} of 100,000`)]);

    await visitor.reload();
    await visitor.getByText(`Step ${steps} of 100,000`).waitFor();
    await visitor.getByRole('cell', { name: 'Attic' }).waitFor();
    await visitor.getByText(`Step ${(best?.step ?? work!.steps).toLocaleString('en-US')}, saved`).waitFor();
    expect(await energyWh()).toBeGreaterThanOrEqual(before);

    await page.goBack();
    await confirm(page, 'Resume');
    await friend.reload();
    await friend.getByRole('button', { name: 'Start' }).click();
    await friend.getByRole('heading', { name: /Your browser is (training|ready)/ }).waitFor();
    third.child.kill('SIGKILL');
    await friend.getByRole('heading', { name: 'The host cannot be reached' }).waitFor();
  },
  900_000,
);
