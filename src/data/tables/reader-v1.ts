import { isUtf8 } from 'node:buffer';
import { readFileSync } from 'node:fs';
import { parse } from 'csv-parse/sync';
import { HelioError } from '../../util/errors.ts';
import { encodingOf } from '../encoding.ts';
import type { ExampleSet } from '../examples.ts';
import { parquetRows } from '../parquet.ts';
import type { Column, TableLayout } from './layout.ts';

/**
 * The table reader of the first release. It serves layouts without a `version`, so that runs that began with it resume
 * bit for bit: do not change what it accepts. New runs use `index.ts`.
 */

export type Row = Readonly<Record<string, unknown>>;

/** Most values that a column of names may have. */
const MAX_CATEGORIES = 256;
/** What a table in Parquet may unpack to. */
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
    if (ending === undefined) throw unusable(file, 'its name ends neither in .csv, .tsv nor .parquet');
    if (ending === 'parquet') return await parquetRows(file, MAX_PARQUET_BYTES);
    const bytes = readFileSync(file);
    if (bytes.length > MAX_CSV_BYTES)
      throw unusable(file, `it has ${bytes.length} bytes; tables beyond 512 MB belong into Parquet`);
    if (!isUtf8(bytes) && !hasUtf16Mark(bytes))
      throw unusable(
        file,
        `it is not UTF-8, and looks like ${encodingOf(bytes.subarray(0, LOOKED_AT), true) ?? 'several encodings'}`,
      );
    const columns = (names: string[]): string[] => distinct(names, file);
    const delimiter = ending === 'tsv' ? '\t' : delimiterOf(bytes);
    return parse(bytes, { columns, delimiter, skip_empty_lines: true, trim: true, bom: true }) as Row[];
  } catch (error) {
    if (error instanceof HelioError) throw error;
    throw unusable(file, error instanceof Error ? error.message.replace(/\.$/, '') : String(error));
  }
}

/** Bytes that are looked at to recognize an encoding. */
const LOOKED_AT = 2 ** 20;

/** The parser reads UTF-16 with a byte order mark. */
const hasUtf16Mark = (bytes: Uint8Array): boolean => bytes[0] === 0xff && bytes[1] === 0xfe;

/** Spreadsheets write semicolons where the comma is in the numbers. */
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

/**
 * Decides what each column is, from all rows.
 *
 * @param targets names of the columns to predict
 * @param task classification takes the values of one column as classes; regression takes numbers
 * @throws HelioError HELIO-1003 when a column is missing, or is neither numbers nor a few names
 */
export function layOut(
  rows: readonly Row[],
  targets: readonly string[],
  task: 'classification' | 'regression',
  source: string,
): TableLayout {
  const names = Object.keys(rows[0]!);
  const missing = targets.find((target) => !names.includes(target));
  if (missing !== undefined)
    throw unusable(source, `it has no column ${missing} to predict; it has ${names.slice(0, 20).join(', ')}`);
  if (task === 'classification' && targets.length > 1)
    throw unusable(source, `${targets.join(', ')} are several columns of classes, and one is predicted`);
  const features = names.filter((name) => !targets.includes(name));
  if (features.length === 0) throw unusable(source, `it has no column besides ${targets.join(', ')}`);
  for (const name of names) checkValues(rows, name, source);
  for (const target of targets) checkVaries(rows, target, source);
  return {
    features: features.map((name) => columnOf(rows, name, source)),
    targets: targets.map((name) =>
      task === 'classification' ? classesOf(rows, name, source) : ({ name, kind: 'number' } as const),
    ),
  };
}

/** @throws HelioError HELIO-1003 when values are lists or records, as Parquet may have, or numbers with a decimal comma */
function checkValues(rows: readonly Row[], name: string, source: string): void {
  const nested = rows.findIndex((row) => typeof row[name] === 'object' && row[name] !== null && !isDate(row[name]));
  if (nested !== -1) throw unusable(source, `column ${name} holds a list or record in row ${nested + 1}`);
  const given = rows.map((row) => row[name]).filter((value) => !isBlank(value));
  const commas = given.filter((value) => typeof value === 'string' && /^[+-]?[\d.]*,\d+$/.test(value));
  if (commas.length > given.length / 2)
    throw unusable(
      source,
      `column ${name} has commas in its numbers (${String(commas[0])}), and 1234.5 is how they are read`,
    );
}

/** @throws HelioError HELIO-1003 when there is nothing to learn: every row has the same */
function checkVaries(rows: readonly Row[], target: string, source: string): void {
  const first = String(rows[0]![target]);
  if (rows.length > 1 && rows.every((row) => String(row[target]) === first))
    throw unusable(source, `column ${target}, which is to be predicted, is ${JSON.stringify(first)} in every row`);
}

/**
 * A column that is mostly numbers is numeric: any other value in it is a mistake, which {@link toExamples} reports with
 * its row.
 */
function columnOf(rows: readonly Row[], name: string, source: string): Column {
  const given = rows.map((row) => row[name]).filter((value) => !isBlank(value));
  const numbers = given.filter((value) => Number.isFinite(numberOf(value)));
  return numbers.length > given.length / 2 ? { name, kind: 'number' } : categoriesOf(rows, name, source);
}

/** @throws HelioError HELIO-1003 when they are numbers, and too many to be classes */
function classesOf(rows: readonly Row[], name: string, source: string): Column {
  const numbers = new Set(rows.map((row) => numberOf(row[name])).filter(Number.isFinite));
  if (numbers.size <= MAX_CATEGORIES) return categoriesOf(rows, name, source);
  throw new HelioError(
    'HELIO-1003',
    `Column ${name} of the table ${source}, which is to be predicted, has ${numbers.size} different numbers, and classes are ${MAX_CATEGORIES} at most.`,
    'To predict a number, set model.task: regression.',
  );
}

function categoriesOf(rows: readonly Row[], name: string, source: string): Column {
  const given = rows.map((row) => row[name]).filter((value) => !isBlank(value));
  const values = [...new Set(given.map(String))].sort((a, b) => numberOf(a) - numberOf(b) || (a < b ? -1 : 1));
  if (values.length <= MAX_CATEGORIES) return { name, kind: 'category', values };
  throw unusable(
    source,
    `column ${name} has ${values.length} different values, and neither numbers nor at most ${MAX_CATEGORIES} names`,
  );
}

/** @throws HelioError HELIO-1003 with row and column of a value that is missing, no finite number, or unknown */
export function toExamples(rows: readonly Row[], layout: TableLayout, source: string): ExampleSet {
  const absent = [...layout.features, ...layout.targets].find(
    ({ name }) => !rows.some((row) => Object.hasOwn(row, name)),
  );
  if (absent !== undefined)
    throw new HelioError(
      'HELIO-1003',
      `The table ${source} has no column ${absent.name}, which the run reads.`,
      'Add it; or ask the host for a run without it.',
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
  if (!isBlank(value) && Math.abs(number) <= MOST) return number;
  throw refused(value, column, where, Number.isFinite(number) ? `a number within ±${MOST}` : 'a finite number');
}

/** The largest number of 32 bits: a model predicts no larger one. */
const MOST = 3.4e38;

const refused = (value: unknown, column: string, where: string, needed: string): HelioError =>
  new HelioError(
    'HELIO-1003',
    `${where}: ${column} is ${isBlank(value) ? 'missing' : JSON.stringify(String(value))}, and ${needed} is needed.`,
    'Fill it, or remove the row.',
  );

function indexOf(column: Column & { readonly kind: 'category' }, value: unknown, where: string): number {
  if (isBlank(value)) throw refused(value, column.name, where, 'a name');
  const index = column.values.indexOf(String(value));
  if (index !== -1) return index;
  throw new HelioError(
    'HELIO-1003',
    `${where}: ${column.name} is ${JSON.stringify(String(value))}, which the run does not know.`,
    `It knows ${column.values.slice(0, 20).join(', ')}; add rows with the value to the coordinator's table, or remove these.`,
  );
}

const isDate = (value: unknown): value is Date => value instanceof Date;
/** Whether a row has nothing there. */
export const isBlank = (value: unknown): boolean =>
  value === undefined || value === null || (typeof value === 'string' && value.trim() === '');
/** NaN where it is none. A point in time is milliseconds since 1970. */
export const numberOf = (value: unknown): number =>
  typeof value === 'bigint' || typeof value === 'boolean' || isDate(value)
    ? Number(value)
    : typeof value === 'number'
      ? value
      : Number(String(value));

const unusable = (source: string, detail: string): HelioError =>
  new HelioError(
    'HELIO-1003',
    `The table ${source} cannot be used: ${detail}.`,
    'Correct the table, or data in the run file.',
  );
