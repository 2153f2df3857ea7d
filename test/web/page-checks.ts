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

/**
 * Lists the main actions that no scroll position of the page shows. Playwright's `click` is no such check, because it
 * also scrolls the areas within a page, which a user may not notice.
 */
const HIDDEN_ACTIONS = `(async () => {
  for (let i = 0; i < 2; i++) await new Promise(requestAnimationFrame);
  const isShown = (action) => {
    const { left, top, width, height } = action.getBoundingClientRect();
    return [top + 2, top + height - 2].every((y) => action.contains(document.elementFromPoint(left + width / 2, y)));
  };
  const before = scrollY;
  let hidden = [...(document.querySelector(':modal') ?? document).querySelectorAll('.primary, .start, [type=submit]')];
  for (let top = 0; hidden.length > 0 && top < document.documentElement.scrollHeight; top += 100) {
    scrollTo({ top, behavior: 'instant' });
    hidden = hidden.filter((action) => action.checkVisibility() && !isShown(action));
  }
  scrollTo({ top: before, behavior: 'instant' });
  return hidden.map((action) => action.textContent.trim());
})()`;

/** Asserts that scrolling the page shows each of its main actions, on a small laptop and on a phone. */
export async function expectActionsReachable(page: Page): Promise<void> {
  const before = page.viewportSize()!;
  for (const size of [
    { width: 1366, height: 650 },
    { width: 390, height: 660 },
  ]) {
    await page.setViewportSize(size);
    expect(await page.evaluate(HIDDEN_ACTIONS), `${page.url()} at ${size.width} × ${size.height}`).toEqual([]);
  }
  await page.setViewportSize(before);
}

/** Asserts that a page has no axe violations, no horizontal overflow and no hidden main action. */
export async function expectAccessible(page: Page): Promise<void> {
  for (const [colorScheme, rules] of [
    ['light', 'all'],
    ['dark', 'color'],
  ] as const) {
    await page.emulateMedia({ colorScheme });
    expect(await violationsIn(page, rules)).toEqual([]);
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBeLessThanOrEqual(page.viewportSize()!.width);
  }
  await expectActionsReachable(page);
}
