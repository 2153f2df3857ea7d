import { closeSync, fstatSync, openSync, readFileSync, readSync } from 'node:fs';
import { getHeapStatistics } from 'node:v8';
import { gunzipSync, zstdDecompressSync } from 'node:zlib';
import { lineTooLong, parseDelimited } from './delimited.ts';
import { parseJsonTable } from './json-table.ts';
import { type Source, TABLE_LIMITS, unreadable } from './problems.ts';
import { cellBudgetOf, checkTableMemory, type RawTable, type TableOptions } from './raw-table.ts';
import { binaryFormatOf, decodeText } from './text-encoding.ts';

/** Opens a table. Its content decides the format, whatever the file's name ends with. */

/** V8's heap limit includes up to this much for new objects, which cannot hold a table. */
const YOUNG_GENERATION_BYTES = 96 * 2 ** 20;
/** The JSON reader holds each row as an object, as a map and as cells. */
const JSON_COPIES = 4;
/** Parsed JSON takes many times the memory of its text. */
const MAX_JSON_BYTES = 2 ** 25;
/** An object or a matrix, also below lines of comments. */
const JSON_START = /^\s*(?:(?:\/\/|#).*[\r\n]\s*){0,100}(?:(?:\[\s*)?\{\s*"|\[\s*\[\s*["\d-])/;

export interface TableFileOptions extends TableOptions {
  /** Largest size after decompression, if the caller allows less than {@link TABLE_LIMITS}. */
  readonly maxBytes?: number | undefined;
}

/**
 * Reads a text table or JSON, also compressed with gzip or Zstandard.
 *
 * @example readTableFileSync('prices.csv', { source: { name: 'prices.csv', code: 'HELIO-6203' }, expected: ['time'] })
 * @throws HelioError with the source's code
 */
export const readTableFileSync = (path: string, options: TableFileOptions): RawTable =>
  parseTableBytes(readBytes(path, options), options);

/** Like {@link readTableFileSync}, and reads workbooks too. */
export async function readTableFile(path: string, options: TableFileOptions): Promise<RawTable> {
  const bytes = readBytes(path, options);
  if (binaryFormatOf(bytes) !== 'ZIP') return parseTableBytes(bytes, options);
  const { parseWorkbook } = await import('./workbook.ts');
  return parseWorkbook(bytes, { memoryBytes: tableMemoryBytes(), ...options }, options.maxBytes ?? TABLE_LIMITS.bytes);
}

/** {@link readTableFileSync} for bytes in memory. */
export function parseTableBytes(bytes: Uint8Array, options: TableFileOptions): RawTable {
  const plain = decompress(bytes, options);
  checkFirstLine(plain, options.source);
  const { text, encoding } = decodeText(plain, options.source);
  const isJson = JSON_START.test(text);
  if (isJson && plain.length > MAX_JSON_BYTES) throw tooMuchJson(options.source);
  const limited = { memoryBytes: tableMemoryBytes(), ...options };
  if (isJson)
    checkTableMemory(occurrences(text, '{') || occurrences(text, '['), occurrences(text, ','), limited, JSON_COPIES);
  const table = isJson ? parseJsonTable(text, options.source, options.expected) : parseDelimited(text, limited);
  if (encoding !== 'windows-1252') return table;
  return { ...table, notices: ['The file is not UTF-8; it is read as Windows-1252.', ...table.notices] };
}

/** The memory that a table's cells may take in this thread. */
export function tableMemoryBytes(): number {
  const limit = getHeapStatistics().heap_size_limit;
  return cellBudgetOf(Math.max(limit - YOUNG_GENERATION_BYTES, limit / 4));
}

function occurrences(text: string, character: string): number {
  let count = 0;
  for (let at = text.indexOf(character); at !== -1; at = text.indexOf(character, at + 1)) count++;
  return count;
}

const tooMuchJson = (source: Source): Error =>
  unreadable(source, `it holds more than ${MAX_JSON_BYTES / 2 ** 20} MiB of JSON`, 'Export it as CSV or Parquet.');

const tooLarge = (source: Source, maxBytes: number): Error =>
  unreadable(source, `it holds more than ${Math.round(maxBytes / 2 ** 20)} MiB`, 'Remove some rows or columns.');

function readBytes(path: string, { source, maxBytes = TABLE_LIMITS.bytes }: TableFileOptions): Uint8Array {
  let file: number | undefined;
  try {
    file = openSync(path, 'r');
    const { size } = fstatSync(file);
    if (size > maxBytes) throw tooLarge(source, maxBytes);
    if (size > TABLE_LIMITS.lineBytes) {
      const start = new Uint8Array(TABLE_LIMITS.lineBytes + 1);
      checkFirstLine(start.subarray(0, readSync(file, start, 0, start.length, 0)), source, size);
    }
    return readFileSync(file);
  } catch (error) {
    if (!(error instanceof Error && 'syscall' in error)) throw error;
    throw unreadable(source, error.message, 'Check its path.');
  } finally {
    if (file !== undefined) closeSync(file);
  }
}

/** Refuses a huge file without line ends before it is loaded and decoded. JSON needs none, and has its own limit. */
function checkFirstLine(bytes: Uint8Array, source: Source, size = bytes.length): void {
  const start = bytes.subarray(0, TABLE_LIMITS.lineBytes + 1);
  if (start.length <= TABLE_LIMITS.lineBytes || start.includes(10) || start.includes(13)) return;
  // Without zero bytes, the ASCII characters of UTF-16 and UTF-32 read as in UTF-8.
  const opening = Buffer.from(start.subarray(0, 4096).filter((byte) => byte > 0 && byte < 128)).toString();
  if (!JSON_START.test(opening)) throw lineTooLong(source, 'line 1');
  if (size > MAX_JSON_BYTES) throw tooMuchJson(source);
}

function decompress(bytes: Uint8Array, { source, maxBytes = TABLE_LIMITS.bytes }: TableFileOptions): Uint8Array {
  const format = binaryFormatOf(bytes);
  if (format !== 'gzip' && format !== 'Zstandard') return bytes;
  try {
    return format === 'gzip'
      ? gunzipSync(bytes, { maxOutputLength: maxBytes })
      : zstdDecompressSync(bytes, { maxOutputLength: maxBytes, rejectGarbageAfterEnd: true });
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ERR_BUFFER_TOO_LARGE') throw tooLarge(source, maxBytes);
    throw unreadable(
      source,
      `its ${format} data are damaged (${(error as Error).message})`,
      'Download or compress it again.',
    );
  }
}
