import { isAscii, isUtf8 } from 'node:buffer';
import { createHash, randomUUID } from 'node:crypto';
import {
  closeSync,
  existsSync,
  fsyncSync,
  mkdtempSync,
  openSync,
  realpathSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { z } from 'zod';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { bytesOf, writeFileAtomic } from '../../util/files.ts';
import { COMMENT, parseJsonRecord, splitJsonRecords, WRAPPER } from '../../util/formats/json-records.ts';
import type { Source } from '../../util/formats/problems.ts';
import {
  binaryFormatOf,
  chunkDecoder,
  detectEncoding,
  ENCODING_SAMPLE_BYTES,
  type TextEncoding,
} from '../../util/formats/text-encoding.ts';
import { readRebuildable, withFields } from '../../util/json-file.ts';
import { renamePath } from '../../util/platform/files.ts';
import { type NamedFields, namesIn } from '../named-fields.ts';
import { foldField, isObject } from '../record-fields.ts';
import { columnRecords, MESSAGE_LIST, mayHoldColumns } from './column-json.ts';
import { kindOf } from './corpus-files.ts';
import { layoutOfColumns } from './records.ts';
import { readBytes, type TextFile } from './text-file.ts';
import { prepareCache, touchCached } from './unpack.ts';

export { MESSAGE_LIST };

/**
 * The corpus reader seeks by byte offset, so it needs UTF-8 with LF line ends and one JSON record per line. Any other
 * file is converted once, as a stream, into a cached copy. The copy has the bytes that a clean file would have, and so
 * the same held-out part and shards.
 */

export interface NormalizedFile extends TextFile {
  /** Whether the user's file is not Unicode, so that Windows-1252 is a guess. */
  readonly isWindows1252?: boolean;
  /** How many CRLF or CR line ends of a text became LF. */
  readonly changedLineEnds?: number;
  /** How many comments between records were skipped. */
  readonly comments?: number;
}

/** Metadata that is cached next to the copy. */
interface Conversion extends Omit<NormalizedFile, 'file' | 'name'> {
  readonly isCopied: boolean;
  /** The size of the copy. Absent up to version 0.4.0. */
  readonly copyBytes?: number;
}
const conversionSchema = withFields<Conversion>(z.object({ isCopied: z.boolean(), copyBytes: z.int().optional() }));

const CHUNK_BYTES = ENCODING_SAMPLE_BYTES;
/** Files up to this size are rescanned each time. For larger ones, the result "needs no conversion" is cached. */
const RESCANNED_BYTES = 2 ** 26;

/**
 * @param folder where copies are cached; by default a temporary folder of this process
 * @param isExact see {@link columnRecords}
 * @throws HelioError HELIO-1003 when the file cannot be decoded or split into records; HELIO-3002 when the disk is full
 */
export function normalizeFile(
  text: TextFile,
  folder?: string,
  isLines = kindOf(text.file) === 'lines',
  isExact = true,
): NormalizedFile {
  const { size, mtimeMs } = statSync(text.file);
  // Other files have one copy for all versions of the reader.
  const holdsColumns = (): boolean => isLines && mayHoldColumns(firstRecordStart(text));
  const key = JSON.stringify([
    'normalized',
    realpathSync(text.file),
    size,
    mtimeMs,
    isLines,
    ...(isExact && holdsColumns() ? ['exact'] : []),
  ]);
  const name = createHash('sha256').update(key).digest('hex').slice(0, 32);
  const filesIn = (cache: string) =>
    [isLines ? '.jsonl' : '.txt', '.meta'].map((ending) => path.join(cache, name + ending)) as [string, string];
  const known = folder === undefined ? undefined : cached(text, ...filesIn(folder));
  if (known !== undefined) return known;

  const source: Source = { name: text.name, code: 'HELIO-1003' };
  const head = readBytes(text, 0, Math.min(size, CHUNK_BYTES));
  // Leave empty and binary files unconverted: `sizeOf` rejects them later with advice for each format.
  if (size === 0 || binaryFormatOf(head) !== undefined) return text;
  const { encoding, hasCarriageReturns, hasBareReturns } = scan(text, size, head, source);
  const start = chunkDecoder(encoding, source)(head);
  const isClean = isLines ? !hasBareReturns && isOnePerLine(start) : !hasCarriageReturns && !hasByteOrderMark(head);
  const isCopied = encoding !== 'utf-8' || !isClean;
  if (!isCopied && (folder === undefined || size <= RESCANNED_BYTES)) return text;

  const cache = folder ?? temporaryFolder();
  const [copy, meta] = filesIn(cache);
  const counts = { changedLineEnds: 0, comments: 0 };
  try {
    // Clean the cache once per process, not once for each of thousands of small files.
    if (!preparedCaches.has(cache) || !existsSync(cache)) prepareCache(cache);
    preparedCaches.add(cache);
    const chunks = withLineFeeds(decodedChunks(text, size, encoding, source), counts);
    if (isCopied)
      writeCopy(copy, isLines ? placedRecords(chunks, source, !MESSAGE_LIST.test(start), counts, isExact) : chunks);
    const conversion: Conversion = {
      isCopied,
      copyBytes: bytesOf(copy),
      isWindows1252: encoding === 'windows-1252',
      ...(isLines ? { hasPlaces: isCopied, comments: counts.comments } : counts),
    };
    writeFileAtomic(meta, JSON.stringify(conversion));
  } catch (error) {
    throw error instanceof HelioError ? error : explainSystemError(error, `convert ${text.name} into ${cache}`);
  }
  return cached(text, copy, meta)!;
}

function cached(text: TextFile, copy: string, meta: string): NormalizedFile | undefined {
  const conversion = readRebuildable(meta, conversionSchema);
  if (conversion === undefined) return undefined;
  const { isCopied, copyBytes = bytesOf(copy), ...found } = conversion;
  if (isCopied && (!existsSync(copy) || bytesOf(copy) !== copyBytes)) return undefined;
  for (const file of isCopied ? [meta, copy] : [meta]) touchCached(file);
  return isCopied ? { ...text, ...found, file: copy } : text;
}

const preparedCaches = new Set<string>();
let processFolder: string | undefined;

function temporaryFolder(): string {
  if (processFolder !== undefined) return processFolder;
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-text-'));
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }));
  processFolder = folder;
  return folder;
}

/** The first characters in any encoding, as far as they are ASCII, on one line. */
const firstRecordStart = (text: TextFile): string =>
  Buffer.from(readBytes(text, 0, 1_024))
    .toString('latin1')
    .replace(/[^!-~]/g, '');

const hasByteOrderMark = (head: Uint8Array): boolean => head[0] === 0xef && head[1] === 0xbb && head[2] === 0xbf;

/** Lines that {@link beginsWithRecords} checks. */
const SAMPLE_LINES = 3;

/** Whether the first lines of a file are JSON objects with a known layout, or with the field that the run names. */
export function beginsWithRecords(text: TextFile, field: NamedFields | undefined, version?: number): boolean {
  if (!readBytes(text, 0, 64).includes(0x7b)) return false;
  const source: Source = { name: text.name, code: 'HELIO-1003' };
  const head = readBytes(text, 0, CHUNK_BYTES);
  if (binaryFormatOf(head) !== undefined) return false;
  const isCut = head.length === CHUNK_BYTES;
  const lines = chunkDecoder(detectEncoding(head, source, isCut), source)(head).split(/[\r\n]/);
  const sample = lines
    .slice(0, isCut ? -1 : undefined)
    .filter((line) => line.trim() !== '')
    .slice(0, SAMPLE_LINES);
  const isRecord = (line: string): boolean => {
    const record = line.trimStart()[0] === '{' ? parseJsonRecord(line, source) : undefined;
    if (!isObject(record)) return false;
    const names = Object.keys(record);
    return field === undefined
      ? layoutOfColumns(names, version) !== undefined
      : namesIn(field).every((name) => names.map(foldField).includes(foldField(name)));
  };
  return sample.length > 0 && sample.every(isRecord);
}

/** Whether the first line is one whole object. An array or an indented object has to be split into records. */
function isOnePerLine(start: string): boolean {
  if (WRAPPER.test(start) || mayHoldColumns(start)) return false;
  const text = start.trimStart();
  if (text[0] !== '{') return text[0] !== '[' && !COMMENT.test(text);
  const end = text.indexOf('\n');
  const line = end === -1 ? text : text.slice(0, end);
  try {
    return [...splitJsonRecords([line], { name: '', code: 'HELIO-1003' }, false)].length === 1;
  } catch {
    // If the first line is longer than the sample, a parse failure proves nothing, so assume one record per line.
    return end === -1;
  }
}

/** Reads the whole file: the first byte that is not UTF-8, or the first carriage return, may come late. */
function scan(text: TextFile, size: number, head: Uint8Array, source: Source) {
  let encoding: TextEncoding = detectEncoding(head, source, size > head.length);
  let [hasCarriageReturns, hasBareReturns, wasAscii] = [false, false, true];
  for (let at = 0; at < size && encoding === 'utf-8';) {
    const read = readBytes(text, at, Math.min(size, at + CHUNK_BYTES));
    if (read.length === 0) break;
    const bytes = Buffer.from(read.buffer, read.byteOffset, at + read.length < size ? wholeLength(read) : read.length);
    if (!isUtf8(bytes)) {
      encoding = detectEncoding(bytes, source);
      if (!wasAscii || encoding !== 'windows-1252') throw mixedEncodings(text, at);
    }
    wasAscii &&= isAscii(bytes);
    for (let i = bytes.indexOf(13); i !== -1 && !hasBareReturns; i = bytes.indexOf(13, i + 1)) {
      hasCarriageReturns = true;
      hasBareReturns = read[i + 1] !== 10;
    }
    at += bytes.length;
  }
  return { encoding, hasCarriageReturns, hasBareReturns };
}

/** The length of a chunk without its last character, which may be incomplete. */
function wholeLength(bytes: Uint8Array): number {
  let end = bytes.length - 1;
  while (end > bytes.length - 4 && (bytes[end]! & 0xc0) === 0x80) end--;
  return Math.max(1, end);
}

const mixedEncodings = ({ name }: TextFile, at: number): HelioError =>
  new HelioError(
    'HELIO-1003',
    `The corpus file ${name} begins as UTF-8 and has another encoding after byte ${at}.`,
    'Save all of it as UTF-8.',
  );

function* decodedChunks(text: TextFile, size: number, encoding: TextEncoding, source: Source): Generator<string> {
  const decode = chunkDecoder(encoding, source);
  for (let at = 0; at < size; at += CHUNK_BYTES) yield decode(readBytes(text, at, Math.min(size, at + CHUNK_BYTES)));
  yield decode();
}

/** CRLF and CR become LF, as in Python's text mode. */
function* withLineFeeds(chunks: Iterable<string>, counts: { changedLineEnds: number }): Generator<string> {
  let endedWithReturn = false;
  for (const chunk of chunks) {
    if (chunk === '') continue;
    const lines = chunk.slice(endedWithReturn && chunk[0] === '\n' ? 1 : 0).split(/\r\n?/);
    counts.changedLineEnds += lines.length - 1;
    endedWithReturn = chunk.endsWith('\r');
    yield lines.join('\n');
  }
}

function* placedRecords(
  chunks: Iterable<string>,
  source: Source,
  unwrapsArrays: boolean,
  counts: { comments: number },
  isExact: boolean,
): Generator<string> {
  let [number, lastLine] = [0, 0];
  const records = splitJsonRecords(chunks, source, unwrapsArrays, () => counts.comments++);
  for (const { line, json } of columnRecords(records, source, isExact)) {
    number++;
    yield `${line}${line === lastLine ? ` (record ${number})` : ''}\t${json}\n`;
    lastLine = line;
  }
}

/** Several islands may convert one file at the same time, so each writes under its own name and then renames. */
function writeCopy(file: string, pieces: Iterable<string>): void {
  const temporary = `${file}.${randomUUID()}.tmp`;
  try {
    const descriptor = openSync(temporary, 'wx', 0o600);
    try {
      let waiting = '';
      for (const piece of pieces) {
        waiting += piece;
        if (waiting.length < CHUNK_BYTES) continue;
        writeFileSync(descriptor, waiting);
        waiting = '';
      }
      writeFileSync(descriptor, waiting);
      fsyncSync(descriptor);
    } finally {
      closeSync(descriptor);
    }
    renamePath(temporary, file);
  } finally {
    rmSync(temporary, { force: true });
  }
}
