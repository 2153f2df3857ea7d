/**
 * Installs the optional GPU kernels from PyPI into .heliotrope/kernels, for test/real/kernels.test.ts. They stay out of
 * .heliotrope/python, where transformers would import them in every test.
 *
 * Usage: node scripts/install/kernels.mjs     exit status 0 when they are installed, 1 when they could not be
 */
import { spawnSync } from 'node:child_process';
import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { KERNEL_PACKAGES } from '../../src/ml/accelerator/install/builds.ts';
import { PYTHON } from './python.mjs';

const folder = path.resolve(import.meta.dirname, '../../.heliotrope/kernels');
const stamp = path.join(folder, 'installed-versions');

/** @returns {string | undefined} the folder to add to PYTHONPATH, if this script has installed the packages */
export const findKernels = () =>
  existsSync(stamp) && readFileSync(stamp, 'utf8') === KERNEL_PACKAGES.join(' ') ? folder : undefined;

function install() {
  rmSync(folder, { recursive: true, force: true });
  const args = ['-m', 'pip', 'install', '--quiet', '--no-deps', '--no-compile', '--target', folder, ...KERNEL_PACKAGES];
  if (spawnSync(PYTHON, args, { stdio: 'inherit' }).status !== 0)
    return `pip could not install ${KERNEL_PACKAGES.join(', ')}. Run \`npm run pytorch\` first.`;
  writeFileSync(stamp, KERNEL_PACKAGES.join(' '));
  return undefined;
}

if (import.meta.main ?? process.argv[1] === import.meta.filename) {
  const problem = findKernels() === undefined ? install() : undefined;
  process.stdout.write(`${problem ?? `${KERNEL_PACKAGES.join(', ')}: ${folder}`}\n`);
  process.exitCode = problem === undefined ? 0 : 1;
}
