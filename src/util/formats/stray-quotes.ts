/** Two stray quotes, such as ditto marks, are valid CSV: they turn all rows between them into one cell. */

import { counted, type Source, unreadable } from './problems.ts';

interface Row {
  readonly line: number;
  /** Untrimmed, because a quote at the end of a line starts its cell with a line break. */
  readonly cells: readonly string[];
}

/** Unlike tabs, commas and semicolons occur in prose, so a few of them line up like rows by chance. */
const MIN_ALIGNED_SEPARATORS = 8;
/** Comments and short rows may lie between the quotes too. */
const MIN_ROW_SHARE = 0.8;
const SAMPLE_ROWS = 2_000;
/** A longer cell is no label. */
const MAX_LABEL_LENGTH = 40;

const isMultiline = (cell: string): boolean => cell.includes('\n');
const isNumber = (cell: string): boolean => /^[-+]?[\d.,:/ T-]*\d$/.test(cell);

/** The rows that a record would be without its quotes; none unless most of its lines have a row's number of cells. */
function linesAsRows({ cells }: Row, separator: string): readonly (readonly string[])[] {
  if (cells.length < 2 || !cells.some(isMultiline)) return [];
  const lines = cells.join(separator).split('\n');
  const rows = lines.filter((line) => line !== '').map((line) => line.split(separator).map((cell) => cell.trim()));
  const whole = rows.filter(({ length }) => length === cells.length);
  return whole.length > 1 && whole.length >= MIN_ROW_SHARE * rows.length ? whole : [];
}

/** Tells the values of a column of numbers or labels from prose. Undefined for any other column. */
function valueTestOf(column: readonly string[]): ((cell: string) => boolean) | undefined {
  const values = column.map((cell) => cell.trim()).filter((cell) => cell !== '');
  const distinct = new Set(values);
  if (2 * values.filter(isNumber).length > values.length) return isNumber;
  const areLabels = 2 * distinct.size <= values.length && values.every(({ length }) => length <= MAX_LABEL_LENGTH);
  return areLabels && values.length > 0 ? (cell) => distinct.has(cell) : undefined;
}

/** @throws HelioError with the source's code if a quoted cell holds rows of the table */
export function refuseStrayQuotes(rows: readonly Row[], separator: string, source: Source): void {
  const tests = new Map<number, readonly ReturnType<typeof valueTestOf>[]>();
  const testsFor = (width: number) => {
    const plain = rows.values().filter(({ cells }) => cells.length === width && !cells.some(isMultiline));
    const sample = plain.take(SAMPLE_ROWS).toArray();
    return Array.from({ length: width }, (_, i) => valueTestOf(sample.map(({ cells }) => cells[i]!)));
  };
  for (const row of rows) {
    const inside = linesAsRows(row, separator);
    if (inside.length === 0) continue;
    // The record's own cells are in its first and last line, so most lines must fit in each column.
    const { length } = row.cells;
    if (!tests.has(length)) tests.set(length, testsFor(length));
    const fits = tests.get(length)!.flatMap((test, i) => {
      const filled = inside.map((cells) => cells[i]!).filter((cell) => cell !== '');
      if (test === undefined || isMultiline(row.cells[i]!) || filled.length < 2) return [];
      return 2 * filled.filter(test).length > filled.length;
    });
    // Indented code has tabs too, but nothing before them.
    const hasTabbedCells = separator === '\t' && inside.every(([first]) => first !== '');
    const isAligned = hasTabbedCells || (inside.length - 1) * (length - 1) >= MIN_ALIGNED_SEPARATORS;
    if (fits.length === 0 ? !isAligned : 2 * fits.filter(Boolean).length <= fits.length) continue;
    throw unreadable(
      source,
      `a quoted cell that begins in line ${row.line} contains ${counted(inside.length - 1, 'more line')} with the cells of a row, which would be lost`,
      'Put quotes around the whole cell that has a stray quote, and double the quotes inside it. If these lines do belong to one cell, save the file as JSON Lines, xlsx or Parquet.',
    );
  }
}
