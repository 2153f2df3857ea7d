/**
 * Installs the oldest Python that Heliotrope supports, with PyTorch, into `.heliotrope/oldest-python` (several GB). It
 * runs torchtitan, which fails on the newest. Needs micromamba.
 *
 * Usage: node scripts/install/oldest-python.mjs     installs it if it is missing; exit status 0 when it is available
 */
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { MIN_PYTHON, PACKAGES } from '../../src/ml/accelerator/install/builds.ts';
import { installWithUv } from './uv.mjs';

const root = path.resolve(import.meta.dirname, '../..');
const folder = path.join(root, '.heliotrope/oldest-python');
const stamp = path.join(folder, 'installed-versions');
const python = path.join(folder, 'bin/python');
const INTERPRETER = `python=3.${MIN_PYTHON}`;
const REQUIREMENTS = ['--editable', `${path.join(root, 'python')}[torch,hf]`, ...PACKAGES, 'pytest'];

/** @returns {string} the interpreter */
export function installOldestPython() {
  const wanted = [INTERPRETER, ...REQUIREMENTS].join(' ');
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === wanted) return python;
  rmSync(folder, { recursive: true, force: true });
  const where = ['--prefix', folder, '--override-channels', '--channel', 'conda-forge'];
  execFileSync('micromamba', ['create', '--yes', '--quiet', ...where, INTERPRETER, 'pip'], { stdio: 'inherit' });
  if (!installWithUv(python, REQUIREMENTS)) throw new Error(`PyTorch could not be installed into ${folder}.`);
  writeFileSync(stamp, wanted);
  return python;
}

if (import.meta.main) console.log(`Python 3.${MIN_PYTHON}: ${installOldestPython()}`);
