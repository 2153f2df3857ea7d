/** Starts headless Chromium for pages that need no GPU. */
import { chromium } from 'playwright-core';
import { findChromium } from '../install/chromium.mjs';

const DISABLED_FEATURES = [
  // Chromium would render these hidden parts of its own window for every context, which costs more than most pages.
  ...['WebUIOmniboxPopup', 'WebUIOmniboxAimPopup'],
  // This list replaces Playwright's. These entries of it keep navigation predictable and prevent outside requests.
  ...['AvoidUnnecessaryBeforeUnloadCheckSync', 'DestroyProfileOnBrowserClose', 'PaintHolding', 'HttpsUpgrades'],
  ...['HttpsFirstBalancedModeAutoEnable', 'ThirdPartyStoragePartitioning', 'AvoidCorsURLLoaderRestartOnRedirect'],
  ...['LensOverlay', 'MediaRouter', 'OptimizationHints', 'NetworkTimeServiceQuerying', 'AimEnabled'],
  'PreconnectToSearch',
];

/** @throws Error when Chromium is not installed; `npm test` installs it where it can */
export async function launchChromium() {
  const executablePath = findChromium();
  if (executablePath === undefined)
    throw new Error('Chromium was not found: node scripts/install/chromium.mjs installs it.');
  // On a machine without a GPU, Chromium would emulate one, which is slower than drawing directly.
  const withoutGpu = ['--disable-gpu', '--disable-software-rasterizer'];
  return chromium.launch({
    executablePath,
    args: ['--no-sandbox', ...withoutGpu, `--disable-features=${DISABLED_FEATURES.join(',')}`],
  });
}
