/** Packs a folder as a zip or tar.gz file, with the same file modes on every system, and writes its checksum. */
import { createHash } from 'node:crypto';
import { closeSync, openSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { crc32, deflateRawSync } from 'node:zlib';
import { Zip } from 'fflate';
import { createSync } from 'tar';

const UNIX = 3;
const DEFLATE = 8;
const REGULAR_FILE = 0o100000;

/** The paths of all files in a folder, sorted, with forward slashes. @type {(folder: string) => string[]} */
export const filesIn = (folder) =>
  readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => path.relative(folder, path.join(entry.parentPath, entry.name)).replaceAll(path.sep, '/'))
    .sort();

/**
 * @param {string} folder its name becomes the archive's top folder
 * @param {string} archive
 * @param {{ executables: readonly string[], level: number }} options paths in `folder`; zlib's compression level
 */
export function pack(folder, archive, { executables, level }) {
  const [cwd, top] = [path.dirname(folder), path.basename(folder)];
  const files = filesIn(folder).map((file) => `${top}/${file}`);
  /** @type {(file: string) => number} */
  const modeOf = (file) => REGULAR_FILE | (executables.includes(file.slice(top.length + 1)) ? 0o755 : 0o644);
  if (archive.endsWith('.tar.gz')) {
    const onWriteEntry = (/** @type {import('tar').WriteEntry} */ entry) => {
      entry.mode = modeOf(entry.path) & 0o777;
    };
    createSync({ file: archive, cwd, gzip: { level }, portable: true, strict: true, onWriteEntry }, files);
    return;
  }
  const output = openSync(archive, 'w');
  try {
    const zip = new Zip((error, chunk) => {
      if (error) throw error;
      writeFileSync(output, chunk);
    });
    for (const filename of files) {
      const content = readFileSync(path.join(cwd, filename));
      const attrs = modeOf(filename) << 16;
      const entry = { filename, size: content.length, crc: crc32(content), compression: DEFLATE, os: UNIX, attrs };
      zip.add(entry);
      // zlib is several times faster than the library's own compression.
      entry.ondata(null, deflateRawSync(content, { level }), true);
    }
    zip.end();
  } finally {
    closeSync(output);
  }
}

/** @type {(file: string) => string} */
export const sha256 = (file) => createHash('sha256').update(readFileSync(file)).digest('hex');

/**
 * Writes an archive and its `.sha256` file, and prints the path and the checksum. A community server may be offering the
 * folder, so the archive gets its name only when it is complete.
 *
 * @type {(archive: string, write: (file: string) => void) => void}
 */
export function publishArchive(archive, write) {
  const name = path.basename(archive);
  const partial = path.join(path.dirname(archive), `.${name}`);
  try {
    write(partial);
    renameSync(partial, archive);
  } finally {
    rmSync(partial, { force: true });
  }
  const checksum = sha256(archive);
  writeFileSync(`${archive}.sha256`, `${checksum}  ${name}\n`);
  process.stdout.write(`${archive}\nSHA-256 ${checksum}\n`);
}

/**
 * The folder in an archive for homes, and the archive without its extension. The offline archive lacks `home`.
 *
 * @type {(version: string, platform: string) => string}
 */
export const homeArchiveName = (version, platform) => `heliotrope-home-${version}-${platform}`;
