import { splitExamples } from '../examples.ts';
import { classesIn, RowHashes, type Split, type SplitRequest, splitByContent } from '../row-order.ts';
import { type EncodedTargets, readCategories } from './encode-rows.ts';
import type { TableLayout } from './layout.ts';
import { readNumberColumn } from './number-column.ts';
import type { TablePart } from './table-parts.ts';

/**
 * Splits the rows that have a target. A row's content is its parsed features and targets, before missing values are
 * filled in, so the file's format and its ignored columns make no difference.
 *
 * @returns indexes into `rows`
 */
export function splitTable(
  parts: readonly TablePart[],
  layout: TableLayout,
  { rows, targets }: EncodedTargets,
  request: SplitRequest,
): Split {
  if (request.rule === undefined) return splitExamples(rows.length, request.share);
  const hashes = new RowHashes(rows.length);
  const columns = [...layout.features, ...layout.targets].sort((a, b) => (a.name < b.name ? -1 : 1));
  for (const column of columns) {
    if (column.kind === 'number' && column.indicates !== undefined) continue;
    const values =
      column.kind === 'number'
        ? readNumberColumn(parts, column, layout.format).values
        : readCategories(parts, column).indexes;
    for (let i = 0; i < rows.length; i++) hashes.addNumber(i, values[rows[i]!]!);
  }
  return splitByContent(hashes.keys(), request, classesIn(targets));
}
