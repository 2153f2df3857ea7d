/** Installs Debian packages for the tests. A package changes the system and may start a service, so it needs consent. */
import { spawnSync } from 'node:child_process';
import { readSync, writeSync } from 'node:fs';
import { isatty } from 'node:tty';

/** @type {(command: string) => boolean} */
function hasConsent(command) {
  const setting = process.env.HELIOTROPE_INSTALL_PACKAGES;
  if (setting) return setting === '1';
  if (process.env.CI === 'true') return true;
  if (!isatty(0) || !isatty(1)) return false;
  writeSync(1, `Run \`${command}\`? The package may start a system service. [y/N] `);
  const answer = Buffer.alloc(256);
  return /^y(es)?$/i.test(answer.toString('utf8', 0, readSync(0, answer)).trim());
}

/**
 * Installs a package if the user agrees on the terminal, or if HELIOTROPE_INSTALL_PACKAGES=1 or CI=true is set.
 * Otherwise prints the command. Does not throw on failure; callers check for the program.
 *
 * @type {(name: string, purpose: string) => void}
 */
export function installPackage(name, purpose) {
  writeSync(1, `${name} is needed for ${purpose}.\n`);
  if (spawnSync('apt-get', ['--version']).status !== 0) {
    writeSync(1, 'Install it with the package manager of this system.\n');
    return;
  }
  const sudo = process.getuid?.() === 0 ? [] : ['sudo'];
  const install = ['install', '--no-install-recommends', name];
  const command = [...sudo, 'apt-get', ...install].join(' ');
  if (!hasConsent(command)) {
    writeSync(1, `It was not installed. Run \`${command}\`, or set HELIOTROPE_INSTALL_PACKAGES=1.\n`);
    return;
  }
  const [program, ...words] = [...sudo, 'env', 'DEBIAN_FRONTEND=noninteractive', 'apt-get', '-qq', '--yes'];
  /** @type {(args: readonly string[], errors: 'ignore' | 'inherit') => boolean} */
  const aptGet = (args, errors) =>
    spawnSync(program, [...words, ...args], { stdio: ['ignore', 'ignore', errors] }).status === 0;
  // An update takes seconds, and only missing or outdated package lists need one.
  if (!aptGet(install, 'ignore') && aptGet(['update'], 'inherit')) aptGet(install, 'inherit');
}
