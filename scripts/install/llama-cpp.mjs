/**
 * Installs the llama.cpp binaries of node-llama-cpp into `.heliotrope/llama-cpp` (about 100 MB). Tests use them
 * as an independent reader of exported GGUF files.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';

const VERSION = '3.22.3';
const PACKAGE = `node-llama-cpp@${VERSION}`;
/** By default, npm also installs 600 MB of binaries for GPUs, which the tests do not use. */
const ONLY_CPU =
  process.platform === 'linux' ? ['--omit=optional', `@node-llama-cpp/linux-${process.arch}@${VERSION}`] : [];
const folder = path.resolve(import.meta.dirname, '../../.heliotrope/llama-cpp');
const stamp = path.join(folder, 'installed');

/** @returns {boolean} */
function install() {
  mkdirSync(folder, { recursive: true });
  // The install scripts would rebuild llama.cpp; the prebuilt binaries are enough.
  const args = ['install', '--prefix', folder, '--no-save', '--ignore-scripts', '--no-audit', '--no-fund', PACKAGE];
  const options = { stdio: 'inherit', shell: process.platform === 'win32' };
  if (spawnSync('npm', [...args, ...ONLY_CPU], options).status !== 0) return false;
  writeFileSync(stamp, PACKAGE);
  return true;
}

/** @returns {string | undefined} the folder of the package, if it is installed */
export const findLlamaCpp = () =>
  existsSync(stamp) && readFileSync(stamp, 'utf8') === PACKAGE
    ? path.join(folder, 'node_modules/node-llama-cpp')
    : undefined;

if (import.meta.main) {
  if (findLlamaCpp() !== undefined || install()) {
    process.stdout.write(`llama.cpp is in ${folder}\n`);
  } else {
    process.stderr.write('error: npm could not install node-llama-cpp. It needs a connection to the npm registry.\n');
    process.exitCode = 1;
  }
}
