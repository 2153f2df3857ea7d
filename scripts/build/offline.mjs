/**
 * Packs Heliotrope and all its dependencies, including Node, into one archive for offline machines of this platform,
 * and prints its SHA-256.
 *
 * Usage: npm run offline [FOLDER]
 */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import {
  chmodSync,
  cpSync,
  createReadStream,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { pipeline } from 'node:stream/promises';

const root = path.resolve(import.meta.dirname, '../..');
const target = path.resolve(process.argv[2] ?? '.');
const { version } = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8'));
const name = `heliotrope-${version}-${process.platform}-${process.arch}`;
const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-offline-'));
const folder = path.join(scratch, name);

const START = `#!/bin/sh
here=$(CDPATH= cd -- "$(dirname -- "$0")" && pwd)
exec "$here/node_modules/node/bin/node" --disable-warning=ExperimentalWarning "$here/bin/heliotrope.mjs" "$@"
`;

try {
  execFileSync('npm', ['pack', '--loglevel=error', '--pack-destination', scratch], {
    cwd: root,
    stdio: ['ignore', 2, 2],
  });
  mkdirSync(folder);
  execFileSync('tar', ['-xzf', path.join(scratch, `heliotrope-${version}.tgz`), '--strip-components=1', '-C', folder]);
  execFileSync(process.execPath, [path.join(folder, 'bin/postinstall.mjs')], { stdio: 'inherit' });
  cpSync(process.execPath, path.join(folder, 'node_modules/node/bin/node'));
  writeFileSync(path.join(folder, 'heliotrope'), START);
  chmodSync(path.join(folder, 'heliotrope'), 0o755);
  mkdirSync(target, { recursive: true });
  const archive = path.join(target, `${name}.tar.gz`);
  execFileSync('tar', ['-czf', archive, '-C', scratch, name]);
  const hash = createHash('sha256');
  await pipeline(createReadStream(archive), hash);
  const sum = hash.digest('hex');
  writeFileSync(`${archive}.sha256`, `${sum}  ${path.basename(archive)}\n`);
  process.stdout.write(`${archive}\nSHA-256 ${sum}\n`);
} finally {
  rmSync(scratch, { recursive: true, force: true });
}
