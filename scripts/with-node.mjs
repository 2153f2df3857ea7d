/**
 * Runs a project script on Node 26, after installing missing dependencies. This file runs on Node 20 or later; the npm
 * package `node` provides Node 26 (docs/design/decisions.md).
 *
 * Usage: node scripts/with-node.mjs SCRIPT [ARGUMENT…]
 */
import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';
import { become } from '../bin/become.mjs';
import { isSupportedNode } from '../bin/runtime.mjs';
import { isWebCurrent } from './build/build-web.mjs';
import { installSubset } from './build/install-subset.mjs';

const root = path.resolve(path.dirname(fileURLToPath(import.meta.url)), '..');
const modules = path.join(root, 'node_modules');
const stamp = path.join(modules, '.heliotrope-installed');

const [script, ...words] = process.argv.slice(2);
const isProgram = script?.endsWith('cli/main.ts') === true;

const installAll = () =>
  spawnSync(
    process.platform === 'win32' ? 'npm.cmd' : 'npm',
    ['ci', '--no-audit', '--no-fund', '--loglevel', 'error'],
    {
      cwd: root,
      stdio: ['ignore', 2, 2],
      shell: process.platform === 'win32',
      env: { ...process.env, ONNXRUNTIME_NODE_INSTALL: 'skip' },
    },
  );

/**
 * Installs the dependencies if they are missing or the lock file has changed. A clone that has only run or packed the
 * program gets no test tools, which take almost half of the time.
 */
function install() {
  const lock = createHash('sha256')
    .update(readFileSync(path.join(root, 'package-lock.json')))
    .digest('hex');
  const isSubset = (isProgram || script?.endsWith('build/offline.mjs')) && !existsSync(path.join(modules, 'vitest'));
  const wanted = isSubset ? `${lock} without test tools` : lock;
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === wanted) return;
  process.stderr.write('Installing dependencies (once, about a minute) …\n');
  if ((isSubset ? installSubset('run') : installAll()).status !== 0) {
    process.stderr.write(
      'error: npm failed; see above. Check the connection to the npm registry and run this again.\n',
    );
    process.exit(1);
  }
  writeFileSync(stamp, wanted);
}

/** The executable from the `node` package, or the current one if the package is missing and this Node is new enough. */
function packagedNode() {
  const packaged = path.join(modules, 'node', 'bin', process.platform === 'win32' ? 'node.exe' : 'node');
  if (existsSync(packaged)) return packaged;
  if (isSupportedNode()) return process.execPath;
  process.stderr.write(
    'error: Node 26.10 is required, but the `node` package did not install it. Delete node_modules and run this again.\n',
  );
  process.exit(1);
}

/** Commands that serve the dashboard, which is rebuilt first if it is stale. A failed build does not stop them. */
const WITH_PAGES = ['quickstart', 'train', 'serve', 'dashboard'];

function buildPages(node) {
  if (!isProgram || !words.some((word) => WITH_PAGES.includes(word)) || isWebCurrent()) return;
  process.stderr.write('Building the dashboard (once, a few seconds) …\n');
  const { status } = spawnSync(node, [path.join(root, 'scripts/build/build-web.mjs')], {
    cwd: root,
    stdio: ['ignore', 2, 2],
  });
  if (status !== 0) process.stderr.write('The dashboard could not be built. Continuing without it.\n');
}

install();
const node = packagedNode();
buildPages(node);
become(node, ['--disable-warning=ExperimentalWarning', ...process.argv.slice(2)], {
  ...process.env,
  // A run starts several processes. Without a cache, each spends half its startup time compiling the same TypeScript.
  NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE ?? path.join(modules, '.cache', 'node'),
  PATH: `${path.join(modules, '.bin')}${path.delimiter}${process.env.PATH}`,
});
