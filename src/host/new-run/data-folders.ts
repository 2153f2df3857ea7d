import { randomUUID } from 'node:crypto';
import { createWriteStream, existsSync, realpathSync } from 'node:fs';
import { appendFile, lstat, mkdir, readdir, rename, rm, stat, statfs } from 'node:fs/promises';
import path from 'node:path';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { UploadProgress } from '../../api/schemas/upload-parts.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { fileSha256Hex } from '../../util/file-hash.ts';
import { bytesOf, makeFolder } from '../../util/files.ts';
import { byName, bytes, integer } from '../../util/format.ts';
import { isDeviceName } from '../../util/platform/files.ts';
import { discard, discardExpired, incompleteUploads, stagedFile, stagedFiles } from './partial-uploads.ts';
import type { DataEntry, DataList, UploadLimits, UploadPart } from './schema.ts';

export const UPLOAD_LIMITS: UploadLimits = { fileBytes: 2e9, totalBytes: 20e9, files: 100_000 };
/** Uploads leave this much disk space for the checkpoints of running runs. */
const RESERVED_DISK_BYTES = 1e9;
const MAX_LISTED_PER_FOLDER = 500;
const MAX_DEPTH = 8;
const MAX_NAME_BYTES = 200;
/** Holds uploads in progress. Hidden names are never listed, searched for data, or accepted for an upload. */
const PARTIAL = '.partial';

/** The folder that receives the uploads of the host of `runs`. */
export const uploadFolderOf = (runs: string): string => path.join(runs, '.data');

interface Usage {
  bytes: number;
  files: number;
}

/** The folders that submitted runs may read. Only the upload folder is ever written. */
export class DataFolders {
  /** Without symbolic links. A relative path is looked up in this order. */
  readonly roots: readonly string[];
  readonly #uploads: string | undefined;
  limits: UploadLimits;
  /** Includes uploads in progress. Measured on first use, and again whenever files may have been removed. */
  #usage: Promise<Usage> | undefined;
  readonly #arriving = new Set<string>();

  /** @param order a host's uploads never shadow the operator's files, while a tenant's own uploads come first */
  constructor(
    readOnly: readonly string[],
    uploads: string | undefined,
    limits = UPLOAD_LIMITS,
    order: 'first' | 'last' = 'last',
  ) {
    if (uploads !== undefined) makeFolder(uploads);
    this.#uploads = uploads && realpathSync(uploads);
    const named = readOnly.map((folder) => (existsSync(folder) ? realpathSync(folder) : folder));
    this.roots =
      this.#uploads === undefined ? named : named.toSpliced(order === 'first' ? 0 : named.length, 0, this.#uploads);
    this.limits = limits;
  }

  async list(): Promise<DataList> {
    const entries = (await Promise.all([...new Set(this.roots)].reverse().map(entriesOf))).flat();
    const folder = this.#uploads;
    if (folder === undefined) return { entries, uploads: null };
    this.#forgetUsage();
    const usedBytes = (await this.#measured(folder)).bytes;
    return {
      entries,
      uploads: { folder, usedBytes, limits: this.limits, incomplete: await incompleteUploads(folder) },
    };
  }

  /**
   * Stores a file, completely or not at all. It never replaces one, since a run may be reading it.
   * @param name a relative path with `/` as its separator
   * @throws HelioError HELIO-1003 for an invalid name or an exceeded limit, HELIO-1006 if the name is taken
   */
  async upload(name: string, length: number, body: AsyncIterable<Uint8Array> | Iterable<Uint8Array>): Promise<void> {
    const { folder, file } = await this.#resolve(name);
    const usage = await this.#measured(folder);
    const { bavail, bsize } = await statfs(folder);
    this.#checkLimits(name, length, usage, bavail * bsize);
    if (this.#arriving.has(file) || existsSync(file)) throw alreadyExists(name);
    this.#arriving.add(file);
    usage.bytes += length;
    usage.files++;
    const partial = path.join(folder, PARTIAL, randomUUID());
    try {
      await mkdir(path.dirname(partial), { recursive: true });
      await pipeline(Readable.from(exactly(length, body, name)), createWriteStream(partial, { mode: 0o600 }));
      await mkdir(path.dirname(file), { recursive: true });
      await rename(partial, file);
    } catch (error) {
      usage.bytes -= length;
      usage.files--;
      await rm(partial, { force: true });
      throw error instanceof HelioError ? error : explainSystemError(error, `store ${name}`);
    } finally {
      this.#arriving.delete(file);
    }
  }

  /**
   * Appends a part to an upload, unless it starts at another offset than the next. The file appears once it is complete
   * and has the announced hash. Repeating a part is harmless, also the last one.
   * @throws HelioError like {@link upload}, or HELIO-3006 while another part of this file is being stored
   */
  async uploadPart(upload: UploadPart, part: Uint8Array): Promise<UploadProgress> {
    const { path: name, bytes: length, sha256, offset } = upload;
    const { folder, file } = await this.#resolve(name);
    if (offset + part.length > length)
      throw new HelioError(
        'HELIO-1003',
        `A part of ${name} ends at byte ${offset + part.length}, but the file has ${length} bytes.`,
        'Correct `offset` or `bytes`.',
      );
    const usage = await this.#measured(folder);
    if (this.#arriving.has(file))
      throw new HelioError('HELIO-3006', `Another part of ${name} is being stored.`, 'Try again in a moment.');
    this.#arriving.add(file);
    const staged = stagedFile(folder, name, sha256);
    const drop = async (dropped: string): Promise<void> => {
      usage.bytes -= bytesOf(dropped);
      usage.files--;
      await discard(dropped);
    };
    try {
      const stored = await lstat(file).catch(() => undefined);
      if (stored !== undefined) {
        if (!stored.isFile() || stored.size !== length || (await fileSha256Hex(file)) !== sha256)
          throw alreadyExists(name);
        return { receivedBytes: length, isComplete: true };
      }
      const isNew = !existsSync(staged);
      // The parts of an earlier version of the file are useless.
      if (isNew) for (const earlier of await stagedFiles(folder, name)) await drop(earlier);
      let receivedBytes = bytesOf(staged);
      const { bavail, bsize } = await statfs(folder);
      const others = { bytes: usage.bytes - receivedBytes, files: usage.files - Number(!isNew) };
      this.#checkLimits(name, length, others, bavail * bsize + receivedBytes);
      if (offset === receivedBytes) {
        usage.bytes += part.length;
        usage.files += Number(isNew);
        await mkdir(path.dirname(staged), { recursive: true });
        await appendFile(staged, part, { mode: 0o600 });
        receivedBytes += part.length;
      }
      if (receivedBytes < length) return { receivedBytes, isComplete: false };
      if (receivedBytes > length || (await fileSha256Hex(staged)) !== sha256) {
        await drop(staged);
        throw new HelioError(
          'HELIO-1003',
          `${name} does not have the announced size and SHA-256 hash. It may have changed during the upload.`,
          'Upload it again.',
        );
      }
      await mkdir(path.dirname(file), { recursive: true });
      await rename(staged, file);
      await discard(staged);
      return { receivedBytes, isComplete: true };
    } catch (error) {
      throw explainSystemError(error, `store ${name}`);
    } finally {
      this.#arriving.delete(file);
    }
  }

  /** The path of an uploaded file. @throws HelioError HELIO-1005 if there is no such file */
  async pathOf(name: string): Promise<string> {
    const { file } = await this.#resolve(name);
    if ((await lstat(file).catch(() => undefined))?.isFile() !== true) throw noSuchUpload(name);
    return file;
  }

  /**
   * Deletes an uploaded file or folder, with its incomplete uploads.
   * @param readerOf returns the name of an unfinished run that reads the path
   * @throws HelioError HELIO-1005 if it does not exist, HELIO-1006 if a run needs it
   */
  async remove(name: string, readerOf: (file: string) => string | undefined): Promise<void> {
    const { folder, file } = await this.#resolve(name);
    const staged = await stagedFiles(folder, name);
    if (!existsSync(file) && staged.length === 0) throw noSuchUpload(name);
    const run = readerOf(file);
    if (run !== undefined)
      throw new HelioError('HELIO-1006', `The unfinished run ${run} reads ${name}.`, 'Stop or remove that run first.');
    await rm(file, { recursive: true, force: true });
    for (const each of staged) await discard(each);
    this.#forgetUsage();
  }

  #checkLimits(name: string, length: number, usage: Usage, freeBytes: number): void {
    const { fileBytes, totalBytes, files } = this.limits;
    const exceeded = (
      [
        [length > fileBytes, `an uploaded file may have ${bytes(fileBytes)}`],
        [
          usage.bytes + length > totalBytes,
          `all uploads may have ${bytes(totalBytes)}, and ${bytes(usage.bytes)} are used`,
        ],
        [usage.files >= files, `the host keeps at most ${integer(files)} uploaded files`],
        [length > freeBytes - RESERVED_DISK_BYTES, `the host's disk has only ${bytes(freeBytes)} free`],
      ] as const
    ).find(([isExceeded]) => isExceeded);
    if (exceeded !== undefined)
      throw new HelioError(
        'HELIO-1003',
        `${name} (${bytes(length)}) was not stored: ${exceeded[1]}.`,
        "Remove earlier uploads, or ask the server's operator for more storage. Large data can also stay on the host: `heliotrope serve --data-root FOLDER`.",
      );
  }

  /** Resolves an untrusted name to a path inside the upload folder that passes through no symbolic link. */
  async #resolve(name: string): Promise<{ readonly folder: string; readonly file: string }> {
    const folder = this.#uploads;
    if (folder === undefined)
      throw new HelioError(
        'HELIO-1006',
        'This host accepts no uploads, because the other hosts of its cluster could not read them.',
        'Copy the data into the --data-root of every host.',
      );
    const segments = name.split('/');
    const invalid = (why: string): HelioError =>
      new HelioError(
        'HELIO-1003',
        `${JSON.stringify(name)} is not a valid name: ${why}.`,
        'Rename it, and upload it again.',
      );
    if (segments.length > MAX_DEPTH) throw invalid(`it has more than ${MAX_DEPTH} levels`);
    if (!segments.every(isPortable))
      throw invalid(
        `each part needs 1 to ${MAX_NAME_BYTES} bytes, no dot at its start or end, and none of \\ : * ? " < > |`,
      );
    let file = folder;
    for (const [i, segment] of segments.entries()) {
      file = path.join(file, segment);
      const found = await lstat(file).catch(() => undefined);
      if (found !== undefined && i < segments.length - 1 && !found.isDirectory())
        throw invalid(`${segment} is not a folder`);
    }
    return { folder, file };
  }

  #forgetUsage(): void {
    if (this.#arriving.size === 0) this.#usage = undefined;
  }

  #measured(folder: string): Promise<Usage> {
    this.#usage ??= usageOf(folder);
    return this.#usage;
  }
}

const alreadyExists = (name: string): HelioError =>
  new HelioError('HELIO-1006', `${name} already exists.`, 'Remove it first, or choose another name.');

const noSuchUpload = (name: string): HelioError =>
  new HelioError('HELIO-1005', `There is no upload ${name}.`, 'Check the name.');

const isPortable = (segment: string): boolean =>
  segment !== '' &&
  Buffer.byteLength(segment) <= MAX_NAME_BYTES &&
  !/^\.|[. ]$|[\p{Cc}\\:*?"<>|]/u.test(segment) &&
  !isDeviceName(segment);

/** Passes on a body, and fails if it does not have the announced length. */
async function* exactly(length: number, body: AsyncIterable<Uint8Array> | Iterable<Uint8Array>, name: string) {
  let received = 0;
  let cause: unknown;
  try {
    for await (const chunk of body) {
      received += chunk.length;
      if (received > length) break;
      yield chunk;
    }
  } catch (error) {
    cause = error;
  }
  if (received !== length)
    throw new HelioError('HELIO-1003', `The upload of ${name} was incomplete.`, 'Upload it again.', { cause });
}

/** Called while no upload is in progress, so it also deletes the partial files of a host that was killed. */
async function usageOf(folder: string): Promise<Usage> {
  await rm(path.join(folder, PARTIAL), { recursive: true, force: true }).catch(() => {});
  await discardExpired(folder, Date.now());
  return sizeOfFolder(folder);
}

export async function sizeOfFolder(folder: string): Promise<Usage> {
  const usage = { bytes: 0, files: 0 };
  for (const entry of await readdir(folder, { recursive: true, withFileTypes: true }).catch(() => [])) {
    if (!entry.isFile()) continue;
    const found = await stat(path.join(entry.parentPath, entry.name)).catch(() => undefined);
    usage.bytes += found?.size ?? 0;
    usage.files++;
  }
  return usage;
}

async function entriesOf(folder: string): Promise<readonly DataEntry[]> {
  const names = (await readdir(folder).catch(() => [])).filter((name) => !name.startsWith('.')).sort(byName);
  const entries: DataEntry[] = [];
  for (const name of names.slice(0, MAX_LISTED_PER_FOLDER)) {
    const found = await stat(path.join(folder, name)).catch(() => undefined);
    if (found?.isFile())
      entries.push({ folder, name, kind: 'file', bytes: found.size, modifiedAtS: found.mtimeMs / 1000 });
    if (!found?.isDirectory()) continue;
    const has = (file: string): boolean => existsSync(path.join(folder, name, file));
    const isModel = has('config.json') && (has('tokenizer.json') || has('preprocessor_config.json'));
    entries.push({ folder, name, kind: isModel ? 'model' : 'folder', bytes: null });
  }
  return entries;
}
