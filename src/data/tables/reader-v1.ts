import { isUtf8 } from 'node:buffer';
import { readFileSync } from 'node:fs';
import { parse } from 'csv-parse/sync';
import { HelioError } from '../../util/errors.ts';
import { LocatedError } from '../../util/located-error.ts';
import type { ExampleSet } from '../examples.ts';
import { parquetRows } from '../parquet.ts';
import type { Column, TableLayout } from './layout.ts';

/**
 * The table reader of the first release. It serves layouts without a `version`, so that runs that began with it resume
 * bit for bit: do not change what it accepts. New runs use `index.ts`.
 */

export type Row = Readonly<Record<string, unknown>>;
const MAX_PARQUET_BYTES = 2 ** 34;
const MAX_CSV_BYTES = 2 ** 29 - 24;

/** @throws HelioError HELIO-1003 when a file is unreadable, of another kind, or empty */
export async function readRows(files: readonly string[]): Promise<readonly Row[]> {
  const rows: Row[] = [];
  for (const file of files) for (const row of await readFile(file)) rows.push(row);
  if (rows.length === 0) throw unusable(files.join(', '), 'it has no rows');
  return rows;
}

async function readFile(file: string): Promise<readonly Row[]> {
  try {
    const ending = /\.(csv|tsv|parquet)$/i.exec(file)?.[1]?.toLowerCase();
    if (ending === undefined) throw unusable(file, 'its extension is not .csv, .tsv or .parquet');
    if (ending === 'parquet') return await parquetRows(file, MAX_PARQUET_BYTES);
    const bytes = readFileSync(file);
    if (bytes.length > MAX_CSV_BYTES)
      throw unusable(file, `it has ${bytes.length} bytes; use Parquet for tables above 512 MB`);
    if (!isUtf8(bytes) && !hasUtf16Mark(bytes)) throw unusable(file, 'it is not UTF-8');
    const columns = (names: string[]): string[] => distinct(names, file);
    const delimiter = ending === 'tsv' ? '\t' : delimiterOf(bytes);
    return parse(bytes, { columns, delimiter, skip_empty_lines: true, trim: true, bom: true }) as Row[];
  } catch (error) {
    if (error instanceof HelioError) throw error;
    throw unusable(file, error instanceof Error ? error.message.replace(/\.$/, '') : String(error));
  }
}

/** The parser reads UTF-16 with a byte order mark. */
const hasUtf16Mark = (bytes: Uint8Array): boolean => bytes[0] === 0xff && bytes[1] === 0xfe;

/** Spreadsheets separate cells with semicolons in locales that use a decimal comma. */
function delimiterOf(bytes: Uint8Array): string {
  const end = bytes.indexOf(10);
  const header = new TextDecoder().decode(bytes.subarray(0, end === -1 ? undefined : end));
  return header.includes(';') && !header.includes(',') ? ';' : ',';
}

function distinct(names: string[], file: string): string[] {
  const seen = new Set<string>();
  const twice = names.find((name) => seen.size === seen.add(name).size);
  if (twice === undefined) return names;
  throw unusable(file, `it has two columns ${JSON.stringify(twice)}`);
}

/** @throws HelioError HELIO-1003 with the row and column of a missing, non-finite or unknown value */
export function toExamples(rows: readonly Row[], layout: TableLayout, source: string): ExampleSet {
  const absent = [...layout.features, ...layout.targets].find(
    ({ name }) => !rows.some((row) => Object.hasOwn(row, name)),
  );
  if (absent !== undefined)
    throw new HelioError(
      'HELIO-1003',
      `The table ${source} has no column ${absent.name}, which the run reads.`,
      'Add the column, or ask the host for a run without it.',
    );
  const width = layout.features.reduce((sum, column) => sum + (column.kind === 'number' ? 1 : column.values.length), 0);
  const [first] = layout.targets;
  const classes = first?.kind === 'category' ? first : undefined;
  const features = new Float64Array(rows.length * width);
  const targets =
    classes === undefined ? new Float64Array(rows.length * layout.targets.length) : new BigInt64Array(rows.length);
  rows.forEach((row, number) => {
    const where = `${source}, row ${number + 1}`;
    let at = number * width;
    for (const column of layout.features) {
      if (column.kind === 'number') features[at++] = finite(row[column.name], column.name, where);
      else {
        features[at + indexOf(column, row[column.name], where)] = 1;
        at += column.values.length;
      }
    }
    if (classes !== undefined) targets[number] = BigInt(indexOf(classes, row[classes.name], where));
    else
      layout.targets.forEach(({ name }, i) => {
        targets[number * layout.targets.length + i] = finite(row[name], name, where);
      });
  });
  const outputs = classes === undefined ? layout.targets.length : classes.values.length;
  return { count: rows.length, shape: [width], features, targets, outputs };
}

function finite(value: unknown, column: string, where: string): number {
  const number = numberOf(value);
  if (!isBlank(value) && Math.abs(number) <= MAX_VALUE) return number;
  throw refused(value, column, where, Number.isFinite(number) ? `a number within ±${MAX_VALUE}` : 'a finite number');
}

/** The largest float32, rounded down. */
const MAX_VALUE = 3.4e38;

const refused = (value: unknown, column: string, where: string, needed: string): HelioError =>
  new LocatedError(
    'HELIO-1003',
    `${where}: `,
    `${column} is ${isBlank(value) ? 'missing' : JSON.stringify(String(value))}, and ${needed} is needed.`,
    'Correct the cell, or remove the row.',
  );

function indexOf(column: Column & { readonly kind: 'category' }, value: unknown, where: string): number {
  if (isBlank(value)) throw refused(value, column.name, where, 'a category');
  const index = column.values.indexOf(String(value));
  if (index !== -1) return index;
  throw new LocatedError(
    'HELIO-1003',
    `${where}: `,
    `${column.name} is ${JSON.stringify(String(value))}, which the run does not know.`,
    `The known values are ${column.values.slice(0, 20).join(', ')}. Add this value to the host's table, or remove these rows.`,
  );
}

export const isDate = (value: unknown): value is Date => value instanceof Date;
export const isBlank = (value: unknown): boolean =>
  value === undefined || value === null || (typeof value === 'string' && value.trim() === '');
/** NaN if the value is not a number. Dates become milliseconds since 1970. */
export const numberOf = (value: unknown): number =>
  typeof value === 'bigint' || typeof value === 'boolean' || isDate(value)
    ? Number(value)
    : typeof value === 'number'
      ? value
      : Number(String(value));

export const unusable = (source: string, detail: string): HelioError =>
  new HelioError(
    'HELIO-1003',
    `The table ${source} cannot be used: ${detail}.`,
    'Correct the table, or the data section of the run file.',
  );
