/** Opens the provider's page in Chromium. With HELIOTROPE_SCREENSHOTS=FOLDER, `check` also saves screenshots. */
import path from 'node:path';
import type { Page } from 'playwright-core';
import { expect, onTestFinished } from 'vitest';
import { launchChromium } from '../../scripts/test/launch-chromium.mjs';
import { type Running, start } from '../e2e/command.ts';
import { expectActionsReachable, violationsIn } from './page-checks.ts';

export const SCREENSHOTS = process.env.HELIOTROPE_SCREENSHOTS;
export const TIMEOUT_MS = 300_000;

/** Checks accessibility and overflow, in the dark on a phone and in the light on a desktop. */
export async function check(page: Page, name: string): Promise<void> {
  for (const [width, colorScheme, isChecked] of [
    [390, 'light', false],
    [390, 'dark', true],
    [1280, 'dark', false],
    [1280, 'light', true],
  ] as const) {
    if (!isChecked && SCREENSHOTS === undefined) continue;
    await page.setViewportSize({ width, height: 800 });
    await page.emulateMedia({ colorScheme });
    if (SCREENSHOTS !== undefined)
      await page.screenshot({ path: path.join(SCREENSHOTS, `${name}-${width}-${colorScheme}.png`), fullPage: true });
    if (!isChecked) continue;
    expect(await violationsIn(page), name).toEqual([]);
    expect(await page.evaluate('document.documentElement.scrollWidth'), name).toBeLessThanOrEqual(width);
  }
  await expectActionsReachable(page);
}

/** Starts `heliotrope provide` with one training thread, and waits for its sign-in link. */
export async function startProvider(
  args: readonly string[],
  folder: string,
  environment: NodeJS.ProcessEnv = {},
): Promise<Running & { readonly link: string }> {
  const provider = start(['provide', ...args], folder, { HELIOTROPE_THREADS: '1', ...environment });
  onTestFinished(() => void provider.child.kill('SIGKILL'));
  let printed = '';
  provider.child.stdout!.on('data', (text) => {
    printed += text;
  });
  await expect.poll(() => printed, { timeout: TIMEOUT_MS }).toMatch(/http:\/\/127\.0\.0\.1:\d+\/#open=\S+\n/);
  return { ...provider, link: /http\S+/.exec(printed)![0] };
}

export async function openHomePage(link: string) {
  const browser = await launchChromium();
  onTestFinished(() => browser.close());
  const page = await (await browser.newContext({ reducedMotion: 'reduce' })).newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
  const errors: string[] = [];
  page.on('pageerror', (error) => errors.push(String(error)));
  await page.goto(link);
  return {
    page,
    errors,
    press: (name: string) => page.getByRole('button', { name, exact: true }).click(),
    sees: (name: string | RegExp) => page.getByRole('heading', { level: 1, name }).waitFor(),
  };
}
