import { isMissingNumber, normalizeText } from './cells.ts';
import type { ParsedColumn } from './numbers.ts';
import { quoted, type Source, unreadable } from './problems.ts';

/** Dates and times: 2026-03-04T10:00Z, 2026/03/04, 04.03.2026 10:00 UTC+01:00, 3/4/26 9:30 PM, 4 Mar 2026. */

export type DateOrder = 'day-first' | 'month-first';

export interface DateTime {
  /** The date and time as written, in milliseconds since 1970 as if they were UTC. */
  readonly wallMs: number;
  /** Minutes ahead of UTC; undefined if the cell names no zone. */
  readonly offsetMinutes: number | undefined;
  readonly hasTime: boolean;
}

const MONTHS = 'january february march april may june july august september october november december'.split(' ');
/** Month names in German, French, Spanish, Italian, Portuguese and Dutch. */
const OTHER_MONTHS = [
  'januar jänner janvier enero gennaio janeiro januari',
  'februar février febrero febbraio fevereiro februari',
  'märz maerz mrz mars marzo março maart mrt',
  'avril abril aprile',
  'mai mayo maggio maio mei',
  'juni juin junio giugno junho',
  'juli juillet julio luglio julho',
  'août agosto augustus',
  'septembre septiembre settembre setembro',
  'oktober octobre octubre ottobre outubro',
  'novembre noviembre novembro',
  'dezember décembre diciembre dicembre dezembro',
].map((names) => names.split(' '));
/** Abbreviations with one common meaning. CST, IST and BST have several. */
const ZONE_HOURS: Readonly<Record<string, number>> = {
  ...{ z: 0, utc: 0, gmt: 0, wet: 0, west: 1, cet: 1, cest: 2, mez: 1, mesz: 2, eet: 2, eest: 3 },
  ...{ est: -5, edt: -4, cdt: -5, mst: -7, mdt: -6, pst: -8, pdt: -7 },
};

const WEEKDAY = /^(?:mon|tue|wed|thu|fri|sat|sun)[a-z]*\.?,? /;
const YEAR_FIRST = /^(\d{4})([-/.])(\d\d?)\2(\d\d?)(?!\d)/;
const YEAR_MONTH = /^(\d{4})-(\d\d)$/;
const YEAR_LAST = /^(\d\d?)([-/.]) ?(\d\d?)\2 ?(\d{4}|\d\d)(?!\d)/;
const DAY_MONTH_NAME = /^(\d\d?)(?:st|nd|rd|th|\.)?[ -]?(?:de )?([a-zäéûç]{3,10})\.?,?[ -]?(?:de )?(\d{4}|\d\d)(?!\d)/;
const MONTH_NAME_DAY = /^([a-z]{3,9})\.?[ -](\d\d?)(?:st|nd|rd|th)?,?[ -](\d{4})(?!\d)/;
const SHORT_YEAR = /^\d\d?[-/. ]{1,2}[\p{L}\d]+[-/. ]{1,2}\d\d(?![\d:])/u;
const COMPACT = /^((?:19|20)\d\d)(\d\d)(\d\d)(?:[T_ ]?(\d\d)(\d\d)(\d\d)?)?$/;
const MONTH_YEAR = /^(?:(\p{L}{3,10})\.?[ -](\d{4}|\d\d)|(\d\d?)\/((?:19|20)\d\d))$/u;
/** The latest year that a two-digit year can mean by default, as in POSIX strptime. */
const MAX_SHORT_YEAR = 2068;
const TIME =
  /^(?:t|,? )(\d\d?):(\d\d)(?::(\d\d)(?:[.,](\d+))?)?(?: ?([ap])\.?m\.?)? ?(?:\(?([a-z]{1,4})\)?)? ?(?:([+-])(\d\d?)(?::?(\d\d))?)?$/;

const yearOf = (digits: string, maxYear: number): number =>
  digits.length > 2 ? Number(digits) : maxYear - ((maxYear - Number(digits)) % 100);

/** From 1; 0 if the name or abbreviation fits no month, or several. */
function monthOf(name: string): number {
  const english = MONTHS.findIndex((month) => month.startsWith(name)) + 1;
  if (english > 0) return english;
  const others = OTHER_MONTHS.flatMap((names, i) => (names.some((each) => each.startsWith(name)) ? [i + 1] : []));
  return others.length === 1 ? others[0]! : 0;
}

/**
 * Rewrites 20260304, Jan-26, March 2026 and 03/2026 so that {@link parseDateTime} reads them. Alone, such a cell may be
 * a number or a column name, so use this only where a whole column decides.
 */
export function expandDate(cell: unknown): unknown {
  if (cell instanceof Date) return cell;
  // pandas writes 20260304.0 in a column with gaps.
  const [, year, month, day, hour, minute, second = '00'] = COMPACT.exec(String(cell).replace(/\.0$/, '')) ?? [];
  if (year !== undefined) return `${year}-${month}-${day}${hour === undefined ? '' : `T${hour}:${minute}:${second}`}`;
  const match = MONTH_YEAR.exec(String(cell));
  if (match === null) return cell;
  return match[1] === undefined ? `${match[4]}-${match[3]}-01` : `1 ${match[1]} ${match[2]}`;
}

/** Days from the epoch of spreadsheets, 30 December 1899, to 1970. */
export const SPREADSHEET_DAYS = 25_569;

/**
 * Whether a column could hold dates from 1927 to 2099 that have lost their format in a spreadsheet. One must be after
 * 1990, because smaller numbers could also be days since 1970.
 */
export const areDayNumbers = (cells: readonly unknown[]): boolean =>
  cells.every((cell) => (Number(cell) >= 10_000 && Number(cell) < 73_051) || isMissingNumber(cell)) &&
  cells.some((cell) => Number(cell) >= 32_874 && Number(cell) < 73_051);

function datePart(
  text: string,
  order: DateOrder,
  maxYear: number,
): readonly [length: number, year: number, month: number, day: number] | undefined {
  let m = YEAR_FIRST.exec(text);
  if (m) return [m[0].length, Number(m[1]), Number(m[3]), Number(m[4])];
  m = YEAR_LAST.exec(text);
  if (m) {
    // A value such as 1.2.10 is more likely a version number than a date.
    if (m[2] === '.' && m[4]!.length === 2 && m[0].length < 8) return undefined;
    const [day, month] = order === 'day-first' ? [m[1], m[3]] : [m[3], m[1]];
    return [m[0].length, yearOf(m[4]!, maxYear), Number(month), Number(day)];
  }
  m = DAY_MONTH_NAME.exec(text);
  if (m) return [m[0].length, yearOf(m[3]!, maxYear), monthOf(m[2]!), Number(m[1])];
  m = MONTH_NAME_DAY.exec(text);
  if (m) return [m[0].length, Number(m[3]), monthOf(m[1]!), Number(m[2])];
  m = YEAR_MONTH.exec(text);
  return m ? [m[0].length, Number(m[1]), Number(m[2]), 1] : undefined;
}

/**
 * @param order how to read 03/04/2026; see {@link dateOrderOf}
 * @param maxYear the latest year that a two-digit year can mean
 * @returns undefined if the cell is not a date, or names one that does not exist (30 February)
 */
export function parseDateTime(cell: unknown, order: DateOrder, maxYear = MAX_SHORT_YEAR): DateTime | undefined {
  if (cell instanceof Date)
    return Number.isNaN(cell.getTime()) ? undefined : { wallMs: cell.getTime(), offsetMinutes: 0, hasTime: true };
  if (typeof cell !== 'string' || cell.length > 80) return undefined;
  const text = normalizeText(cell).toLowerCase().replace(WEEKDAY, '');
  const part = datePart(text, order, maxYear);
  if (part === undefined) return undefined;
  const [length, year, month, day] = part;
  const date = new Date(0);
  const dayMs = date.setUTCFullYear(year, month - 1, day);
  if (date.getUTCMonth() !== month - 1 || date.getUTCDate() !== day) return undefined;
  if (length === text.length) return { wallMs: dayMs, offsetMinutes: undefined, hasTime: false };
  const time = TIME.exec(text.slice(length));
  if (time === null) return undefined;
  const [, hours, minutes, seconds = '0', fraction = '0', half, zone, sign, offsetHours, offsetMinutes = '0'] = time;
  const hour = half === undefined ? Number(hours) : (Number(hours) % 12) + (half === 'p' ? 12 : 0);
  const timeMs =
    ((hour * 60 + Number(minutes)) * 60 + Number(seconds)) * 1000 + Number(fraction.padEnd(3, '0').slice(0, 3));
  // 24:00 is the end of the day (ISO 8601).
  if (timeMs > 86_400_000 || Number(minutes) > 59 || Number(seconds) > 60) return undefined;
  if (half !== undefined && Number(hours) > 12) return undefined;
  const zoneHours = zone === undefined ? undefined : ZONE_HOURS[zone];
  if (zone !== undefined && zoneHours === undefined) return undefined;
  if (sign !== undefined && (Number(offsetHours) > 14 || Number(offsetMinutes) > 59)) return undefined;
  const offset =
    sign === undefined ? undefined : Number(`${sign}1`) * (Number(offsetHours) * 60 + Number(offsetMinutes));
  return {
    wallMs: dayMs + timeMs,
    offsetMinutes: offset ?? (zoneHours === undefined ? undefined : zoneHours * 60),
    hasTime: true,
  };
}

/** Whether a cell is a date in either order of day and month. */
export const isDate = (cell: unknown): boolean =>
  parseDateTime(cell, 'day-first') !== undefined || parseDateTime(cell, 'month-first') !== undefined;

export interface DateOptions {
  readonly source: Source;
  readonly column: string;
  /** The day/month order that the user configured, if any. */
  readonly order?: DateOrder | undefined;
  readonly maxYear?: number | undefined;
  /** The day/month order that the file's other date columns use. */
  readonly table?: { readonly dateOrder?: DateOrder | undefined } | undefined;
  /** Name of the setting that selects the order, such as "data.dates", for the error message. */
  readonly setting: string;
}

/** The first cell that is valid only day-first, the first valid only month-first, and the first with two readings. */
function orderEvidence(cells: Iterable<unknown>): Partial<Record<DateOrder | 'ambiguous', string>> {
  const found: Partial<Record<DateOrder | 'ambiguous', string>> = {};
  for (const cell of cells) {
    if (typeof cell !== 'string' || YEAR_FIRST.test(cell)) continue;
    const [day, month] = [parseDateTime(cell, 'day-first'), parseDateTime(cell, 'month-first')];
    if (day?.wallMs === month?.wallMs) continue;
    found[month === undefined ? 'day-first' : day === undefined ? 'month-first' : 'ambiguous'] ??= cell;
  }
  return found;
}

/** The order that all unambiguous cells agree on, if there are any and they agree. */
export function evidentDateOrder(cells: Iterable<unknown>): DateOrder | undefined {
  const { 'day-first': day, 'month-first': month } = orderEvidence(cells);
  return (day === undefined) === (month === undefined) ? undefined : day === undefined ? 'month-first' : 'day-first';
}

/**
 * The order of day and month in a column. A day above 12 decides it; dates with dots are day-first by convention.
 *
 * @throws HelioError if the column has both orders, or nothing decides
 */
export function dateOrderOf(
  cells: readonly unknown[],
  { source, column, order, table, setting }: DateOptions,
): DateOrder {
  const { 'day-first': day, 'month-first': month, ambiguous } = orderEvidence(cells);
  if (day !== undefined && month !== undefined)
    throw unreadable(
      source,
      `column ${column} has dates with the day first (${quoted(day)}) and with the month first (${quoted(month)})`,
      'Write them in one form, such as 2026-03-04.',
    );
  if (order !== undefined) return order;
  if (month !== undefined) return 'month-first';
  if (day !== undefined || ambiguous === undefined || /^\D*\d+\./.test(ambiguous)) return 'day-first';
  if (table?.dateOrder !== undefined) return table.dateOrder;
  const iso = (as: DateOrder): string => new Date(parseDateTime(ambiguous, as)!.wallMs).toISOString().slice(0, 10);
  throw unreadable(
    source,
    `in column ${column}, the date ${quoted(ambiguous)} can be ${iso('day-first')} or ${iso('month-first')}`,
    `Set ${setting}: day-first or ${setting}: month-first. Or write the dates like 2026-03-04.`,
  );
}

/**
 * Milliseconds since 1970. A time without a zone counts as UTC, so that every machine reads the same number.
 *
 * @throws HelioError see {@link dateOrderOf}
 */
export function parseDates(cells: readonly unknown[], options: DateOptions): ParsedColumn {
  const order = dateOrderOf(cells, options);
  const { maxYear = MAX_SHORT_YEAR } = options;
  const values = new Float64Array(cells.length).fill(Number.NaN);
  const invalid: number[] = [];
  let missing = 0;
  for (const [i, cell] of cells.entries()) {
    const time = parseDateTime(expandDate(cell), order, maxYear);
    if (time !== undefined) values[i] = time.wallMs - (time.offsetMinutes ?? 0) * 60_000;
    else if (isMissingNumber(cell)) missing++;
    else invalid.push(i);
  }
  const row = cells.findIndex((cell, i) => !Number.isNaN(values[i]) && SHORT_YEAR.test(String(expandDate(cell))));
  const notices =
    row === -1
      ? []
      : [
          `Column ${options.column}: two-digit years, as in ${quoted(cells[row])}, are read as ${maxYear - 99} to ${maxYear}.`,
        ];
  return { values, missing, invalid, notices };
}
