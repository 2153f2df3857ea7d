/**
 * Writes `exports` of package.json: the two documented entry points, the shipped data folders, and each module that a
 * release offered for deep imports. All other modules are internal. See docs/reference/compatibility.md.
 *
 * Usage: node scripts/generate/write-exports.ts [--check]
 */
import { readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { compiledPath, ENTRY_POINTS, releasedModules } from '../../test/compat/released-modules.ts';

const FILE = path.resolve(import.meta.dirname, '../../package.json');
/** Shipped files that are not modules of `src/`. */
const OTHER_FILES = [
  ...['package.json', 'CHANGELOG.md', 'LICENSE', 'README.md'],
  ...['bin', 'data', 'deploy', 'dist/web', 'docs', 'examples', 'python', 'schema'].map((folder) => `${folder}/*`),
];

const entryPoints = Object.entries(ENTRY_POINTS).map(([name, source]) => {
  const compiled = `./${compiledPath(source)}`;
  return [name, { types: compiled.replace(/\.js$/, '.d.ts'), default: compiled }];
});
// `NAME.*` covers the compiled module and its declaration file.
const modules = [...releasedModules().keys()].flatMap((file) => [
  file,
  ...(compiledPath(file) === undefined ? [] : [compiledPath(file)!.replace(/js$/, '*')]),
]);
const subpaths = [...OTHER_FILES, ...modules.toSorted()].map((file) => [`./${file}`, `./${file}`]);

const before = readFileSync(FILE, 'utf8');
const { exports: _, ...manifest } = JSON.parse(before);
// The list is long, so it goes last.
const after = `${JSON.stringify({ ...manifest, exports: Object.fromEntries([...entryPoints, ...subpaths]) }, null, 2)}\n`;
if (!process.argv.includes('--check')) writeFileSync(FILE, after);
else if (after !== before) {
  console.error('The exports of package.json are out of date. Run: node scripts/generate/write-exports.ts');
  process.exitCode = 1;
}
