import type { Scaling } from '../examples.ts';
import { inputCount, readCategories, rowCountOf } from './encode-rows.ts';
import { MISSING, UNKNOWN } from './labels.ts';
import type { TableLayout } from './layout.ts';
import { readNumberColumn } from './number-column.ts';
import { isBlank, numberOf, type Row, readRows } from './reader-v1.ts';
import { openTable } from './table-parts.ts';

/** Compares one column of a site's table with what the run expects. */
export interface ColumnReport {
  readonly name: string;
  readonly isThere: boolean;
  /** Cells without a value. */
  readonly missing: number;
  /** The number of invalid numbers or unknown categories. `examples` lists a few. */
  readonly unknown: number;
  readonly examples: readonly string[];
  /** For numeric columns only. */
  readonly range?: readonly [least: number, most: number];
  readonly mean?: number;
  /** Whether range and mean are days since 1970. */
  readonly date?: boolean;
  /** Distance of the mean from the run's mean, in standard deviations. A large value suggests different units. */
  readonly apart?: number;
}

const MAX_EXAMPLES = 3;
/** With fewer rows, a column's own standard deviation is unreliable. */
const MIN_ROWS = 10;

/** Checks all columns that a run reads, to report every problem at once. `scaling` has one entry per model input. */
export function reportColumns(
  rows: readonly Row[],
  { features, targets }: TableLayout,
  scaling: Scaling,
): readonly ColumnReport[] {
  const names = new Set(rows.flatMap((row) => Object.keys(row)));
  let group = 0;
  return [...features, ...targets].map((column, place) => {
    const at = group;
    if (place < features.length) group += column.kind === 'number' ? 1 : column.values.length;
    const values = rows.map((row) => row[column.name]);
    const given = values.filter((value) => !isBlank(value));
    const isKnown = (value: unknown): boolean =>
      column.kind === 'number' ? Number.isFinite(numberOf(value)) : column.values.includes(String(value));
    const unknown = given.filter((value) => !isKnown(value));
    const common = {
      name: column.name,
      isThere: names.has(column.name),
      missing: values.length - given.length,
      unknown: unknown.length,
      examples: [...new Set(unknown.map(String))].slice(0, MAX_EXAMPLES),
    };
    const numbers = column.kind === 'number' ? given.filter(isKnown).map(numberOf) : [];
    return { ...common, ...spreadOf(numbers, scaling, place < features.length ? at : undefined) };
  });
}

/** {@link reportColumns} for files, with the run's reader. @throws HelioError HELIO-1003 if they cannot be opened */
export async function reportTable(
  files: readonly string[],
  layout: TableLayout,
  scaling: Scaling,
): Promise<readonly ColumnReport[]> {
  if (layout.version === undefined) return reportColumns(await readRows(files), layout, scaling);
  const { features, targets, format } = layout;
  const parts = await openTable(
    files,
    targets.map(({ name }) => name),
  );
  let input = 0;
  return [...features, ...targets].flatMap((column, place): readonly ColumnReport[] => {
    const { name } = column;
    const at = place < features.length ? input : undefined;
    input += inputCount(column);
    if (column.kind === 'number' && column.indicates !== undefined) return [];
    if (parts.some((part) => part.column(name) === undefined))
      return [{ name, isThere: false, missing: rowCountOf(parts), unknown: 0, examples: [] }];
    const cells = parts.flatMap((part) => part.column(name)!);
    const report = (missing: number, unknown: readonly unknown[]): ColumnReport => {
      const examples = [...new Set(unknown.map(String))].slice(0, MAX_EXAMPLES);
      return { name, isThere: true, missing, unknown: unknown.length, examples };
    };
    if (column.kind === 'category') {
      const { indexes } = readCategories(parts, column);
      return [
        report(
          indexes.filter((index) => index === MISSING).length,
          cells.filter((_, row) => indexes[row] === UNKNOWN),
        ),
      ];
    }
    const { values, missing, invalid } = readNumberColumn(parts, column, format);
    const numbers = [...values].filter((value) => !Number.isNaN(value));
    return [
      {
        ...report(
          missing,
          invalid.map((row) => cells[row]),
        ),
        ...spreadOf(numbers, scaling, at),
        ...(column.date ? { date: true } : {}),
      },
    ];
  });
}

/** @param input the column's index among the model's inputs; undefined for a target */
function spreadOf(
  numbers: readonly number[],
  scaling: Scaling,
  input: number | undefined,
): Pick<ColumnReport, 'range' | 'mean' | 'apart'> {
  if (numbers.length === 0) return {};
  const mean = numbers.reduce((sum, value) => sum + value, 0) / numbers.length;
  const range = [numbers.reduce((a, b) => Math.min(a, b)), numbers.reduce((a, b) => Math.max(a, b))] as const;
  const [usual, deviation] = input === undefined ? [] : [scaling.mean[input], scaling.deviation[input]];
  if (usual === undefined || deviation === undefined || !(deviation > 0)) return { range, mean };
  const own = Math.sqrt(numbers.reduce((sum, value) => sum + (value - mean) ** 2, 0) / numbers.length);
  // Use the smaller standard deviation: a column in a larger unit (kg for g) has a much smaller one than the run.
  const spread = numbers.length < MIN_ROWS || own === 0 ? deviation : Math.min(deviation, own);
  return { range, mean, apart: Math.abs(mean - usual) / spread };
}
