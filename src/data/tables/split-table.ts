import { splitExamples } from '../examples.ts';
import { repeatedRowNotices } from '../repeated-rows.ts';
import { classesIn, type NotedSplit, RowHashes, type SplitRequest, splitByContent } from '../row-order.ts';
import { type EncodedTargets, readCategories } from './encode-rows.ts';
import type { Column, TableLayout } from './layout.ts';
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
): NotedSplit {
  if (request.rule === undefined) return { ...splitExamples(rows.length, request.share), notices: [] };
  function* valuesOf(columns: readonly Column[]): Generator<Float64Array> {
    for (const column of columns) {
      if (column.kind === 'number' && column.indicates !== undefined) continue;
      const values =
        column.kind === 'number'
          ? readNumberColumn(parts, column, layout.format).values
          : readCategories(parts, column).indexes;
      yield new Float64Array(rows.length).map((_, i) => values[rows[i]!]!);
    }
  }
  const hashes = new RowHashes(rows.length);
  const byName = [...layout.features, ...layout.targets].sort((a, b) => (a.name < b.name ? -1 : 1));
  for (const values of valuesOf(byName)) for (let i = 0; i < values.length; i++) hashes.addNumber(i, values[i]!);
  const keys = hashes.keys();
  return {
    ...splitByContent(keys, request, classesIn(targets)),
    // The features may determine the target, so it does not make equal rows less likely.
    notices: repeatedRowNotices(keys, 'rows', valuesOf(layout.features)),
  };
}
