/**
 * Finds Chromium for the browser tests, and offers to install Debian's package if it is missing.
 *
 * Usage: node scripts/install/chromium.mjs     exit status 0 if it is available, otherwise 1
 */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { installPackage } from './debian.mjs';

const PLACES = [
  '/Applications/Chromium.app/Contents/MacOS/Chromium',
  '/Applications/Google Chrome.app/Contents/MacOS/Google Chrome',
  'C:\\Program Files\\Google\\Chrome\\Application\\chrome.exe',
];
const NAMES = ['chromium', 'chromium-browser', 'google-chrome', 'google-chrome-stable'];

/** The path of an installed Chromium or Chrome. HELIOTROPE_CHROMIUM overrides it. */
export function findChromium() {
  const onPath = (process.env.PATH ?? '')
    .split(path.delimiter)
    .flatMap((folder) => NAMES.map((name) => path.join(folder, name)));
  return [process.env.HELIOTROPE_CHROMIUM, ...onPath, ...PLACES].find(
    (file) => file !== undefined && file !== '' && existsSync(file),
  );
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  if (findChromium() === undefined) installPackage('chromium', 'the browser tests');
  const found = findChromium();
  process.stdout.write(
    found === undefined
      ? 'No Chromium: the browser tests are skipped. Install it, or set HELIOTROPE_CHROMIUM to its path.\n'
      : `Chromium: ${found}\n`,
  );
  process.exitCode = found === undefined ? 1 : 0;
}
