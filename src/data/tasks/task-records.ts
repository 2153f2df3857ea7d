import { decodeText } from '../../util/formats/text-encoding.ts';
import { parseRecords, readRecords, readUnpacked } from '../text/record-files.ts';
import type { FileRecords } from '../text/table-records.ts';
import { messageOf, type TaskRecord, taskError } from './task.ts';

/** Reads a task's records. Unlike the readers of training data, it skips nothing: a dropped item changes the score. */

const READING = { code: 'HELIO-1013', reviver: asInPython } as const;

/** @param namedAt where the file was named, if in another file */
export const readTaskText = (file: string, namedAt?: string): string =>
  decodeText(readTaskBytes(file, namedAt), { name: file, code: 'HELIO-1013' }).text;

function readTaskBytes(file: string, namedAt: string | undefined): Uint8Array {
  try {
    return readUnpacked(file);
  } catch (error) {
    const { code, syscall } = error as NodeJS.ErrnoException;
    const why = syscall === undefined ? messageOf(error) : code;
    throw taskError(
      namedAt ?? file,
      `${namedAt === undefined ? 'the task file' : file} ${why === 'ENOENT' ? 'does not exist' : `cannot be read (${why})`}`,
      'Name a local file: lm-eval YAML, JSON Lines, CSV, xlsx or Parquet. Tasks are not downloaded by name.',
    );
  }
}

/** A JavaScript number cannot tell 2.0 from 2 or hold a long integer, so these become the text that Python prints. */
function asInPython(_: string, value: unknown, context?: { readonly source?: string }): unknown {
  if (!Number.isInteger(value) || context?.source === undefined) return value;
  if (/[.e]/i.test(context.source)) return (value as number).toFixed(1);
  return Number.isSafeInteger(value) ? value : context.source;
}

/** The records of a JSON or CSV file. */
export const readTaskRecords = (file: string, namedAt?: string): FileRecords =>
  withAllFields(file, parseRecords(readTaskBytes(file, namedAt), file, READING));

/** The records of a workbook or a Parquet file. */
export async function loadTaskRecords(file: string): Promise<FileRecords> {
  return withAllFields(file, await readRecords(file, READING));
}

/** As in the `datasets` library, a field that only some records have is null in the rest. */
function withAllFields(file: string, { records, ...rest }: FileRecords): FileRecords {
  if (records.length === 0) throw taskError(file, 'the file has no records', 'Add at least one item.');
  const nulls = Object.fromEntries(records.flatMap(({ fields }) => Object.keys(fields).map((name) => [name, null])));
  return { ...rest, records: records.map(({ where, fields }) => ({ where, fields: { ...nulls, ...fields } })) };
}

export const readJsonRecords = (file: string, namedAt?: string): readonly TaskRecord[] =>
  readTaskRecords(file, namedAt).records;
