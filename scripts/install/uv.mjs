/**
 * `pip install` through the uv that the product pins, with the indexes, proxy and certificates that are configured for
 * pip. uv unpacks wheels while it downloads them, for a fraction of pip's CPU time.
 *
 * Usage: node scripts/install/uv.mjs PYTHON ARGUMENT…
 */
import { spawnSync } from 'node:child_process';
import path from 'node:path';

/**
 * @param {string} python the interpreter of a virtual environment, which needs no pip
 * @param {readonly string[]} args requirements and options of `uv pip install`; paths must be absolute
 * @returns {boolean} whether it succeeded
 */
export const installWithUv = (python, args) =>
  spawnSync(process.execPath, [import.meta.filename, python, ...args], { stdio: 'inherit' }).status === 0;

/** @type {(python: string, ...args: string[]) => Promise<void>} */
async function install(python, ...args) {
  const { readIndexSettings } = await import('../../src/ml/accelerator/install/index-settings.ts');
  const { fetchUv, runUv } = await import('../../src/ml/accelerator/install/uv.ts');
  // uv and its cache are on the file system of the environments, so that it links files instead of copying them.
  process.env.HELIOTROPE_HOME = path.resolve(import.meta.dirname, '../../.heliotrope/uv');
  const settings = readIndexSettings();
  // Python caches the bytecode of the modules that it imports, a third of all, unless this variable forbids that.
  const bytecode = process.env.PYTHONDONTWRITEBYTECODE ? ['--compile-bytecode'] : [];
  const command = {
    // Like pip, take the best version that any index has.
    args: ['pip', 'install', '--index-strategy', 'unsafe-best-match', ...bytecode, '--python', python, ...args],
    doing: 'install Python packages',
    remedy: 'They need access to PyPI and Python 3.14 or newer.',
  };
  await runUv(await fetchUv(settings), command, settings);
}

if (import.meta.main) {
  await install(...process.argv.slice(2)).catch(({ message }) => {
    process.stderr.write(`error: ${message}\n`);
    process.exitCode = 1;
  });
}
