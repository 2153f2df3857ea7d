import { integer } from '../../util/format.ts';
import type { ColumnReport } from './column-report.ts';

/** A site's mean that is this many standard deviations from the run's suggests a different unit. */
const MAX_DEVIATIONS = 5;

/** One line for each column in which `site review` marks a problem. */
export const columnWarnings = (columns: readonly ColumnReport[]): readonly string[] =>
  columns.flatMap((column) =>
    faultsOf(column).length === 0 ? [] : [`column ${column.name}: ${describeColumn(column)}`],
  );

function faultsOf({ missing, unknown, examples, apart = 0 }: ColumnReport): readonly string[] {
  return [
    ...(missing > 0 ? [`${integer(missing)} MISSING`] : []),
    ...(unknown > 0 ? [`${integer(unknown)} with values unknown to the run: ${examples.join(', ')}`] : []),
    ...(apart > MAX_DEVIATIONS ? ['FAR FROM the values that the run expects: is the unit different?'] : []),
  ];
}

/** A column's content, and any problems that prevent its use. */
export function describeColumn(column: ColumnReport): string {
  const { isThere, range, mean, date } = column;
  if (!isThere) return 'IS MISSING';
  const shown = date ? (days: number) => new Date(days * 86_400_000).toISOString().slice(0, 10) : short;
  const content =
    range === undefined
      ? 'categories known to the run'
      : `${shown(range[0])} to ${shown(range[1])}, ${shown(mean!)} on average`;
  return [content, ...faultsOf(column)].join('; ');
}

const short = (value: number): string =>
  Number(value.toPrecision(3)).toLocaleString('en-US', { maximumFractionDigits: 6 });
