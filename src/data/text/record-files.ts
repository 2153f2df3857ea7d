import { readFileSync, statSync } from 'node:fs';
import { gunzipSync, zstdDecompressSync } from 'node:zlib';
import { HelioError } from '../../util/errors.ts';
import { parseJsonRecord, splitJsonRecords } from '../../util/formats/json-records.ts';
import type { Source } from '../../util/formats/problems.ts';
import { withOwnDigits } from '../../util/formats/single-precision.ts';
import { binaryFormatOf, decodeText } from '../../util/formats/text-encoding.ts';
import { parquetRows } from '../parquet.ts';
import { isObject, type JsonObject } from '../record-fields.ts';
import { columnRecords, MESSAGE_LIST } from './column-json.ts';
import { compressionOf, isTableFile } from './corpus-files.ts';
import { csvRecords, type FileRecords, workbookRecords } from './table-records.ts';

/**
 * Reads a whole file of records into memory: JSON, CSV, a workbook or Parquet, also compressed. RL and tasks read every
 * format here. Training reads tables here, and streams the other formats through the same parsers.
 */

const MAX_FILE_BYTES = 2 ** 28;

export interface RecordFileOptions {
  /** Whether Parquet's 64-bit integers stay `bigint`. */
  readonly keepsBigInts?: boolean;
  /** See {@link csvRecords}. */
  readonly keepsPadding?: boolean;
  /** Column names from the run file, which help to find a table's header. */
  readonly columns?: readonly string[];
  /** The code of every error. Default: HELIO-1003. */
  readonly code?: Source['code'];
  /** A `JSON.parse` reviver, for numbers that must keep their spelling. */
  readonly reviver?: Parameters<typeof parseJsonRecord>[2];
}

/** Whether only {@link readRecords} can read the file, because its library is asynchronous. */
export const isBinaryRecordFile = (file: string): boolean => /\.(xlsx|parquet)$/i.test(file);

/** @throws HelioError with the file and line */
export async function readRecords(file: string, options: RecordFileOptions = {}): Promise<FileRecords> {
  const source = { name: file, code: options.code ?? 'HELIO-1003' };
  try {
    if (compressionOf(file) === 'Parquet') {
      const rows = await parquetRows(file, MAX_FILE_BYTES);
      for (const row of rows)
        for (const [name, value] of Object.entries(row))
          if (typeof value === 'number') row[name] = withOwnDigits(value);
      return {
        records: rows.map((row, i) => ({
          where: `${file}, row ${i + 1}`,
          fields: options.keepsBigInts ? row : withNumbers(row),
        })),
        notices: [],
      };
    }
    const bytes = readUnpacked(file);
    if (binaryFormatOf(bytes) === 'ZIP') return await workbookRecords(bytes, source, MAX_FILE_BYTES, options.columns);
    return parseRecords(bytes, file, options);
  } catch (error) {
    if (error instanceof HelioError) throw error;
    throw new HelioError(
      source.code,
      `${file} cannot be read: ${(error as Error).message}.`,
      `Name a JSON Lines, CSV, xlsx or Parquet file of at most ${MAX_FILE_BYTES / 2 ** 20} MiB. For training, JSON Lines and Parquet may be larger.`,
      { cause: error },
    );
  }
}

/** A Parquet row with the values that it has in JSON. An integer that a double cannot hold becomes text. */
export const withNumbers = (row: JsonObject): JsonObject =>
  JSON.parse(
    JSON.stringify(row, (_, value) =>
      typeof value !== 'bigint' ? value : Number.isSafeInteger(Number(value)) ? Number(value) : String(value),
    ),
  );

/** A file's decompressed bytes. @throws Error if it is unreadable or too large */
export function readUnpacked(file: string): Uint8Array {
  const stats = statSync(file);
  if (!stats.isFile()) throw new Error('it is not a file');
  if (stats.size > MAX_FILE_BYTES) throw new Error(`it is larger than ${MAX_FILE_BYTES / 2 ** 20} MiB`);
  const bytes = readFileSync(file);
  if (compressionOf(file) === 'gzip') return gunzipSync(bytes, { maxOutputLength: MAX_FILE_BYTES });
  if (compressionOf(file) !== 'Zstandard') return bytes;
  return zstdDecompressSync(bytes, { maxOutputLength: MAX_FILE_BYTES, rejectGarbageAfterEnd: true });
}

/** The records of a CSV or JSON file. @throws HelioError with the file and line */
export function parseRecords(
  bytes: Uint8Array,
  file: string,
  { code = 'HELIO-1003', reviver, keepsPadding, columns }: RecordFileOptions,
): FileRecords {
  const source = { name: file, code };
  const { text, encoding } = decodeText(bytes, source);
  const notices = encoding === 'windows-1252' ? [`${file} is not UTF-8, and is read as Windows-1252.`] : [];
  if (isTableFile(file)) {
    const table = csvRecords(text, source, keepsPadding, columns);
    return { ...table, notices: [...notices, ...table.notices] };
  }
  const split = splitJsonRecords([text.replace(/\r\n?/g, '\n')], source, !MESSAGE_LIST.test(text));
  const records = [...columnRecords(split, source)].map(({ line, json }) => {
    const where = `${file}:${line}`;
    const value = parseJsonRecord(json, { name: where, code }, reviver);
    if (isObject(value)) return { where, fields: value };
    if (Array.isArray(value) && isObject(value[0])) return { where, fields: { messages: value } };
    throw new HelioError(code, `${where}: the record is not a valid JSON object.`, 'Write one JSON object per line.');
  });
  return { records, notices };
}
