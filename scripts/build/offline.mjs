/**
 * Packs the installed npm package and Node into one archive for offline machines of this platform, and prints its
 * SHA-256. Unlike the archives for homes (`archive.mjs`), it has the TypeScript library and no launchers. Scripts rely
 * on its name, its layout and this output, which are those of version 0.5.0.
 *
 * Usage: npm run offline [FOLDER]
 */
import { execFileSync } from 'node:child_process';
import { chmodSync, cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { ROOT, runNpm } from '../../bin/runtime.mjs';
import { publishArchive } from './pack.mjs';
import { THIS_PLATFORM } from './program.mjs';

const START = `#!/bin/sh
here=$(CDPATH= cd -- "$(dirname -- "$0")" && pwd)
exec "$here/node_modules/node/bin/node" --disable-warning=ExperimentalWarning "$here/bin/heliotrope.mjs" "$@"
`;

const target = path.resolve(process.argv[2] ?? '.');
const { version } = JSON.parse(readFileSync(path.join(ROOT, 'package.json'), 'utf8'));
const name = `heliotrope-${version}-${THIS_PLATFORM}`;
const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-offline-'));
const folder = path.join(scratch, name);
// Stdout has only the archive's path and checksum.
const stdio = ['ignore', 2, 2];

try {
  mkdirSync(target, { recursive: true });
  const env = { ...process.env, npm_config_pack_destination: scratch };
  if (runNpm(['pack', '--loglevel=error'], { cwd: ROOT, stdio, env }).status !== 0)
    throw new Error('`npm pack` failed; see above.');
  mkdirSync(folder);
  execFileSync('tar', ['-xzf', path.join(scratch, `heliotrope-${version}.tgz`), '--strip-components=1', '-C', folder]);
  // The script would install no ONNX Runtime into the package if it found one in this user's cache.
  const withoutCache = { ...process.env, XDG_CACHE_HOME: path.join(scratch, 'cache') };
  execFileSync(process.execPath, [path.join(folder, 'bin/postinstall.mjs')], { stdio, env: withoutCache });
  cpSync(
    process.execPath,
    path.join(folder, `node_modules/node/bin/node${process.platform === 'win32' ? '.exe' : ''}`),
  );
  writeFileSync(path.join(folder, 'heliotrope'), START);
  chmodSync(path.join(folder, 'heliotrope'), 0o755);
  publishArchive(path.join(target, `${name}.tar.gz`), (file) =>
    execFileSync('tar', ['-czf', file, '-C', scratch, name]),
  );
} catch (error) {
  process.stderr.write(`error: ${error.message}\n`);
  process.exitCode = 1;
} finally {
  rmSync(scratch, { recursive: true, force: true });
}
