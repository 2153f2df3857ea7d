import type { ColumnReport } from '../data/tables/column-report.ts';
import type { ColumnReading } from '../data/tables/infer-layout.ts';
import { integer } from '../util/format.ts';
import { sanitized } from '../util/terminal-text.ts';

/** A site's mean that is this many standard deviations from the run's suggests a different unit. */
const MAX_DEVIATIONS = 5;

/** Describes a site's columns: their content, and any problems that prevent their use. */
export const columnLines = (columns: readonly ColumnReport[]): readonly string[] =>
  columns.length === 0
    ? []
    : ['', 'your columns', ...columns.map((column) => `  ${column.name.padEnd(28)} ${describeColumn(column)}`), ''];

function describeColumn({ isThere, range, mean, missing, unknown, examples, date, apart = 0 }: ColumnReport): string {
  if (!isThere) return 'IS MISSING';
  const faults = [
    ...(missing > 0 ? [`${integer(missing)} MISSING`] : []),
    ...(unknown > 0 ? [`${integer(unknown)} with values unknown to the run: ${examples.join(', ')}`] : []),
    ...(apart > MAX_DEVIATIONS ? ['FAR FROM the values that the run expects: is the unit different?'] : []),
  ];
  const shown = date ? (days: number) => new Date(days * 86_400_000).toISOString().slice(0, 10) : short;
  const content =
    range === undefined
      ? 'categories known to the run'
      : `${shown(range[0])} to ${shown(range[1])}, ${shown(mean!)} on average`;
  return [content, ...faults].join('; ');
}

const short = (value: number): string =>
  Number(value.toPrecision(3)).toLocaleString('en-US', { maximumFractionDigits: 6 });

const MAX_READING_LINES = 200;

/** How each column of the host's table was parsed, one line each. */
export function readingLines(readings: readonly ColumnReading[]): readonly string[] {
  const shown = readings.slice(0, MAX_READING_LINES);
  const width = Math.min(32, Math.max(0, ...shown.map(({ name }) => name.length)));
  const lines = shown.map(({ name, role, description, missing }) =>
    sanitized(
      `${name.padEnd(width)}  ${role.padEnd(7)}  ${description}${missing > 0 ? `; ${integer(missing)} missing` : ''}`,
    ),
  );
  const more = readings.length - shown.length;
  return more > 0 ? [...lines, `and ${integer(more)} more, which --json lists`] : lines;
}
