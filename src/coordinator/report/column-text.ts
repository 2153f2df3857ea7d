import type { ColumnReport } from '../../data/tables/column-report.ts';
import { describeColumn } from '../../data/tables/column-warnings.ts';
import type { ColumnReading } from '../../data/tables/infer-layout.ts';
import { integer } from '../../util/format.ts';
import { sanitized } from '../../util/terminal-text.ts';

/** Describes a site's columns: their content, and any problems that prevent their use. */
export const columnLines = (columns: readonly ColumnReport[]): readonly string[] =>
  columns.length === 0
    ? []
    : ['', 'your columns', ...columns.map((column) => `  ${column.name.padEnd(28)} ${describeColumn(column)}`), ''];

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
