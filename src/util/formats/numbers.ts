import { isMissingNumber, normalizeText } from './cells.ts';
import { quoted, type Source, unreadable } from './problems.ts';

/** Numbers as people write them: 1,234.5 and 1.234,5 and 1 234,5, $12.50, 12% (which is 12), (3.5) and 3.5-. */

export type DecimalMark = '.' | ',';

/** The value of a cell with each decimal mark; NaN where the cell is not valid with that mark. */
export type Readings = Readonly<Record<DecimalMark, number>>;

const PLAIN = /^[+-]?(?:\d+(?:\.\d*)?|\.\d+)(?:e[+-]?\d+)?$/i;
const AMBIGUOUS = /^[+-]?[1-9]\d{0,2}[.,]\d{3}$/;
const CURRENCY =
  '(?:(?:US|AU|CA|NZ|HK|[ACRS])?\\p{Sc}|USD|EUR|GBP|CHF|JPY|CNY|INR|CAD|AUD|SEK|NOK|DKK|PLN|CZK|BRL|kr\\.?|zł|Kč)';
const DECORATED = new RegExp(
  `^([+-]?) ?(?:(${CURRENCY}) ?)?([+-]?)([\\d.,](?:[\\d.,' ]*[\\d.])?(?:[eE][+-]?\\d+)?)(-?) ?(${CURRENCY}|%)?(-?)$`,
  'u',
);
/** Groups of three digits, or of two before the last three as in India. */
const WITH_POINT = /^(?:\d*|[1-9]\d{0,2}(?:[,' ]\d{3})+|[1-9]\d?(?:,\d\d)+,\d{3})(?:\.\d*)?(?:e[+-]?\d+)?$/i;
const WITH_COMMA = /^(?:\d*|[1-9]\d{0,2}(?:[.' ]\d{3})+)(?:,\d+)?(?:e[+-]?\d+)?$/i;
/** Accounting formats put the currency outside the parentheses of a negative amount, and write zero as a dash. */
const NEGATIVE = new RegExp(`^(${CURRENCY})? ?\\((.*)\\) ?(${CURRENCY}|%)?$`, 'u');
const ZERO = new RegExp(`^(?:(${CURRENCY}) ?-|- (${CURRENCY}))$`, 'u');
const MAX_NUMBER_LENGTH = 400;

/** A number's text without sign, currency and percent sign. */
function undecorated(
  cell: string,
): { readonly sign: number; readonly digits: string; readonly unit: string } | undefined {
  if (cell.length > MAX_NUMBER_LENGTH) return undefined;
  const text = normalizeText(cell).replace(/[−–]/g, '-').replaceAll('’', "'");
  const zero = ZERO.exec(text);
  if (zero !== null) return { sign: 1, digits: '0', unit: zero[1] ?? zero[2]! };
  const negative = NEGATIVE.exec(text);
  const inner = negative === null ? undefined : `${negative[1] ?? ''}${negative[2]!.trim()}${negative[3] ?? ''}`;
  const match = DECORATED.exec(inner ?? text);
  if (match === null || !/\d/.test(match[4]!)) return undefined;
  const signs = `${inner === undefined ? '' : '-'}${match[1]}${match[3]}${match[5]}${match[7]}`;
  if (signs.length > 1) return undefined;
  return { sign: signs === '-' ? -1 : 1, digits: match[4]!, unit: match[2] ?? match[6] ?? '' };
}

/** The currency or percent sign of a number; '' if it has none, and undefined if the cell is not a number. */
export const symbolOf = (cell: unknown): string | undefined =>
  typeof cell === 'string' && !PLAIN.test(cell) ? undecorated(cell)?.unit : numberReadings(cell) && '';

/** @returns undefined if the cell is not a finite number with either decimal mark */
export function numberReadings(cell: unknown): Readings | undefined {
  if (typeof cell === 'number' || typeof cell === 'bigint' || typeof cell === 'boolean')
    return Number.isFinite(Number(cell)) ? { '.': Number(cell), ',': Number(cell) } : undefined;
  if (typeof cell !== 'string') return undefined;
  if (PLAIN.test(cell) && !AMBIGUOUS.test(cell)) {
    const value = Number(cell);
    return Number.isFinite(value) ? { '.': value, ',': cell.includes('.') ? Number.NaN : value } : undefined;
  }
  const parts = undecorated(cell);
  if (parts === undefined) return undefined;
  const { sign, digits } = parts;
  const point = WITH_POINT.test(digits) ? sign * Number(digits.replace(/[,' ]/g, '')) : Number.NaN;
  const comma = WITH_COMMA.test(digits) ? sign * Number(digits.replace(/[.' ]/g, '').replace(',', '.')) : Number.NaN;
  return Number.isFinite(point) || Number.isFinite(comma) ? { '.': point, ',': comma } : undefined;
}

/** The decimal mark that all unambiguous cells agree on, if there are any and they agree. */
export function decimalMarkOf(cells: Iterable<unknown>): DecimalMark | undefined {
  let [point, comma] = [false, false];
  for (const cell of cells) {
    const readings = typeof cell === 'string' ? numberReadings(cell) : undefined;
    if (readings === undefined) continue;
    point ||= Number.isNaN(readings[',']);
    comma ||= Number.isNaN(readings['.']);
  }
  return point === comma ? undefined : point ? '.' : ',';
}

/** Properties of a file that help to read its ambiguous numbers. A `RawTable` is one. */
export interface NumberContext {
  readonly separator?: string | undefined;
  /** The decimal mark (point or comma) that the file's unambiguous numbers use. */
  readonly decimalMark?: DecimalMark | undefined;
}

export interface NumberOptions {
  readonly source: Source;
  readonly column: string;
  readonly table?: NumberContext | undefined;
  /** The decimal mark that the user configured, if any. */
  readonly decimalMark?: DecimalMark | undefined;
  /** Name of the setting for the decimal mark, such as "data.decimal", for messages. Absent if there is none. */
  readonly setting?: string;
  /** Also refuses 89.800 beside 900, unless another column shows the decimal mark. */
  readonly isStrict?: boolean | undefined;
}

export interface ParsedColumn {
  /** NaN where a cell is missing or invalid. */
  readonly values: Float64Array;
  readonly missing: number;
  /** Indexes of the cells that are neither a value nor a missing-value marker. */
  readonly invalid: readonly number[];
  /** Messages that tell the user what was assumed about the numbers. */
  readonly notices: readonly string[];
}

/** @throws HelioError if a cell such as 1.234 has two readings and nothing decides between them */
export function parseNumbers(cells: readonly unknown[], options: NumberOptions): ParsedColumn {
  const values = new Float64Array(cells.length).fill(Number.NaN);
  const [invalid, ambiguous, notices]: [number[], number[], string[]] = [[], [], []];
  const units = new Set<string>();
  let missing = 0;
  for (const [i, cell] of cells.entries()) {
    const readings = numberReadings(cell);
    if (readings === undefined) {
      if (isMissingNumber(cell)) missing++;
      else invalid.push(i);
      continue;
    }
    if (typeof cell === 'string' && !PLAIN.test(cell)) units.add(undecorated(cell)!.unit);
    if (Number.isNaN(readings['.'])) values[i] = readings[','];
    else if (Number.isNaN(readings[',']) || readings['.'] === readings[',']) values[i] = readings['.'];
    else ambiguous.push(i);
  }
  if (ambiguous.length > 0) {
    const mark = options.decimalMark ?? decimalMarkOf(cells) ?? inferMark(cells, ambiguous, options, notices);
    for (const i of ambiguous) values[i] = numberReadings(cells[i])![mark];
  }
  units.delete('');
  if (units.size > 1)
    notices.push(`Column ${options.column} mixes ${[...units].join(' and ')}; the amounts are not converted.`);
  return { values, missing, invalid, notices };
}

/** The remedy that needs no setting, which a finished run no longer reads. */
const UNAMBIGUOUS = 'the table with commas between its cells, decimal points and no thousands separators';

/** Whether whole numbers are one repeated cap or sentinel, or lie among the decimals and far below their thousands. */
function fitAsDecimals(decimals: readonly number[], wholes: readonly number[]): boolean {
  if (wholes.length > 1 && new Set(wholes).size === 1) return true;
  const [min, max] = [decimals.reduce((a, b) => Math.min(a, b)), decimals.reduce((a, b) => Math.max(a, b))];
  return wholes.every((whole) => whole >= min / 2 && whole <= Math.min(2 * max, 100 * min));
}

/** The decimal mark of a column in which every cell is ambiguous. */
function inferMark(
  cells: readonly unknown[],
  ambiguous: readonly number[],
  { source, column, table, setting, isStrict }: NumberOptions,
  notices: string[],
): DecimalMark {
  const digitsOf = (cell: unknown): string => (typeof cell === 'string' ? (undecorated(cell)?.digits ?? '') : '');
  const example = cells[ambiguous[0]!];
  const readings = numberReadings(example)!;
  const [written, other]: [DecimalMark, DecimalMark] = digitsOf(example).includes('.') ? ['.', ','] : [',', '.'];
  const assume = (mark: DecimalMark): DecimalMark => {
    const byKey = setting === undefined ? '' : `set ${setting}: "${mark === '.' ? ',' : '.'}", or `;
    notices.push(
      `Column ${column}: ${quoted(example)} is read as ${readings[mark]}. If that is wrong, ${byKey}save ${UNAMBIGUOUS}.`,
    );
    return mark;
  };
  const all = cells.map(digitsOf);
  const isMixed =
    ambiguous.some((i) => all[i]!.includes(other)) || all.some((d) => /^\d*[.,](?:\d\d?|\d{4,})$/.test(d));
  // Values such as 52.500 beside a plain 940 suggest thousands separators: fixed decimals would give 940.000.
  const looksGrouped =
    ambiguous.some((i) => all[i]!.endsWith('0')) &&
    all.some((digits) => /^[1-9]\d{0,2}$/.test(digits)) &&
    !all.some((digits) => /^\d{4,}$/.test(digits));
  const fileMark = table?.decimalMark;
  const isStandard = table?.separator !== ';' && written === '.' && fileMark !== ',';
  const isOpen = isStrict === true && looksGrouped && fileMark === undefined;
  const decimals = ambiguous.map((i) => Math.abs(numberReadings(cells[i])![written]));
  if (isOpen && !isMixed && fitAsDecimals(decimals, all.filter((d) => /^[1-9]\d{0,2}$/.test(d)).map(Number)))
    return assume(written);
  // If the column mixes decimal points and commas, the file's usual mark cannot resolve an ambiguous cell.
  if (!isMixed && !isOpen) {
    if (isStandard) return looksGrouped ? assume('.') : '.';
    if (looksGrouped) return fileMark === other ? other : assume(fileMark ?? other);
    if (fileMark !== undefined) return fileMark === written ? written : assume(other);
    if (table?.separator === ',') return assume('.');
  }
  throw unreadable(
    source,
    `in column ${column}, ${quoted(example)} can be ${readings[written]} or ${readings[other]}`,
    setting === undefined
      ? `Save ${UNAMBIGUOUS}.`
      : `Set ${setting}: "${written}" for ${readings[written]}, or ${setting}: "${other}" for ${readings[other]}. Or write every number with the same decimals, and no thousands separators.`,
  );
}
