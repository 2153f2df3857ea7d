/**
 * Installs pymodbus, pysunspec2 and huawei-solar from PyPI into .heliotrope/modbus, for test/real/modbus.test.ts.
 *
 * Usage: node scripts/install/modbus-server.mjs     exit status 0 when they are installed, 1 when they could not be
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

const PACKAGES = ['pymodbus==3.16.3', 'pysunspec2==1.3.7', 'huawei-solar==3.0.7'];
/** huawei-solar needs Python 3.12 or newer. */
const PYTHONS = ['python3', 'python3.14', 'python3.13', 'python3.12'];

const folder = path.resolve(import.meta.dirname, '../../.heliotrope/modbus');
const python = path.join(folder, 'bin/python');
const stamp = path.join(folder, 'installed-versions');

/** @returns {string | undefined} a Python with the packages, if this script has installed them */
export const findModbusPython = () =>
  existsSync(stamp) && readFileSync(stamp, 'utf8') === PACKAGES.join(' ') ? python : undefined;

const succeeds = (stdio, command, ...args) => spawnSync(command, args, { stdio }).status === 0;

function install() {
  const base = PYTHONS.find((name) => succeeds('ignore', name, '-c', 'import sys; assert sys.version_info >= (3, 12)'));
  const create =
    base === undefined
      ? [
          'micromamba',
          'create',
          '--yes',
          '--quiet',
          '--prefix',
          folder,
          '--channel',
          'conda-forge',
          'python=3.13',
          'pip',
        ]
      : [base, '-m', 'venv', '--clear', folder];
  if (!succeeds('inherit', ...create))
    return `${create[0]} could not create ${folder}. The Modbus tests need Python 3.12 or newer, or micromamba.`;
  if (!succeeds('inherit', python, '-m', 'pip', 'install', '--quiet', '--no-compile', ...PACKAGES))
    return `pip could not install ${PACKAGES.join(', ')}.`;
  writeFileSync(stamp, PACKAGES.join(' '));
  return undefined;
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  const problem = findModbusPython() === undefined ? install() : undefined;
  process.stdout.write(`${problem ?? `${PACKAGES.join(', ')}: ${python}`}\n`);
  process.exitCode = problem === undefined ? 0 : 1;
}
