import { applyScaling, type ExampleSet, type Scaling, splitExamples } from '../examples.ts';
import type { Split } from '../row-order.ts';
import { encodeFeatures, encodeTargets, inputCount, rowCountOf } from './encode-rows.ts';
import { type ColumnReading, inferLayout, type TableRequest } from './infer-layout.ts';
import type { TableLayout } from './layout.ts';
import { readRows, toExamples } from './reader-v1.ts';
import { splitTable } from './split-table.ts';
import { fileNotices, openTable, type TablePart } from './table-parts.ts';

/**
 * Tables as training data. `table-parts.ts` opens the files, `infer-layout.ts` decides once what each column is, and
 * `encode-rows.ts` applies that layout to the host's table, a site's, or new rows.
 */

export interface TableExamples extends Split {
  /** The examples, with features not yet standardized. Rows without a target are left out. */
  readonly set: ExampleSet;
  readonly layout: TableLayout;
  /** Notices about values that were skipped, filled in or guessed. */
  readonly notices: readonly string[];
  /** How each column was interpreted; set only if the column types were inferred in this call. */
  readonly readings?: readonly ColumnReading[];
}

/** Uses the `given` layout of an existing run, or infers one. Throws HELIO-1003 with file, line and column. */
export async function readTableExamples(
  files: readonly string[],
  request: TableRequest,
  given?: TableLayout,
): Promise<TableExamples> {
  if (given !== undefined && given.version === undefined) {
    const set = toExamples(await readRows(files), given, files.join(', '));
    return { set, ...splitExamples(set.count, request.heldOut), layout: given, notices: [] };
  }
  const parts = await openTable(files, request.target, given);
  const { layout, split, ...inferred } =
    given === undefined ? inferLayout(parts, request) : { layout: given, split: undefined, notices: [] };
  const labeled = encodeTargets(parts, layout);
  const { rows, targets, outputs, notices: targetNotices } = labeled;
  const { features, width, notices } = encodeFeatures(parts, layout, rows, 'refuse');
  const chosen = split ?? splitTable(parts, layout, labeled, { share: request.heldOut, rule: request.split });
  return {
    ...inferred,
    ...chosen,
    set: { count: rows.length, shape: [width], features, targets, outputs },
    layout,
    notices: [
      ...new Set([...fileNotices(parts), ...inferred.notices, ...targetNotices, ...notices, ...chosen.notices]),
    ],
  };
}

export interface NewRows {
  readonly count: number;
  /** [count, width], standardized as in training but not yet encoded by `piecewise.ts`, in the order of the files' rows. */
  readonly features: Float64Array;
  readonly width: number;
  /** For each row, how many of its cells are missing or an unknown category. */
  readonly imputed: Uint32Array;
  /** The files' own columns, such as IDs to copy beside the predictions. */
  readonly parts: readonly TablePart[];
  readonly notices: readonly string[];
}

/**
 * Encodes rows for prediction. They need no target, and none is left out.
 *
 * @example const { features, width } = await encodeNewRows(['new.csv'], JSON.parse(preparationJson));
 * @throws HelioError HELIO-1003 if a feature's column does not exist, or a cell is invalid
 */
export async function encodeNewRows(
  files: readonly string[],
  { layout, scaling }: { readonly layout: TableLayout; readonly scaling: Scaling },
): Promise<NewRows> {
  const parts = await openTable(files, [layout.features[0]!.name]);
  const count = rowCountOf(parts);
  // Table layouts stored by the first release have no values for imputing missing cells.
  let input = 0;
  const filled = layout.features.map((column) => {
    const mean = scaling.mean[input]!;
    input += inputCount(column);
    return column.kind === 'number' ? { ...column, fill: column.fill ?? mean } : column;
  });
  const rows = Array.from({ length: count }, (_, row) => row);
  const { features, width, imputed, notices } = encodeFeatures(parts, { ...layout, features: filled }, rows, 'accept');
  applyScaling({ shape: [width], features }, scaling);
  return { count, features, width, imputed, parts, notices: [...fileNotices(parts), ...notices] };
}
