import { splitExamples } from '../examples.ts';
import { type NotedSplit, RowHashes, type SplitRequest, splitByInput } from '../row-order.ts';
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
  const isHashed = (column: Column): boolean => column.kind !== 'number' || column.indicates === undefined;
  function valuesOf(column: Column): Float64Array {
    const values =
      column.kind === 'number'
        ? readNumberColumn(parts, column, layout.format).values
        : readCategories(parts, column).indexes;
    return new Float64Array(rows.length).map((_, i) => values[rows[i]!]!);
  }
  const [hashes, inputs] = [new RowHashes(rows.length), new RowHashes(rows.length)];
  const byName = [...layout.features, ...layout.targets].sort((a, b) => (a.name < b.name ? -1 : 1));
  for (const column of byName.filter(isHashed)) {
    const values = valuesOf(column);
    for (const each of layout.features.includes(column) ? [hashes, inputs] : [hashes])
      for (let i = 0; i < values.length; i++) each.addNumber(i, values[i]!);
  }
  // The features may determine the target, so it does not make equal rows less likely.
  const columns = () => layout.features.values().filter(isHashed).map(valuesOf);
  return splitByInput({ noun: 'rows', examples: hashes.keys(), inputs: inputs.keys(), columns }, targets, request);
}
