import { readFileSync, statSync } from 'node:fs';
import { HelioError } from '../../util/errors.ts';
import { findColumn } from '../../util/formats/cells.ts';
import type { DateOrder } from '../../util/formats/dates.ts';
import { parseJsonTable } from '../../util/formats/json-table.ts';
import { type DecimalMark, parseNumbers } from '../../util/formats/numbers.ts';
import { counted, quoted, type Source, unreadable } from '../../util/formats/problems.ts';
import { columnCells, type RawTable } from '../../util/formats/raw-table.ts';
import { readTableFile, readTableFileSync } from '../../util/formats/table-file.ts';
import { decodeText } from '../../util/formats/text-encoding.ts';
import { type RowTime, rowTimes } from './row-times.ts';
import { findTimeColumn } from './time-column.ts';

/** Reads a series of carbon intensity, prices or weather from a file. See docs/guides/emissions.md#files. */

export interface TableFile {
  readonly path: string;
  readonly time: string;
  readonly stepMinutes: number;
  /** The time zone of timestamps that do not name one. */
  readonly timeZone?: string | undefined;
  readonly dates?: DateOrder | undefined;
  readonly decimal?: DecimalMark | undefined;
}

export interface SeriesContext {
  /** Assumed if neither the file nor its settings give a zone. */
  readonly siteTimeZone?: string | undefined;
  /** Called once with what was skipped, missing or assumed. */
  readonly say?: ((sentence: string) => void) | undefined;
  /** Preloaded Excel workbooks by file path; see {@link readWorkbook}. */
  readonly workbooks?: ReadonlyMap<string, RawTable> | undefined;
}

/** Rows in the order of their times. */
export type TableRow = readonly [startMs: number, ...values: number[]];

const MAX_BYTES = 2 ** 25;
const MINUTE_MS = 60_000;
const MAX_STEPS = 2 ** 21;

const wrong = (what: string, remedy: string): HelioError => new HelioError('HELIO-6203', what, remedy);
const sourceOf = (path: string): Source => ({ name: path, code: 'HELIO-6203' });
const isJson = (path: string): boolean => /\.(?:json|jsonl|ndjson)$/i.test(path);

/** Workbooks are read asynchronously, so {@link readTable} takes them from its context. */
export const readWorkbook = (path: string, columns: readonly string[]): Promise<RawTable> =>
  readTableFile(path, { source: sourceOf(path), expected: columns, maxBytes: 8 * MAX_BYTES });

/**
 * Times and values of a text table or a JSON file. A missing value is NaN.
 *
 * @param columns names of the columns of values
 * @throws HelioError HELIO-6203 with file and line, for a row that is invalid or ambiguous, or less than a step after
 *   another
 */
export function readTable(
  file: TableFile,
  columns: readonly string[],
  context: SeriesContext = {},
): readonly TableRow[] {
  const { path, stepMinutes, timeZone, dates, decimal } = file;
  const source = sourceOf(path);
  const table = context.workbooks?.get(path) ?? openTable(path, columns);
  const { header, rows } = table;
  if (header.length === 0) return [];
  const notices = [...table.notices];
  const unit = isJson(path) ? 'row' : 'line';
  const placeOf = (row: number): string => `${path}, ${unit} ${rows[row]!.line}`;
  const absent = (name: string, remedy: string): never => {
    const known = header.slice(0, 20).join(', ').slice(0, 600);
    throw wrong(`${path} has no ${isJson(path) ? 'key' : 'column'} ${name}; it has ${known}.`, remedy);
  };

  const names = columns.map(
    (name) => header[findColumn(header, name)] ?? absent(name, 'Name one in the site file: `value`, or `columns`.'),
  );
  const timeColumn = findTimeColumn(table, file.time, names) ?? absent(file.time, 'Set `time` in the site file.');
  notices.push(...timeColumn.notices);
  const values = names.map((column) => {
    const cells = columnCells(table, header.indexOf(column));
    const parsed = parseNumbers(cells, { source, column, table, decimalMark: decimal, setting: 'decimal' });
    const [first, ...more] = parsed.invalid;
    if (first !== undefined)
      throw wrong(
        `${placeOf(first)}: ${quoted(cells[first])} in ${column} is not a number${more.length === 0 ? '' : `, like ${counted(more.length, 'later cell')}`}.`,
        'Leave a cell empty if its value is unknown.',
      );
    notices.push(...parsed.notices);
    return withoutSentinels(parsed.values, column, notices);
  });

  const stepMs = stepMinutes * MINUTE_MS;
  const hasData = (row: number): boolean => values.some((column) => Math.abs(column[row]!) > 0);
  const options = { source, stepMs, dates, timeZone, siteTimeZone: context.siteTimeZone, placeOf, hasData };
  const times = rowTimes(timeColumn, options, notices).toSorted((a, b) => a.startMs - b.startMs || a.row - b.row);
  const valuesOf = (row: number): readonly number[] => values.map((column) => column[row]!);
  const pairOf = (a: number, b: number): string => `${path}: ${unit}s ${rows[a]!.line} and ${rows[b]!.line}`;
  const steps = stepsOf(withoutRepeats(times, { stepMs, valuesOf, pairOf }, notices), stepMs, placeOf);
  const series = steps.map(([startMs, row]): TableRow => [startMs, ...valuesOf(row)]);
  notices.push(...gapNotices(series, stepMs));
  if (notices.length > 0) context.say?.(`${path}: ${notices.join(' ')}`);
  return series;
}

/** Replaces "no value" codes such as -999 or 9999 with NaN, unless the column's other values are similarly large. */
function withoutSentinels(values: Float64Array, column: string, notices: string[]): Float64Array {
  const isCode = (value: number): boolean => /^(?:-9{3,}|9{4,})(?:\.9+)?$/.test(String(value));
  const others = values.filter((value) => !isCode(value));
  const codes = [...new Set(values.filter(isCode))].filter((code) => !others.some((value) => value / code > 0.6));
  if (codes.length === 0) return values;
  const count = values.filter((value) => codes.includes(value)).length;
  notices.push(`Read ${codes.join(' and ')} in ${column} as a missing value (${counted(count, 'cell')}).`);
  return values.map((value) => (codes.includes(value) ? Number.NaN : value));
}

function openTable(path: string, columns: readonly string[]): RawTable {
  const source = sourceOf(path);
  if (!isJson(path)) return readTableFileSync(path, { source, expected: columns, maxBytes: MAX_BYTES });
  let bytes: Uint8Array;
  try {
    if (statSync(path).size > MAX_BYTES) throw new Error(`it holds more than ${MAX_BYTES / 2 ** 20} MiB`);
    bytes = readFileSync(path);
  } catch (error) {
    throw unreadable(source, (error as Error).message, 'Check `path`.');
  }
  return parseJsonTable(decodeText(bytes, source).text, source);
}

interface Spacing {
  readonly stepMs: number;
  readonly valuesOf: (row: number) => readonly number[];
  /** Describes the location of two rows for error messages, such as "prices.csv: lines 2 and 3". */
  readonly pairOf: (a: number, b: number) => string;
}

/** Drops the exact repeats that overlapping exports leave. @throws HelioError for other rows within one step */
function withoutRepeats(
  times: readonly RowTime[],
  { stepMs, valuesOf, pairOf }: Spacing,
  notices: string[],
): readonly RowTime[] {
  const kept = times.filter(({ row, startMs }, i) => {
    const before = times[i - 1];
    if (before === undefined || startMs - before.startMs >= stepMs) return true;
    const minutes = (startMs - before.startMs) / MINUTE_MS;
    if (minutes > 0)
      throw wrong(
        `${pairOf(before.row, row)} are ${minutes} min apart, but stepMinutes is ${stepMs / MINUTE_MS}.`,
        `Set stepMinutes: ${minutes}, or correct the times.`,
      );
    if (String(valuesOf(before.row)) === String(valuesOf(row))) return false;
    throw wrong(
      `${pairOf(before.row, row)} have the same time and different values.`,
      'Keep the right one. If the clocks go back at that time, set timeZone beside path.',
    );
  });
  if (kept.length < times.length) notices.push(`Skipped ${counted(times.length - kept.length, 'repeated row')}.`);
  return kept;
}

/** An interval that is longer than a step fills several, as in a price file that changes from 60 to 15 minutes. */
function stepsOf(
  times: readonly RowTime[],
  stepMs: number,
  placeOf: (row: number) => string,
): readonly (readonly [startMs: number, row: number])[] {
  const steps: [number, number][] = [];
  for (const [i, { row, startMs, lengthMs = stepMs }] of times.entries()) {
    const untilNextMs = (times[i + 1]?.startMs ?? Infinity) - startMs;
    // Round the row's duration to whole steps, because some exports end an hour at :59.
    const count = Math.max(1, Math.floor(Math.min(Math.round(lengthMs / stepMs), untilNextMs / stepMs)));
    if (steps.length + count > MAX_STEPS)
      throw wrong(`${placeOf(row)}: the series has more than ${counted(MAX_STEPS, 'step')}.`, 'Raise stepMinutes.');
    for (let step = 0; step < count; step++) steps.push([startMs + step * stepMs, row]);
  }
  return steps;
}

function gapNotices(series: readonly TableRow[], stepMs: number): readonly string[] {
  if (series.length === 0) return ['It has no rows.'];
  const all = Math.floor((series.at(-1)![0] - series[0]![0]) / stepMs) + 1;
  const empty = series.filter((row) => row.some(Number.isNaN)).length;
  const causes = [
    ...(empty === 0 ? [] : [`${empty.toLocaleString('en-US')} without a value`]),
    ...(all === series.length ? [] : [`${(all - series.length).toLocaleString('en-US')} without a row`]),
  ];
  return causes.length === 0
    ? []
    : [`Gaps in ${counted(all, 'step')} of ${stepMs / MINUTE_MS} min: ${causes.join(', ')}.`];
}
