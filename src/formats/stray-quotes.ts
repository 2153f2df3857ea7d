/** Two stray quotes, such as ditto marks, are valid CSV: they turn all rows between them into one cell. */

export const STRAY_QUOTE_REMEDY = 'If they are, enclose the cell in quotes and double the quotes inside it.';

/**
 * The number of further rows that a record would be without its quotes; 0 unless its lines look like rows.
 * @param cells untrimmed, because a quote at the end of a line starts its cell with a line break
 */
export function rowsInsideQuotes(cells: readonly string[], separator: string): number {
  if (!cells.some((cell) => cell.includes('\n'))) return 0;
  const lines = cells
    .join(separator)
    .split('\n')
    .filter((line) => line !== '');
  return lines.length > 1 && lines.every((line) => line.split(separator).length === cells.length)
    ? lines.length - 1
    : 0;
}
