import { readFileSync, statSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { parse } from 'csv-parse/sync';
import { parseJsonRecord, splitJsonRecords } from '../../formats/json-records.ts';
import { decodeText } from '../../formats/text-encoding.ts';
import { count } from '../../util/format.ts';
import { messageOf, type TaskRecord, taskError } from './task.ts';

/** Reads a task's records. Unlike the readers of training data, it skips nothing: a dropped item changes the score. */

const MAX_FILE_BYTES = 2 ** 28;

/** @param namedAt where the file was named, if in another file */
export function readTaskText(file: string, namedAt?: string): string {
  let bytes: Uint8Array;
  try {
    const stats = statSync(file);
    if (!stats.isFile()) throw new Error('it is not a file');
    if (stats.size > MAX_FILE_BYTES) throw new Error(`it is larger than ${MAX_FILE_BYTES / 2 ** 20} MiB`);
    bytes = readFileSync(file);
    if (/\.gz$/i.test(file)) bytes = gunzipSync(bytes, { maxOutputLength: MAX_FILE_BYTES });
  } catch (error) {
    const { code, syscall } = error as NodeJS.ErrnoException;
    const why = syscall === undefined ? messageOf(error) : code;
    throw taskError(
      namedAt ?? file,
      `${namedAt === undefined ? 'the task file' : file} ${why === 'ENOENT' ? 'does not exist' : `cannot be read (${why})`}`,
      'Name a local file: lm-eval YAML, JSON Lines or CSV. Tasks are not downloaded by name.',
    );
  }
  return decodeText(bytes, { name: file, code: 'HELIO-1013' }).text;
}

/** A JavaScript number cannot tell 2.0 from 2 or hold a long integer, so these become the text that Python prints. */
function asInPython(_: string, value: unknown, context?: { readonly source?: string }): unknown {
  if (!Number.isInteger(value) || context?.source === undefined) return value;
  if (/[.e]/i.test(context.source)) return (value as number).toFixed(1);
  return Number.isSafeInteger(value) ? value : context.source;
}

/** JSON Lines, or one JSON array. As in the `datasets` library, a field that only some records have is null in the rest. */
export function readJsonRecords(file: string, namedAt?: string): readonly TaskRecord[] {
  const text = readTaskText(file, namedAt).replace(/\r\n?/g, '\n');
  const records = [...splitJsonRecords([text], { name: file, code: 'HELIO-1013' }, true)].map(({ line, json }) => {
    const where = `${file}:${line}`;
    const fields = parseJsonRecord(json, { name: where, code: 'HELIO-1013' }, asInPython);
    if (typeof fields !== 'object' || fields === null || Array.isArray(fields))
      throw taskError(where, 'the record is not a valid JSON object', 'Write one JSON object per line.');
    return { where, fields };
  });
  const nulls = Object.fromEntries(records.flatMap(({ fields }) => Object.keys(fields).map((name) => [name, null])));
  return notEmpty(
    file,
    records.map(({ where, fields }) => ({ where, fields: { ...nulls, ...fields } })),
  );
}

export const readCsvRecords = (file: string): readonly TaskRecord[] => readCsv(file).records;

const CSV_REMEDY = 'Give every row as many cells as the header, and quote cells that contain the separator.';

/** CSV with a header row, separated by commas, semicolons or tabs. Every value is text. */
export function readCsv(file: string): { readonly delimiter: string; readonly records: readonly TaskRecord[] } {
  // Excel reads a first line such as `sep=;`, so some programs write one.
  const text = readTaskText(file)
    .replace(/\r\n?/g, '\n')
    .replace(/^"?sep=[,;\t]"?(?=\n)/i, '');
  const header = /.+/.exec(text)?.[0] ?? '';
  const delimiter = [',', '\t', ';'].toSorted((a, b) => header.split(b).length - header.split(a).length)[0]!;
  let rows: readonly { readonly record: readonly string[]; readonly info: { readonly lines: number } }[];
  try {
    // Spreadsheets write cleared rows as separators alone.
    const skipped = { skip_empty_lines: true, skip_records_with_empty_values: true };
    rows = parse(text, { delimiter, info: true, relax_quotes: true, relax_column_count: true, ...skipped }) as never;
  } catch (error) {
    throw taskError(`${file}:${(error as { lines?: number }).lines ?? 1}`, messageOf(error), CSV_REMEDY);
  }
  const names = rows[0]?.record.map((name) => name.trim()) ?? [];
  const repeated = names.find((name, i) => name !== '' && names.indexOf(name) < i);
  if (repeated !== undefined) throw taskError(`${file}:1`, `two columns are named ${repeated}`, 'Rename one.');
  // The parser's own check would also refuse a line of spaces.
  const uneven = rows.find(({ record }) => record.length !== names.length);
  if (uneven !== undefined)
    throw taskError(
      `${file}:${uneven.info.lines}`,
      `the row has ${count(uneven.record.length, 'cell')}, but the header has ${names.length}`,
      CSV_REMEDY,
    );
  const records = rows.slice(1).map(({ record, info }) => ({
    // The parser counts up to the last line of a row.
    where: `${file}:${info.lines - record.join('').split('\n').length + 1}`,
    fields: Object.fromEntries(names.map((name, i) => [name, record[i]])),
  }));
  return { delimiter, records: notEmpty(file, records) };
}

function notEmpty(file: string, records: readonly TaskRecord[]): readonly TaskRecord[] {
  if (records.length === 0) throw taskError(file, 'the file has no records', 'Add at least one item.');
  return records;
}
