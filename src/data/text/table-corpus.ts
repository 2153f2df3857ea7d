import type { HelioError } from '../../util/errors.ts';
import { exactJson } from '../../util/formats/exact-json.ts';
import { DataError } from '../data-keys.ts';
import { type NamedFields, namesIn } from '../named-fields.ts';
import { shownName } from '../reading-report.ts';
import { columnsRemedy } from './field-advice.ts';
import { columnOf, fieldsNamed, NAMES } from './field-names.ts';
import { readRecords } from './record-files.ts';
import { layoutOfColumns } from './records.ts';
import { withLabelFlags, withNestedValues } from './table-cells.ts';

/** Converts a CSV file or a workbook into the JSON Lines that the corpus reader seeks in. */

export const notText = (file: string, columns: readonly string[] = []): HelioError =>
  new DataError(
    'HELIO-1003',
    `The corpus file ${file} is a table, not text${columns.length > 0 ? `; it has ${columns.slice(0, 20).map(shownName).join(', ')}` : ''}.`,
    (keys) => `${columnsRemedy(columns)(keys)} To predict a column, use data: { table: FILE, target: COLUMN }.`,
  );

/**
 * @returns lines that each begin with the row's line number and a tab
 * @throws HelioError HELIO-1003 if the columns have no known layout
 */
export async function tableLines(file: string, field: NamedFields | undefined, isExact = true) {
  const pair = typeof field === 'object' ? namesIn(field) : [];
  const { records, notices } = await readRecords(file, { columns: pair });
  const columns = Object.keys(records[0]?.fields ?? {});
  const fields = fieldsNamed(columns);
  const isKnown =
    layoutOfColumns(columns) !== undefined ||
    (fields.has(NAMES.prompts) && fields.has(NAMES.completions.map(columnOf)));
  if (field === undefined && !isKnown && records.length > 0) throw notText(file, columns);
  const lines = records.map(
    ({ where, fields }) =>
      `${where.slice(file.length + 1)}\t${exactJson(withLabelFlags(withNestedValues(fields, where, isExact, pair), pair))}\n`,
  );
  return { lines, notices };
}
