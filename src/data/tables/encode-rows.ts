import type { HelioError } from '../../util/errors.ts';
import { isMissingNumber } from '../../util/formats/cells.ts';
import { counted, quoted } from '../../util/formats/problems.ts';
import { LocatedError } from '../../util/located-error.ts';
import type { ExampleSet } from '../examples.ts';
import { labelIndexer, labelText, MISSING, UNKNOWN } from './labels.ts';
import type { Column, TableLayout } from './layout.ts';
import { checkNumbers, locate, readNumberColumn } from './number-column.ts';
import { listed, requireColumn, type TablePart, unusable } from './table-parts.ts';

/** Turns the rows of any table into a model's inputs and targets, by the layout of a run. Nothing is scaled here. */

type CategoryColumn = Column & { readonly kind: 'category' };

/** Limit on rows × model inputs, which is 2 GiB as float64. */
export const MAX_INPUT_VALUES = 2 ** 28;
/** More unknown categories than this share of a column mean that it is coded differently, such as m for male. */
const MAX_UNKNOWN_SHARE = 0.1;

export const inputCount = (column: Column): number => (column.kind === 'number' ? 1 : column.values.length);

export const rowCountOf = (parts: readonly TablePart[]): number => parts.reduce((sum, part) => sum + part.rowCount, 0);

export interface EncodedFeatures {
  /** The encoded features as a row-major [rows, width] matrix. */
  readonly features: Float64Array;
  readonly width: number;
  /** For each row, how many of its cells are missing or an unknown category. */
  readonly imputed: Uint32Array;
  readonly notices: readonly string[];
}

/**
 * A missing number becomes the column's `fill`. A missing or unknown category sets none of the column's inputs.
 *
 * @param rows indexes through all files
 * @param manyUnknown what to do with a column in which many values are unknown categories
 * @throws HelioError HELIO-1003 with file and line of an invalid value, or if a column does not exist
 */
export function encodeFeatures(
  parts: readonly TablePart[],
  layout: TableLayout,
  rows: readonly number[],
  manyUnknown: 'refuse' | 'accept',
): EncodedFeatures {
  const width = layout.features.reduce((sum, column) => sum + inputCount(column), 0);
  if (rows.length * width > MAX_INPUT_VALUES)
    throw unusable(
      listed(parts.map(({ file }) => file)),
      `${counted(rows.length, 'row')} of ${counted(width, 'input')} are more than ${counted(MAX_INPUT_VALUES, 'number')}`,
      'Use fewer rows, or ignore columns with many categories in data.columns.',
    );
  const features = new Float64Array(rows.length * width);
  const [notices, indicated, filled, unknown]: [string[], string[], string[], string[]] = [[], [], [], []];
  const imputed = new Uint32Array(rows.length);
  let at = 0;
  for (const [place, column] of layout.features.entries()) {
    const offset = at;
    at += inputCount(column);
    if (column.kind === 'number' && column.indicates !== undefined) continue;
    // A column's missing-value indicator, if it has one, is the next feature.
    const next = layout.features[place + 1];
    const hasIndicator = next?.kind === 'number' && next.indicates === column.name;
    let gaps = 0;
    const markGap = (i: number): void => {
      gaps++;
      imputed[i]!++;
      if (hasIndicator) features[i * width + at] = 1;
    };
    if (column.kind === 'number') {
      const parsed = readNumberColumn(parts, column, layout.format);
      checkNumbers(parts, column, parsed);
      notices.push(...parsed.notices);
      for (const [i, row] of rows.entries()) {
        const value = parsed.values[row]!;
        if (Number.isNaN(value)) markGap(i);
        features[i * width + offset] = Number.isNaN(value) ? (column.fill ?? 0) : value;
      }
    } else {
      const { cells, indexes } = readCategories(parts, column);
      for (const [i, row] of rows.entries()) {
        if (indexes[row]! >= 0) features[i * width + offset + indexes[row]!] = 1;
        else if (indexes[row] === MISSING) markGap(i);
        else imputed[i]!++;
      }
      const others = rows.filter((row) => indexes[row] === UNKNOWN);
      if (manyUnknown === 'refuse' && column.open !== true && others.length > MAX_UNKNOWN_SHARE * (rows.length - gaps))
        throw unknownValue(parts, column, cells, others[0]!);
      if (others.length > 0)
        unknown.push(`${column.name} (${counted(others.length, 'cell')}, such as ${quoted(cells[others[0]!])})`);
    }
    if (gaps > 0) (hasIndicator ? indicated : filled).push(`${column.name} (${gaps.toLocaleString('en-US')})`);
  }
  const fill =
    "A missing number becomes the mean of the run's table, and a missing category an all-zero one-hot vector";
  const summary = (columns: readonly string[], sentence: string): readonly string[] =>
    columns.length > 0 ? [sentence] : [];
  return {
    features,
    width,
    imputed,
    notices: [
      ...notices.slice(0, MAX_COLUMN_NOTICES),
      ...summary(
        notices.slice(MAX_COLUMN_NOTICES),
        `The same holds for ${counted(notices.length - MAX_COLUMN_NOTICES, 'more column')}.`,
      ),
      ...summary(
        indicated,
        `Filled in missing values in ${listed(indicated)}. ${fill}; an indicator input marks each gap.`,
      ),
      ...summary(
        filled,
        `Filled in missing values in ${listed(filled)}. ${fill}. The run's table has no gaps there, so there is no indicator input.`,
      ),
      ...summary(unknown, `Rare or unknown categories in ${listed(unknown)} are encoded as all zeros.`),
    ],
  };
}
const MAX_COLUMN_NOTICES = 8;

/** For each row its index in the column's values, MISSING or UNKNOWN. */
export function readCategories(
  parts: readonly TablePart[],
  column: CategoryColumn,
  isTarget = false,
): { readonly cells: readonly unknown[]; readonly indexes: Int32Array } {
  const cells = parts.flatMap((part) => requireColumn(part, column.name));
  const indexOf = labelIndexer(column.values, column.exact, isTarget);
  const indexes = Int32Array.from(cells, (cell) => {
    const index = indexOf(cell);
    return index === UNKNOWN && column.numbered && isMissingNumber(cell) ? MISSING : index;
  });
  return { cells, indexes };
}

export function unknownValue(
  parts: readonly TablePart[],
  column: CategoryColumn,
  cells: readonly unknown[],
  row: number,
): HelioError {
  const [part, index] = locate(parts, row);
  return new LocatedError(
    'HELIO-1003',
    `${part.where(index)}: `,
    `${column.name} is ${quoted(labelText(cells[row]))}, which the run does not know.`,
    `The known values are ${listed(column.values, 20)}. Add this value to the host's table, or remove these rows.`,
  );
}

export interface EncodedTargets extends Pick<ExampleSet, 'targets' | 'outputs'> {
  /** The rows that have a target, as indexes through all files. */
  readonly rows: readonly number[];
  readonly notices: readonly string[];
}

/** @throws HelioError HELIO-1003 with file and line of an unknown class or an invalid number */
export function encodeTargets(parts: readonly TablePart[], layout: TableLayout): EncodedTargets {
  const all = Array.from({ length: rowCountOf(parts) }, (_, row) => row);
  const leftOut = (rows: readonly number[]): readonly string[] => {
    if (rows.length === all.length) return [];
    const [part, index] = locate(parts, all.find((row) => rows[row] !== row)!);
    const names = layout.targets.map(({ name }) => name);
    return [
      `Left out ${counted(all.length - rows.length, 'row')} of ${all.length.toLocaleString('en-US')} without ${listed(names)} (first: ${part.where(index)}).`,
    ];
  };
  const [first] = layout.targets;
  if (first?.kind === 'category') {
    const { cells, indexes } = readCategories(parts, first, true);
    if (indexes.includes(UNKNOWN)) throw unknownValue(parts, first, cells, indexes.indexOf(UNKNOWN));
    const rows = all.filter((row) => indexes[row] !== MISSING);
    const targets = BigInt64Array.from(rows, (row) => BigInt(indexes[row]!));
    return { rows, targets, outputs: first.values.length, notices: leftOut(rows) };
  }
  const columns = layout.targets.flatMap((column) => {
    if (column.kind !== 'number') return [];
    const parsed = readNumberColumn(parts, column, layout.format);
    checkNumbers(parts, column, parsed);
    return [parsed];
  });
  const rows = all.filter((row) => columns.every(({ values }) => !Number.isNaN(values[row])));
  return {
    rows,
    targets: Float64Array.from(rows.flatMap((row) => columns.map(({ values }) => values[row]!))),
    outputs: columns.length,
    notices: [...columns.flatMap(({ notices }) => notices), ...leftOut(rows)],
  };
}
