import type { HelioError } from '../../util/errors.ts';
import { isMissingNumber } from '../../util/formats/cells.ts';
import {
  areDayNumbers,
  type DateOrder,
  evidentDateOrder,
  parseDates,
  SPREADSHEET_DAYS,
} from '../../util/formats/dates.ts';
import { type Clock, parseDuration } from '../../util/formats/durations.ts';
import {
  decimalMarkOf,
  numberReadings,
  type ParsedColumn,
  parseNumbers,
  symbolOf,
} from '../../util/formats/numbers.ts';
import { counted, quoted } from '../../util/formats/problems.ts';
import { LocatedError } from '../../util/located-error.ts';
import type { Column, TableFormat, TimeUnit } from './layout.ts';
import { requireColumn, type TablePart, unusable } from './table-parts.ts';

export type NumberColumn = Column & { readonly kind: 'number' };

const DAY_MS = 86_400_000;
/** The largest 32-bit float, rounded down. */
const MAX_VALUE = 3.4e38;

/** A number and the unit after it, as in "12.5 kg". */
export const WITH_UNIT = /^(.{0,40}\d) ?([\p{L}°][\p{L}°/²³]{0,11})$/u;

/**
 * Reads a column of numbers, or of dates as days since 1970, from all files. Each file has its own decimal mark and date
 * order. `invalid` counts rows through all files.
 *
 * @throws HelioError HELIO-1003 if a file lacks the column, or a value is ambiguous
 */
export function readNumberColumn(
  parts: readonly TablePart[],
  column: NumberColumn,
  format: TableFormat = {},
): ParsedColumn {
  const orders = new Set(parts.flatMap(({ dateOrder }) => dateOrder ?? []));
  const parsed = parts.map((part) => {
    const timeUnit = format.strict && part.timeUnit?.(column.name);
    if (timeUnit) return readTimeUnits(part, column, format, timeUnit);
    if (column.timeUnit !== undefined && requireColumn(part, column.name).some(isDuration))
      return times(readDurations(part, column.name, 'h:mm'), PER_SECOND[column.timeUnit], 1);
    if (column.clock !== undefined) return readDurations(part, column.name, column.clock);
    if (!column.date) return readNumbers(part, column, format);
    return readDates(part, column, format, orders.size === 1 ? [...orders][0] : undefined);
  });
  if (parsed.length === 1) return parsed[0]!;
  const values = new Float64Array(parts.reduce((sum, part) => sum + part.rowCount, 0));
  const invalid: number[] = [];
  let offset = 0;
  for (const each of parsed) {
    values.set(each.values, offset);
    for (const row of each.invalid) invalid.push(offset + row);
    offset += each.values.length;
  }
  const missing = parsed.reduce((sum, each) => sum + each.missing, 0);
  return { values, invalid, missing, notices: parsed.flatMap((each) => each.notices) };
}

const PER_SECOND = { s: 1, ms: 1e3, us: 1e6, ns: 1e9 } as const;

const isDuration = (cell: unknown): boolean =>
  numberReadings(cell) === undefined && parseDuration(cell, 'h:mm') !== undefined;

const times = (parsed: ParsedColumn, numerator: number, denominator: number): ParsedColumn => ({
  ...parsed,
  values: parsed.values.map((value) => (value * numerator) / denominator),
});

/** Converts a Parquet file's durations to the unit of the run's column. */
function readTimeUnits(part: TablePart, column: NumberColumn, format: TableFormat, own: TimeUnit): ParsedColumn {
  const wanted = column.clock === undefined ? column.timeUnit : 's';
  if (wanted === undefined)
    throw unusable(
      part.file,
      `column ${column.name} holds durations, but the run's table has plain numbers of an unknown unit`,
      "Convert the column to numbers in the unit of the run's table.",
    );
  const parsed = readNumbers(part, column, format);
  return own === wanted ? parsed : times(parsed, PER_SECOND[wanted], PER_SECOND[own]);
}

function readDurations(part: TablePart, name: string, clock: Clock): ParsedColumn {
  const cells = requireColumn(part, name);
  const values = Float64Array.from(cells, (cell) => parseDuration(cell, clock) ?? Number.NaN);
  const invalid = cells.flatMap((cell, row) => (Number.isNaN(values[row]) && !isMissingNumber(cell) ? [row] : []));
  const row = cells.findIndex(
    (cell, i) => values[i] !== (parseDuration(cell, clock === 'h:mm' ? 'm:ss' : 'h:mm') ?? 0) && values[i]! > 0,
  );
  return {
    values,
    invalid,
    missing: values.filter(Number.isNaN).length - invalid.length,
    notices: row === -1 ? [] : [`Column ${name}: ${quoted(cells[row])} is read as ${clock}, ${values[row]} seconds.`],
  };
}

function readNumbers(part: TablePart, column: NumberColumn, format: TableFormat): ParsedColumn {
  const { name, unit } = column;
  const written = requireColumn(part, name);
  const cells = written.map((cell) => {
    // Excel stores 12% as 0.12. Read it as 12 only if the run's original column had percent signs.
    if (part.isWorkbook && typeof cell === 'string' && /^-?[\d.]+%$/.test(cell))
      return Number(`${cell.slice(0, -1)}e${column.symbol === '%' ? 0 : -2}`);
    // Runs of the first release read Parquet timestamps as milliseconds.
    if (cell instanceof Date) return cell.getTime();
    // Parquet's booleans are the numbers 0 and 1, and a text file beside it spells them out.
    if (column.boolean && typeof cell === 'string' && /^(?:true|false|t|f)$/i.test(cell)) return /^t/i.test(cell);
    const match = unit !== undefined && typeof cell === 'string' ? WITH_UNIT.exec(cell) : null;
    return match !== null && match[2] === unit ? match[1] : cell;
  });
  // The run file's decimal mark applies only to files with the host table's separator; others have another origin.
  const applies =
    format.decimal !== undefined && format.separator === part.separator && decimalMarkOf(cells) === undefined;
  // A file of one column has no separator to compare.
  const isLikeHost =
    part.decimalMark === undefined && (format.separator === part.separator || part.header.length === 1);
  const assumed =
    isLikeHost && format.hostDecimal && decimalMarkOf(cells) === undefined ? format.hostDecimal : undefined;
  const decimalMark = applies ? format.decimal : assumed;
  const parsed = parseNumbers(cells, {
    source: part.source,
    column: name,
    table: part,
    decimalMark,
    setting: 'data.decimal',
    isStrict: format.strict,
  });
  const notices = [...parsed.notices];
  const row = assumed === undefined ? -1 : cells.findIndex(isAmbiguous);
  if (row !== -1)
    notices.push(
      `Column ${name}: ${quoted(cells[row])} is read as ${parsed.values[row]}, with the decimal mark of the run's table.`,
    );
  // A declared type takes the numbers as they are written.
  if (format.strict && !column.lenient) checkSymbols(part, column, cells, parsed);
  return { ...parsed, notices };
}

function isAmbiguous(cell: unknown): boolean {
  const readings = numberReadings(cell);
  return readings !== undefined && Math.abs(readings['.'] - readings[',']) > 0;
}

const CURRENCY_SIGNS: Readonly<Record<string, string>> = { USD: '$', US$: '$', EUR: '€', GBP: '£', JPY: '¥', INR: '₹' };
const signOf = (symbol: string): string => CURRENCY_SIGNS[symbol] ?? symbol.replace(/\.$/, '');

/** @throws HelioError HELIO-1003 for another currency than the run's, or a number that may be a fraction or a percentage */
function checkSymbols(
  part: TablePart,
  column: NumberColumn,
  cells: readonly unknown[],
  { values }: ParsedColumn,
): void {
  const { name, symbol = '', fill = 0 } = column;
  const mayBeFractions =
    symbol === '%' &&
    values.every((value) => !(Math.abs(value) > 1)) &&
    !requireColumn(part, name).some((cell) => symbolOf(cell) === '%');
  const row = cells.findIndex((cell, i) => {
    if (symbol === '' && !(typeof cell === 'string' && cell.includes('%'))) return false;
    const own = symbolOf(cell);
    if (own === undefined || signOf(own) === signOf(symbol) || values[i] === 0) return false;
    // An amount without its currency sign is usual, as is 15 for 15%.
    if (own === '') return mayBeFractions && !Number.isInteger(values[i]);
    return symbol !== '' || Math.abs(fill) <= 1;
  });
  if (row === -1) return;
  throw new LocatedError(
    'HELIO-1003',
    `${part.where(row)}: `,
    `${name} is ${quoted(cells[row])}, but the run reads this column ${symbol === '' ? 'without %' : `in ${symbol}`}.`,
    symbol === '%'
      ? 'Write each value with its percent sign, as in 15%.'
      : `Convert the values. Before training, data.columns: { ${quoted(name)}: number } takes them as they are.`,
  );
}

/** Dates as pandas writes them in JSON, up to 2099. One must be after 1979, to rule out seconds and 202603041000. */
const areEpochMilliseconds = (cells: readonly unknown[]): boolean =>
  cells.every((cell) => Math.abs(Number(cell)) < 4.1e12 || isMissingNumber(cell)) &&
  cells.some((cell) => Number(cell) > 3e11);

/** @param sharedOrder the order of day and month that the other files of the table show */
function readDates(
  part: TablePart,
  { name, maxYear, lenient }: NumberColumn,
  { dateOrder }: TableFormat,
  sharedOrder: DateOrder | undefined,
): ParsedColumn {
  const cells = requireColumn(part, name);
  if (areDayNumbers(cells)) {
    const values = Float64Array.from(cells, (cell) =>
      isMissingNumber(cell) ? Number.NaN : Number(cell) - SPREADSHEET_DAYS,
    );
    const notice = `Column ${name}: numbers such as ${cells.find((cell) => !isMissingNumber(cell))} are read as the day numbers of a spreadsheet.`;
    return { values, invalid: [], missing: values.filter(Number.isNaN).length, notices: [notice] };
  }
  // Skip lenient columns: existing runs read epoch milliseconds there as missing, and must keep doing so.
  if (!lenient && areEpochMilliseconds(cells)) {
    const values = Float64Array.from(cells, (cell) => (isMissingNumber(cell) ? Number.NaN : Number(cell) / DAY_MS));
    const notice = `Column ${name}: numbers are read as milliseconds since 1970.`;
    return { values, invalid: [], missing: values.filter(Number.isNaN).length, notices: [notice] };
  }
  const table = { dateOrder: part.dateOrder ?? sharedOrder };
  const options = { source: part.source, column: name, table, maxYear, setting: 'data.dateOrder' };
  const inDays = (parsed: ParsedColumn): ParsedColumn => ({
    ...parsed,
    values: parsed.values.map((ms) => ms / DAY_MS),
  });
  if (dateOrder === undefined || evidentDateOrder(cells) !== undefined) return inDays(parseDates(cells, options));
  const parsed = parseDates(cells, { ...options, order: part.dateOrder ?? dateOrder });
  const other = parseDates(cells, { ...options, order: dateOrder === 'day-first' ? 'month-first' : 'day-first' });
  const isAssumed = part.dateOrder === undefined && parsed.values.some((ms, i) => !Object.is(ms, other.values[i]));
  return inDays({
    ...parsed,
    notices: [
      ...parsed.notices,
      ...(isAssumed ? [`Column ${name}: dates are read ${dateOrder}, as in the run's table.`] : []),
    ],
  });
}

/** The file that has a row, counted through all files, and the row's index in it. */
export function locate(parts: readonly TablePart[], row: number): readonly [TablePart, number] {
  let index = row;
  for (const part of parts) {
    if (index < part.rowCount) return [part, index];
    index -= part.rowCount;
  }
  throw new RangeError(`the table has no row ${row}`);
}

/** @throws HelioError HELIO-1003 with the first cell that is too large, or invalid in a column that is not lenient */
export function checkNumbers(
  parts: readonly TablePart[],
  column: NumberColumn,
  { values, invalid }: ParsedColumn,
): void {
  const refuse = (row: number, problem: string, remedy: string): HelioError => {
    const [part, index] = locate(parts, row);
    const cell = quoted(requireColumn(part, column.name)[index]);
    return new LocatedError(
      'HELIO-1003',
      `${part.where(index)}: `,
      `${column.name} is ${cell}, and ${problem}.`,
      remedy,
    );
  };
  const type = column.date ? 'date' : 'number';
  const needed = column.clock === undefined ? type : 'duration';
  if (invalid.length > 0 && column.lenient !== true)
    throw refuse(
      invalid[0]!,
      `a ${needed} is needed${invalid.length > 1 ? ` (${counted(invalid.length, 'such cell')})` : ''}`,
      `Correct or empty the cell. Or set data.columns: { ${quoted(column.name)}: ${type} } to count such cells as missing; category and ignore are other choices.`,
    );
  const large = values.findIndex((value) => Math.abs(value) > MAX_VALUE);
  if (large !== -1) throw refuse(large, `a number within ±${MAX_VALUE} is needed`, 'Correct or empty the cell.');
}
