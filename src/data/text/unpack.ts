import { createHash, randomUUID } from 'node:crypto';
import {
  chmodSync,
  createReadStream,
  existsSync,
  type ReadStream,
  readdirSync,
  realpathSync,
  rmSync,
  statfsSync,
  statSync,
  utimesSync,
} from 'node:fs';
import { open } from 'node:fs/promises';
import path from 'node:path';
import { type Duplex, pipeline } from 'node:stream';
import { createGunzip, createZstdDecompress } from 'node:zlib';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import { renamePath } from '../../util/platform/files.ts';
import { DataError } from '../data-keys.ts';
import type { NamedFields } from '../named-fields.ts';
import { parquetLines, parquetShape, singlePrecisionColumns } from '../parquet.ts';
import { shownName } from '../reading-report.ts';
import { type CorpusCompression, compressionOf, isTableFile, kindOf } from './corpus-files.ts';
import { noColumn } from './field-advice.ts';
import { isBeforeV4, isBeforeV5, SINGLE_PRECISION_READER } from './field-names.ts';
import { columnsToRead, fieldsOf } from './records.ts';
import { notText, tableLines } from './table-corpus.ts';
import type { TextFile } from './text-file.ts';

/**
 * Compressed corpora (.gz, .zst, .parquet) are decompressed once, as a stream, into plain files, because shards and
 * resumed runs need random access. A user's islands on one machine share this cache. Files that are unused for a month
 * are deleted.
 */

/** @throws Error if the file is not Zstandard, or is truncated */
export const unpackZstandard = (file: string): AsyncIterable<Uint8Array> =>
  unpackedBy(createReadStream(file), createZstdDecompress({ rejectGarbageAfterEnd: true }));

/** The output of a decompressor, including errors of its input. Ending the iteration closes both streams. */
export function unpackedBy(input: ReadStream, decompressor: Duplex): AsyncIterable<Uint8Array> {
  pipeline(input, decompressor, () => {});
  return decompressor;
}

export interface UnpackOptions {
  readonly folder: string;
  /** The columns that the run names. */
  readonly field: NamedFields | undefined;
  /** The version of the text reader, which decides the columns that are read; by default the newest. */
  readonly version?: number;
  /** Maximum decompression ratio, for output above {@link MIN_LIMIT_BYTES}. */
  readonly mostTimes?: number;
}

/** Text compresses about 10× and logs about 100×. A higher ratio indicates a decompression bomb. */
const MAX_RATIO = 200;
/** Output up to this size is allowed at any ratio. */
const MIN_LIMIT_BYTES = 2 ** 26;
/** Share of the free disk space that one file may use. */
const DISK_SHARE = 0.9;
const RETENTION_MS = 30 * 86_400_000;

/**
 * Returns seekable files, decompressing or converting those that need it.
 *
 * @throws HelioError HELIO-1003 if a file is damaged or exceeds the ratio limit; HELIO-3002 if disk space is
 * insufficient
 */
export async function unpackFiles(files: readonly string[], options: UnpackOptions): Promise<readonly TextFile[]> {
  const texts: TextFile[] = [];
  for (const file of files) texts.push(await unpackFile(file, options));
  return texts;
}

async function unpackFile(file: string, options: UnpackOptions): Promise<TextFile> {
  const { field, version } = options;
  if (isTableFile(file)) {
    if (version === 1) throw notText(file);
    const { lines, notices } = await tableLines(file, field, !isBeforeV5(version));
    const rows = isBeforeV5(version) ? 'rows' : 'exact rows';
    const copy = await cachedCopy(
      file,
      'a table',
      typeof field === 'object' ? [rows, field] : rows,
      () => inPieces(lines),
      options,
    );
    return { file: copy, name: file, hasPlaces: true, notices };
  }
  const packing = compressionOf(file);
  if (packing === undefined) return { file, name: file };
  const copy = (selection: unknown) =>
    cachedCopy(file, packing, selection, () => piecesOf(file, packing, options), options);
  if (packing !== 'Parquet') return { file: await copy(null), name: file };
  if (version === 1) return { file: await copy(fieldsOf(field)), name: file };
  const copied = await copy({
    field: field ?? null,
    ...(isBeforeV4(version) ? {} : { version: isBeforeV5(version) ? 4 : (version ?? 5) }),
  });
  const { columns } = await parquetShape(file);
  const read = columnsToRead(columns, field, version);
  const unread = columns.filter((column) => !read.includes(column)).slice(0, SHOWN_COLUMNS);
  const notice = `Columns that are not trained on: ${unread.map(shownName).join(', ')}.`;
  return { file: copied, name: file, ...(unread.length === 0 ? {} : { notices: [notice] }) };
}

const SHOWN_COLUMNS = 40;

/** Whether a Parquet file has single-precision numbers in a column that is trained on. */
export async function readsSinglePrecision(files: readonly string[], field: NamedFields | undefined): Promise<boolean> {
  for (const file of files) {
    try {
      if (compressionOf(file) !== 'Parquet') continue;
      const singles = await singlePrecisionColumns(file);
      if (singles.length === 0) continue;
      if (columnsToRead((await parquetShape(file)).columns, field).some((name) => singles.includes(name))) return true;
    } catch {
      // Reading the file reports what is wrong with it.
    }
  }
  return false;
}

/** @param selection what, besides the file, determines the copy's content */
async function cachedCopy(
  file: string,
  packing: string,
  selection: unknown,
  pieces: () => AsyncIterable<Uint8Array>,
  options: UnpackOptions,
): Promise<string> {
  const { size, mtimeMs } = requireFile(file);
  const key = [realpathSync(file), size, mtimeMs, selection];
  const name = createHash('sha256').update(JSON.stringify(key)).digest('hex').slice(0, 32);
  const target = path.join(options.folder, `${name}${kindOf(file) === 'lines' ? '.jsonl' : '.txt'}`);
  if (existsSync(target)) {
    touchCached(target);
    return target;
  }
  const temporary = `${target}.${randomUUID()}.tmp`;
  try {
    prepareCache(options.folder);
    const maxBytes = Math.max(MIN_LIMIT_BYTES, size * (options.mostTimes ?? MAX_RATIO));
    const { bavail, bsize } = statfsSync(options.folder);
    await write(temporary, withSizeLimit(pieces(), file, maxBytes, DISK_SHARE * bavail * bsize));
    renamePath(temporary, target);
    return target;
  } catch (error) {
    rmSync(temporary, { force: true });
    throw explain(error, file, packing);
  }
}

async function write(file: string, pieces: AsyncIterable<Uint8Array>): Promise<void> {
  const handle = await open(file, 'wx', 0o600);
  try {
    for await (const piece of pieces) await handle.writeFile(piece);
    await handle.sync();
  } finally {
    await handle.close();
  }
}

function piecesOf(
  file: string,
  packing: CorpusCompression,
  { field, version }: UnpackOptions,
): AsyncIterable<Uint8Array> {
  switch (packing) {
    case 'gzip':
      return unpackedBy(createReadStream(file), createGunzip());
    case 'Zstandard':
      return unpackZstandard(file);
    case 'Parquet':
      return inPieces(
        parquetLines(
          file,
          fieldsOf(field),
          (all) => parquetColumns(file, all, field, version),
          !isBeforeV5(version),
          version === SINGLE_PRECISION_READER,
        ),
      );
  }
}

function parquetColumns(file: string, all: readonly string[], field: NamedFields | undefined, version?: number) {
  const columns =
    version === 1 ? fieldsOf(field).filter((name) => all.includes(name)) : columnsToRead(all, field, version);
  if (columns.length === 0) throw noColumn(`The corpus file ${file}`, all, field);
  return columns;
}

function requireFile(file: string): { readonly size: number; readonly mtimeMs: number } {
  const stat = statSync(file, { throwIfNoEntry: false });
  if (stat?.isFile() === true) return stat;
  throw new DataError(
    'HELIO-1003',
    `The corpus file ${file} is missing or not a regular file.`,
    ({ paths }) => `Remove it from ${paths}.`,
  );
}

async function* withSizeLimit(
  pieces: AsyncIterable<Uint8Array>,
  file: string,
  maxBytes: number,
  freeBytes: number,
): AsyncGenerator<Uint8Array> {
  let bytes = 0;
  for await (const piece of pieces) {
    bytes += piece.length;
    if (bytes > maxBytes)
      throw new DataError(
        'HELIO-1003',
        `The corpus file ${file} decompresses to more than ${Math.round(maxBytes / 2 ** 20)} MiB, which is implausible for text of its size.`,
        ({ paths }) => `Decompress it yourself if you trust it, or remove it from ${paths}.`,
      );
    if (bytes > freeBytes)
      throw new HelioError(
        'HELIO-3002',
        `There is not enough disk space to decompress ${file}: it needs more than ${Math.round(freeBytes / 2 ** 20)} MiB.`,
        'Free some space, or set HELIOTROPE_HOME to a folder on another disk.',
      );
    yield piece;
  }
}

const PIECE_BYTES = 2 ** 18;

/** Batches short lines into larger writes. */
async function* inPieces(lines: AsyncIterable<string> | Iterable<string>): AsyncGenerator<Uint8Array> {
  let [waiting, length]: [string[], number] = [[], 0];
  for await (const line of lines) {
    waiting.push(line);
    length += line.length;
    if (length < PIECE_BYTES) continue;
    yield Buffer.from(waiting.join(''));
    [waiting, length] = [[], 0];
  }
  if (length > 0) yield Buffer.from(waiting.join(''));
}

/** Marks a cached file as used, at most weekly: a new modification time invalidates the caches that are made from it. */
export function touchCached(file: string): void {
  if (Date.now() - statSync(file).mtimeMs > RETENTION_MS / 4) utimesSync(file, new Date(), new Date());
}

/** Creates the cache folder with owner-only permissions, and deletes files that have been unused for a month. */
export function prepareCache(folder: string): void {
  makeFolder(folder);
  chmodSync(folder, 0o700);
  deleteUnused(folder);
}

function deleteUnused(folder: string): void {
  for (const name of readdirSync(folder)) {
    const file = path.join(folder, name);
    const stat = statSync(file, { throwIfNoEntry: false });
    if (stat !== undefined && Date.now() - stat.mtimeMs > RETENTION_MS) rmSync(file, { force: true });
  }
}

function explain(error: unknown, file: string, packing: string): HelioError {
  if (error instanceof HelioError) return error;
  const { code, syscall, message } = error as NodeJS.ErrnoException;
  if (syscall !== undefined || code === 'ENOSPC') return explainSystemError(error, `unpack ${file}`);
  return new DataError(
    'HELIO-1003',
    `The corpus file ${file} cannot be decoded as ${packing}: ${message.replace(/\.$/, '')}.`,
    ({ paths }) => `Download it again, or remove it from ${paths}.`,
    { cause: error },
  );
}
