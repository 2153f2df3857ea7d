import { exactJson } from '../../formats/exact-json.ts';
import type { HelioError } from '../../util/errors.ts';
import { DataError } from '../data-keys.ts';
import { CLASSIFICATION_REMEDY, columnOf, fieldsNamed, isClassification, NAMES, TEXT } from './field-names.ts';
import { readRecords } from './record-files.ts';
import { layoutOfColumns } from './records.ts';
import { withLabelFlags, withNestedValues } from './table-cells.ts';

/** Converts a CSV file or a workbook into the JSON Lines that the corpus reader seeks in. */

export const notText = (file: string): HelioError =>
  new DataError(
    'HELIO-1003',
    `The corpus file ${file} is a table, not text.`,
    ({ field }) =>
      `To predict a column, use data: { table: FILE, target: COLUMN }. To train a language model, name the columns "prompt" and "completion", or set ${field} to the text column.`,
  );

/**
 * @returns lines that each begin with the row's line number and a tab
 * @throws HelioError HELIO-1003 if the columns have no known layout
 */
export async function tableLines(file: string, field: string | undefined, isExact = true) {
  const { records, notices } = await readRecords(file);
  const columns = Object.keys(records[0]?.fields ?? {});
  const fields = fieldsNamed(columns);
  const isKnown =
    layoutOfColumns(columns) !== undefined ||
    (fields.has(NAMES.prompts) && fields.has(NAMES.completions.map(columnOf)));
  if (field === undefined && isClassification(fields) && (!isKnown || fields.has(TEXT)))
    throw new DataError(
      'HELIO-1003',
      `The corpus file ${file} holds texts with labels, and the built-in models do not classify text.`,
      ({ field }) => `${CLASSIFICATION_REMEDY} To train on the texts alone, set ${field}.`,
    );
  if (field === undefined && !isKnown && records.length > 0) throw notText(file);
  const lines = records.map(
    ({ where, fields }) =>
      `${where.slice(file.length + 1)}\t${exactJson(withLabelFlags(withNestedValues(fields, where, isExact)))}\n`,
  );
  return { lines, notices };
}
