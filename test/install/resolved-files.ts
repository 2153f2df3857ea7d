/**
 * Asks Node which files of a package resolve through its `exports`. Node scans all keys for each lookup, which takes
 * milliseconds with thousands of them. So each folder is looked up in a package with only the keys that can match there.
 */
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { output } from './installed-copy.ts';

const SCRIPT = `
  import { readFileSync } from 'node:fs';
  const resolves = ([name, file]) => {
    try { return decodeURI(import.meta.resolve(name + '/' + file)).endsWith('/' + name + '/' + file); } catch {}
  };
  const lookups = JSON.parse(readFileSync('lookups.json', 'utf8'));
  console.log(JSON.stringify(lookups.filter(resolves).map(([, file]) => file)));`;

/** The part of a path or of an `exports` key up to the last slash before any `*`. */
const folderOf = (name: string): string => name.replace(/[^/*]*(\*.*)?$/, '');

/**
 * @param manifest the package's package.json
 * @param files relative to the package, with forward slashes
 * @param scratch an empty folder
 * @returns the files that resolve to themselves, in the given order
 */
export async function resolvedFiles(manifest: string, files: readonly string[], scratch: string): Promise<string[]> {
  const exports = Object.entries(JSON.parse(readFileSync(manifest, 'utf8')).exports).map(
    ([key, target]) =>
      ({ key, target, folder: folderOf(key), prefix: key.includes('*') && key.split('*')[0]! }) as const,
  );
  const names = new Map<string, string>();
  for (const folder of new Set(files.map((file) => folderOf(`./${file}`)))) {
    const own = exports.filter((each) => each.folder === folder || (each.prefix && folder.startsWith(each.prefix)));
    const name = `part-${names.size}`;
    names.set(folder, name);
    mkdirSync(path.join(scratch, 'node_modules', name), { recursive: true });
    const part = { name, exports: Object.fromEntries(own.map(({ key, target }) => [key, target])) };
    writeFileSync(path.join(scratch, 'node_modules', name, 'package.json'), JSON.stringify(part));
  }
  const lookups = files.map((file) => [names.get(folderOf(`./${file}`)), file]);
  writeFileSync(path.join(scratch, 'lookups.json'), JSON.stringify(lookups));
  return JSON.parse(await output([process.execPath, '--input-type=module', '--eval', SCRIPT], scratch, {}));
}
