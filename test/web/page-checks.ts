import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import type { AxeResults } from 'axe-core';
import type { Page } from 'playwright-core';
import { expect } from 'vitest';

const AXE = readFileSync(createRequire(import.meta.url).resolve('axe-core/axe.min.js'), 'utf8');

/** Runs axe in a page. A theme changes only colors, so a second theme needs only the rules on color. */
export async function violationsIn(page: Page, rules: 'all' | 'color' = 'all'): Promise<readonly string[]> {
  if (await page.evaluate("typeof axe === 'undefined'")) await page.evaluate(AXE);
  const options = {
    resultTypes: ['violations'],
    ...(rules === 'color' && { runOnly: ['color-contrast', 'link-in-text-block'] }),
  };
  // The other results are large, and slow to copy out of the page.
  const violations = await page.evaluate<AxeResults['violations']>(
    `axe.run(${JSON.stringify(options)}).then((results) => results.violations)`,
  );
  return violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ html }) => html).join(' ')}`);
}

/** Asserts that a page has no axe violations and no horizontal overflow, in the light and the dark theme. */
export async function expectAccessible(page: Page): Promise<void> {
  for (const [colorScheme, rules] of [
    ['light', 'all'],
    ['dark', 'color'],
  ] as const) {
    await page.emulateMedia({ colorScheme });
    expect(await violationsIn(page, rules)).toEqual([]);
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBeLessThanOrEqual(page.viewportSize()!.width);
  }
}
