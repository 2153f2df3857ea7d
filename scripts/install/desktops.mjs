/**
 * Desktops for test/real/idle.test.ts: GNOME's Wayland compositor (mutter) with a D-Bus daemon, and an X server (Xvfb)
 * with xprintidle. Offers to install missing Debian packages.
 *
 * Usage: node scripts/install/desktops.mjs     exit status 0 when all are installed
 */
import { existsSync } from 'node:fs';
import path from 'node:path';
import { installPackage } from './debian.mjs';

/** Program to Debian package. */
const PACKAGES = {
  mutter: 'mutter',
  'dbus-daemon': 'dbus-daemon',
  busctl: 'systemd',
  Xvfb: 'xvfb',
  xprintidle: 'xprintidle',
};

const isInstalled = (name) =>
  (process.env.PATH ?? '').split(path.delimiter).some((folder) => existsSync(path.join(folder, name)));

export const missingDesktopPrograms = () => Object.keys(PACKAGES).filter((name) => !isInstalled(name));

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  for (const name of missingDesktopPrograms()) installPackage(PACKAGES[name], 'the tests of idle detection');
  const missing = missingDesktopPrograms();
  process.stdout.write(missing.length === 0 ? 'mutter and Xvfb are installed.\n' : `Missing: ${missing.join(', ')}.\n`);
  process.exitCode = missing.length === 0 ? 0 : 1;
}
