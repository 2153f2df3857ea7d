/**
 * The Windows builds of Python and PyTorch, for test/real/windows-python.test.ts. They go into
 * `.heliotrope/wine-python` (1 GB). Needs micromamba and pip; scripts/install/wine.mjs installs Wine.
 *
 * Usage: node scripts/install/wine-python.mjs     exit status 0 when they are installed
 */
import { execFileSync } from 'node:child_process';
import { existsSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';

const FOLDER = path.resolve(import.meta.dirname, '../../.heliotrope/wine-python');
const STAMP = path.join(FOLDER, 'installed');
/** conda-forge has no later one for Windows. */
const VERSION = '3.14';
// pip evaluates environment markers for Linux, so it misses colorama, and would add CUDA libraries to PyTorch.
const PACKAGES = ['numpy', 'safetensors', 'pytest', 'colorama'];
const TORCH_NEEDS = ['filelock', 'fsspec', 'jinja2', 'networkx', 'sympy', 'typing-extensions'];

export const WINDOWS_PYTHON = path.join(FOLDER, 'python.exe');
export const hasWindowsPython = () => existsSync(STAMP);

const run = (program, args) => execFileSync(program, args, { stdio: ['ignore', 'ignore', 'inherit'] });

function install() {
  rmSync(FOLDER, { recursive: true, force: true });
  const conda = ['--yes', '--prefix', FOLDER, '--platform', 'win-64', '--override-channels'];
  run('micromamba', ['create', ...conda, '--channel', 'conda-forge', `python=${VERSION}`]);
  const target = ['--target', path.join(FOLDER, 'Lib/site-packages'), '--no-compile', '--only-binary=:all:'];
  const pip = ['-m', 'pip', 'install', '--quiet', ...target, '--platform', 'win_amd64', '--python-version', VERSION];
  run('python3', [...pip, ...PACKAGES, ...TORCH_NEEDS]);
  run('python3', [...pip, '--no-deps', 'torch']);
  writeFileSync(STAMP, '');
}

if (import.meta.main) {
  try {
    if (!hasWindowsPython()) install();
    console.log(`Python for Windows: ${WINDOWS_PYTHON}`);
  } catch (error) {
    console.log(`Python for Windows could not be installed, so its tests are skipped: ${error.message}`);
    process.exitCode = 1;
  }
}
