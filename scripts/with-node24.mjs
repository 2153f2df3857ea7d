/**
 * Runs a project script on Node 24, after installing missing dependencies. This file runs on Node 20 or later; the npm
 * package `node` provides Node 24 (docs/design/decisions.md).
 *
 * Usage: node scripts/with-node24.mjs SCRIPT [ARGUMENT…]
 */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { become } from '../bin/become.mjs';
import { isWebCurrent } from './build/build-web.mjs';

const root = path.resolve(path.dirname(fileURLToPath(import.meta.url)), '..');
const modules = path.join(root, 'node_modules');
const stamp = path.join(modules, '.heliotrope-installed');

/** Installs the dependencies if they are missing or the lock file has changed. */
function install() {
  const lock = createHash('sha256')
    .update(readFileSync(path.join(root, 'package-lock.json')))
    .digest('hex');
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === lock) return;
  process.stderr.write('Installing dependencies (once, about a minute) …\n');
  const npm = process.platform === 'win32' ? 'npm.cmd' : 'npm';
  const { status } = spawnSync(npm, ['ci', '--no-audit', '--no-fund', '--loglevel', 'error'], {
    cwd: root,
    stdio: ['ignore', 2, 2],
    shell: process.platform === 'win32',
    env: { ...process.env, ONNXRUNTIME_NODE_INSTALL: 'skip' },
  });
  if (status !== 0) {
    process.stderr.write(
      'error: npm ci failed; see above. Check the connection to the npm registry and run this again.\n',
    );
    process.exit(1);
  }
  writeFileSync(stamp, lock);
}

/** The executable from the `node` package, or the current one if the package is missing and this Node is new enough. */
function node24() {
  const packaged = path.join(modules, 'node', 'bin', process.platform === 'win32' ? 'node.exe' : 'node');
  if (existsSync(packaged)) return packaged;
  if (Number(process.versions.node.split('.')[0]) >= 24) return process.execPath;
  process.stderr.write(
    'error: Node 24 is required, but the `node` package did not install it. Delete node_modules and run this again.\n',
  );
  process.exit(1);
}

/** Commands that serve the dashboard, which is rebuilt first if it is stale. A failed build does not stop them. */
const WITH_PAGES = ['quickstart', 'train', 'serve', 'dashboard'];

function buildPages(node) {
  const [script, ...rest] = process.argv.slice(2);
  if (!script?.endsWith('cli/main.ts') || !rest.some((word) => WITH_PAGES.includes(word)) || isWebCurrent()) return;
  process.stderr.write('Building the dashboard (once, a few seconds) …\n');
  const { status } = spawnSync(node, [path.join(root, 'scripts/build/build-web.mjs')], {
    cwd: root,
    stdio: ['ignore', 2, 2],
  });
  if (status !== 0) process.stderr.write('The dashboard could not be built. Continuing without it.\n');
}

install();
const node = node24();
buildPages(node);
become(node, ['--disable-warning=ExperimentalWarning', ...process.argv.slice(2)], {
  ...process.env,
  // A run starts several processes. Without a cache, each spends half its startup time compiling the same TypeScript.
  NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE ?? path.join(modules, '.cache', 'node'),
  PATH: `${path.join(modules, '.bin')}${path.delimiter}${process.env.PATH}`,
});
