/**
 * npm's `prepare` script: builds `dist/` for `npm pack` and for an install from a git URL. npm also runs it after
 * `npm ci` and `npm install` in a clone, where it does nothing, because a clone runs its sources.
 */
import { spawnSync } from 'node:child_process';
import { existsSync, lstatSync, mkdirSync, readdirSync, realpathSync, rmSync, unlinkSync } from 'node:fs';
import path from 'node:path';
import { findNode, installNode, ROOT } from '../../bin/runtime.mjs';
import { installSubset } from './install-subset.mjs';
import { pruneDependencies } from './packages.mjs';

const { env } = process;
const isRoot = (folder) => folder !== undefined && existsSync(folder) && realpathSync(folder) === realpathSync(ROOT);

/**
 * To prepare a git dependency, npm runs `npm install` in a temporary clone. That command inherits `--global`, so it
 * installs no dependencies and replaces the package's global folder with a link to the temporary clone. The package
 * is then unpacked through the link and deleted with the clone ("spawn sh ENOENT"). This restores the empty folder.
 * Nothing else is lost with it, because all dependencies are bundled.
 */
function removeGlobalLink() {
  const prefix = env.npm_config_global_prefix;
  if (prefix === undefined) return;
  const installed = path.join(prefix, process.platform === 'win32' ? '' : 'lib', 'node_modules/heliotrope');
  if (!isRoot(installed) || !lstatSync(installed).isSymbolicLink()) return;
  unlinkSync(installed);
  mkdirSync(installed);
}

function check({ status, error }, step) {
  if (status === 0) return;
  process.stderr.write(`error: ${step} failed${error === undefined ? '; see above' : ` (${error.message})`}.\n`);
  process.exit(1);
}

/** Nothing is written to stdout, where `npm pack` prints the tarball's name. */
const stdio = ['ignore', 2, 2];

async function build() {
  if (!existsSync(path.join(ROOT, 'node_modules/vite'))) check(installSubset('package'), 'installing the build tools');
  // Vite needs `require()` of ES modules: Node 20.19, 22.12 or later.
  if (process.features.require_module !== true) await installNode();
  // The output of a source file that no longer exists must not be packed.
  const dist = path.join(ROOT, 'dist');
  for (const name of existsSync(dist) ? readdirSync(dist) : [])
    if (!name.startsWith('web')) rmSync(path.join(dist, name), { recursive: true });
  const node = findNode() ?? process.execPath;
  // Types are checked by `npm test`.
  const compile = ['node_modules/typescript/bin/tsc', '--project', 'tsconfig.build.json', '--noCheck'];
  check(spawnSync(node, ['scripts/build/build-web.mjs'], { cwd: ROOT, stdio }), 'building the dashboard');
  // Each further checker would infer the same types for the declarations, and Go collects garbage eagerly by default.
  const compiled = spawnSync(node, [...compile, '--checkers', '1'], {
    cwd: ROOT,
    stdio,
    env: { GOGC: '400', GOMEMLIMIT: '1500MiB', ...env },
  });
  check(compiled, 'compiling src/');
  check(spawnSync(node, ['scripts/build/bundle.mjs', '--package'], { cwd: ROOT, stdio }), 'bundling the program');
  if (path.basename(ROOT).startsWith('git-clone')) pruneDependencies();
}

const isOwnInstall = isRoot(env.npm_config_local_prefix) && /^(ci|install|update|rebuild)/.test(env.npm_command ?? '');
// Set for the `npm install` in the temporary clone. npm runs this script again before it packs that clone.
if (isOwnInstall && env._PACOTE_NO_PREPARE_ !== undefined) removeGlobalLink();
if (!isOwnInstall) await build();
