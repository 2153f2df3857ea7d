import type { ColumnReport } from '../data/tables/column-report.ts';
import type { ColumnReading } from '../data/tables/infer-layout.ts';
import { integer } from '../util/format.ts';
import { sanitized } from '../util/terminal-text.ts';

/** Deviations between a site's mean and the run's that are no chance: rather another unit. */
const FAR = 5;

/** A site's columns for a person: what is in them, and what keeps them from being used. */
export const columnLines = (columns: readonly ColumnReport[]): readonly string[] =>
  columns.length === 0
    ? []
    : ['', 'your columns', ...columns.map((column) => `  ${column.name.padEnd(28)} ${wordsOf(column)}`), ''];

function wordsOf({ isThere, range, mean, missing, unknown, examples, date, apart = 0 }: ColumnReport): string {
  if (!isThere) return 'IS MISSING';
  const faults = [
    ...(missing > 0 ? [`${integer(missing)} MISSING`] : []),
    ...(unknown > 0 ? [`${integer(unknown)} that the run does not know: ${examples.join(', ')}`] : []),
    ...(apart > FAR ? ['FAR FROM what the run expects: is it in another unit?'] : []),
  ];
  const shown = date ? (days: number) => new Date(days * 86_400_000).toISOString().slice(0, 10) : short;
  const content =
    range === undefined
      ? 'names that the run knows'
      : `${shown(range[0])} to ${shown(range[1])}, ${shown(mean!)} on average`;
  return [content, ...faults].join('; ');
}

const short = (value: number): string =>
  Number(value.toPrecision(3)).toLocaleString('en-US', { maximumFractionDigits: 6 });

const MAX_READING_LINES = 200;

/** How each column of the host's table was read, one line each. */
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
