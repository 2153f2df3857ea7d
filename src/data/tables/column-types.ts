import { isMissing, isMissingNumber } from '../../util/formats/cells.ts';
import { areDayNumbers, expandDate, isDate } from '../../util/formats/dates.ts';
import { clockOf, parseDuration } from '../../util/formats/durations.ts';
import { numberReadings, type ParsedColumn, symbolOf } from '../../util/formats/numbers.ts';
import { quoted } from '../../util/formats/problems.ts';
import { sampleByContent } from '../row-order.ts';
import { isBirthDate, isNamedDate, isNamedDay, isNamedId } from './identifiers.ts';
import { labelText } from './labels.ts';
import type { TableFormat } from './layout.ts';
import { type NumberColumn, readNumberColumn, WITH_UNIT } from './number-column.ts';
import { type TablePart, unusable } from './table-parts.ts';

/** Decides from its cells whether a column holds numbers, dates or text. */

/** A value of `data.columns` in a run file. `exact` is a category column whose spelling variants are not merged. */
export type ColumnType = 'number' | 'date' | 'category' | 'exact' | 'ignore';

export type TypedColumn =
  | { readonly kind: 'number'; readonly column: NumberColumn; readonly parsed: ParsedColumn }
  | { readonly kind: 'text' | 'empty' };

const SAMPLE_CELLS = 500;
/** A numeric column is read as text if non-numbers exceed both this many distinct words and this share of cells. */
const MAX_STRAY_WORDS = 10;
const MAX_STRAY_SHARE = 0.05;
/** Numbers mixed with words, such as 1, 2, 3 and "4+", can be categories if there are at most this many values. */
const MAX_LEVELS = 12;

/** @throws HelioError HELIO-1003 if the column holds lists or records, or its numbers or dates are ambiguous */
export function typeColumn(
  parts: readonly TablePart[],
  name: string,
  cells: readonly unknown[],
  declared: ColumnType | undefined,
  format: TableFormat,
): TypedColumn {
  const nested = cells.findIndex((cell) => typeof cell === 'object' && cell !== null && !(cell instanceof Date));
  if (nested !== -1)
    throw unusable(
      parts[0]!.file,
      `column ${name} holds a list or record in row ${nested + 1}`,
      `Split it into columns, or set data.columns: { ${quoted(name)}: ignore }.`,
    );
  if (cells.every(isMissing) && declared !== 'exact') return { kind: 'empty' };
  if (declared === 'category' || declared === 'exact') return { kind: 'text' };
  const sample = sampleOf(cells);
  const mostly = (test: (cell: unknown) => boolean): boolean => sample.filter(test).length > sample.length / 2;
  const isShortDate = declared === undefined && hasShortDates(name, cells, sample);
  const isNumbers = !isShortDate && mostly((cell) => numberReadings(cell) !== undefined);
  const words = isNumbers || isShortDate ? [] : sample.filter((cell) => numberReadings(cell) === undefined);
  const unit = commonUnit(words);
  const isClock =
    declared !== 'date' &&
    words.length > 0 &&
    unit === undefined &&
    sample.every((cell) => parseDuration(cell, 'h:mm') !== undefined);
  const date = declared === 'date' || isShortDate || (!isNumbers && !isClock && mostly(isDate));
  if (!isNumbers && !date && !isClock && unit === undefined && declared === undefined) return { kind: 'text' };
  const symbol = isNumbers ? sample.map(symbolOf).find(Boolean) : undefined;
  const timeUnit = parts.map((part) => part.timeUnit?.(name)).find(Boolean);
  const column: NumberColumn = {
    name,
    kind: 'number',
    ...(date ? { date } : {}),
    ...(date && isBirthDate(name) ? { maxYear: new Date().getUTCFullYear() } : {}),
    ...(unit === undefined || date ? {} : { unit }),
    // Setting a unit also stops older islands from misreading a time-of-day column as plain numbers.
    ...(isClock ? { clock: clockOf(sample), unit: 's' } : {}),
    ...(timeUnit === undefined || isClock ? {} : { timeUnit }),
    ...(symbol === undefined ? {} : { symbol }),
    ...(declared === undefined ? {} : { lenient: true }),
    ...(typeof sample[0] === 'boolean' ? { boolean: true } : {}),
  };
  const parsed = readNumberColumn(parts, column, format);
  if (declared !== undefined) {
    if (parsed.values.every(Number.isNaN))
      throw unusable(
        parts[0]!.file,
        `column ${name} has no ${declared}, only values such as ${quoted(sample[0])}`,
        'Correct data.columns.',
      );
    return { kind: 'number', column, parsed };
  }
  return isText(cells, parsed) ? { kind: 'text' } : { kind: 'number', column, parsed };
}

/** Whether a column holds dates such as 20260304, 46085 or Jan-26, which could also be numbers or labels. */
function hasShortDates(name: string, cells: readonly unknown[], sample: readonly unknown[]): boolean {
  if (areDayNumbers(cells)) return isNamedDay(name);
  const dates = sample.filter((cell) => !isDate(cell) && isDate(expandDate(cell)));
  if (isNamedId(name) || dates.length === 0) return false;
  // Jan-01 to Jan-31 are days, not years.
  const suffixes = new Set(dates.map((cell) => Number(/^\D+(\d\d)$/.exec(String(cell))?.[1])));
  if (suffixes.size > 2 * new Set(dates.map((cell) => String(cell).slice(0, 3))).size + 3) return false;
  if (isNamedDate(name)) return dates.length > sample.length / 2;
  return dates.length === sample.length && new Set(dates).size > 2;
}

/** A sample of the cells that are not missing. It does not depend on their order. */
const sampleOf = (cells: readonly unknown[]): readonly unknown[] =>
  sampleByContent(
    cells.filter((cell) => !isMissingNumber(cell)),
    SAMPLE_CELLS,
    labelText,
  );

/** The unit that follows the numbers, if there is only one. Some cells may leave it out. */
function commonUnit(sample: readonly unknown[]): string | undefined {
  const unit = WITH_UNIT.exec(String(sample[0]))?.[2];
  const hasUnit = (cell: unknown): boolean => {
    const match = WITH_UNIT.exec(String(cell));
    return match !== null && match[2] === unit && numberReadings(match[1]) !== undefined;
  };
  return unit !== undefined && sample.every(hasUnit) ? unit : undefined;
}

/** Whether a column that is mostly numbers holds codes or levels. */
function isText(cells: readonly unknown[], { values, invalid, missing }: ParsedColumn): boolean {
  if (invalid.length === 0) return false;
  const words = new Set(invalid.map((row) => labelText(cells[row]))).size;
  const given = cells.length - missing;
  if (words > MAX_STRAY_WORDS && invalid.length > MAX_STRAY_SHARE * given) return true;
  const levels = new Set(values.filter((value) => !Number.isNaN(value))).size + words;
  return levels <= MAX_LEVELS && levels <= given / 2 && invalid.length >= 2 * words;
}
