/**
 * Installs Google's `dp-accounting` from PyPI into an environment of its own, because it pins old dependencies.
 *
 * Usage: node scripts/install/dp-accounting.mjs     installs it if it is missing; exit status 0 when it is available
 */
import { execFileSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { installWithUv } from './uv.mjs';

const VERSION = '0.7.0';
/** Its dependencies without dm-tree, which only its own tests import, and which has no wheel for Python 3.15. */
const IMPORTED = ['absl-py<3', 'attrs<24', 'mpmath~=1.2', 'numpy<3', 'scipy~=1.7', 'typing-extensions~=4.9.0'];

/** @returns {string} a Python that has `dp_accounting` */
export function installDpAccounting() {
  const folder = path.resolve(import.meta.dirname, '../../.heliotrope/dp-accounting', VERSION);
  const isWindows = process.platform === 'win32';
  const python = path.join(folder, isWindows ? 'Scripts/python.exe' : 'bin/python');
  const marker = path.join(folder, 'installed');
  if (existsSync(marker)) return python;
  execFileSync(isWindows ? 'python' : 'python3', ['-m', 'venv', '--clear', '--without-pip', folder], {
    stdio: 'inherit',
  });
  if (!installWithUv(python, IMPORTED) || !installWithUv(python, ['--no-deps', `dp-accounting==${VERSION}`]))
    throw new Error('dp-accounting could not be installed.');
  writeFileSync(marker, '');
  return python;
}

if (import.meta.main) console.log(`dp-accounting: ${installDpAccounting()}`);
