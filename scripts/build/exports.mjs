/**
 * Writes `exports` of package.json. A clone has a wildcard. For packing, it is replaced by the shipped data folders and
 * each module that a release offered, so that all other modules stay internal (docs/reference/compatibility.md).
 *
 * Usage: node scripts/build/exports.mjs     restores the wildcard
 */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

/** 0.2.0 and 0.3.0, which offered every module. */
const RELEASES = ['6f310474', '2deab376'];
/** Shipped files that are not modules of `src/`. */
const OTHER_FILES = [
  ...['CHANGELOG.md', 'LICENSE', 'README.md', 'SECURITY.md'],
  ...['bin', 'data', 'deploy', 'dist/web', 'docs', 'examples', 'python', 'schema'].map((folder) => `${folder}/*`),
];

/** @type {(root: string, subpaths: readonly string[]) => void} */
function writeExports(root, subpaths) {
  const file = path.join(root, 'package.json');
  const manifest = JSON.parse(readFileSync(file, 'utf8'));
  const entryPoints = Object.entries(manifest.exports).filter(([, target]) => typeof target !== 'string');
  const files = ['package.json', ...subpaths].map((each) => [`./${each}`, `./${each}`]);
  const exports = Object.fromEntries([...entryPoints, ...files]);
  writeFileSync(file, `${JSON.stringify({ ...manifest, exports }, null, 2)}\n`);
}

/** @type {(root: string) => void} */
export function listExports(root) {
  const sources = RELEASES.flatMap((commit) => {
    const snapshot = readFileSync(path.join(root, 'test/fixtures/releases', commit, 'interface.json'), 'utf8');
    return Object.keys(JSON.parse(snapshot)).flatMap((owner) => /^module: (.*)$/.exec(owner)?.[1] ?? []);
  });
  // `NAME.*` covers a compiled module and its declaration file. No release compiled the browser's code.
  const compiled = sources.map((file) => file.replace(/^src\/(?!island\/browser\/)(.*)\.ts$/, 'dist/$1.*'));
  writeExports(root, [...OTHER_FILES, ...[...sources, ...compiled].toSorted()]);
}

/** @type {(root: string) => void} */
export const restoreWildcard = (root) => writeExports(root, ['*']);

if (process.argv[1] === fileURLToPath(import.meta.url)) restoreWildcard(path.resolve(process.argv[1], '../../..'));
