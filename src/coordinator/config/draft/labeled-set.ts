/** Recognizes the data sets from which a pretrained classifier can learn, and finds their columns. */
import { inputColumnsOf, openUnknownTable, targetColumnOf } from '../../../data/labeled/columns.ts';
import { inferLabels } from '../../../data/labeled/labels.ts';
import { inferLayout } from '../../../data/tables/infer-layout.ts';
import type { TablePart } from '../../../data/tables/table-parts.ts';
import { fieldsNamed, isClassification } from '../../../data/text/field-names.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { foldName } from '../../../util/formats/cells.ts';
import type { DataSet } from './find-data.ts';
import { columnsOfFile } from './inspect-file.ts';

export interface LabeledColumns {
  readonly input: 'text' | 'images';
  readonly columns: readonly string[];
  readonly target: string;
}

/**
 * @param named the column to predict; guessed when undefined
 * @param hasBase whether a model is named, so that a table is never left to a multilayer perceptron
 * @returns undefined unless the set is a table of labelled texts or image paths
 * @throws HelioError HELIO-1003 if its labels cannot be learned, or if a table has nothing for the named model
 */
export async function labeledColumnsOf(
  set: DataSet,
  named: string | undefined,
  hasBase: boolean,
): Promise<LabeledColumns | undefined> {
  if (set.kind !== 'table' && !(await isLabeledText(set))) return undefined;
  const targets = named === undefined ? [] : [named];
  const parts = await openUnknownTable(set.files, targets);
  const part = parts[0]!;
  const input = orUndefined(() => inputColumnsOf(part, 'images', targets)) === undefined ? 'text' : 'images';
  const find = (): LabeledColumns => {
    const target = named ?? targetColumnOf(part, input);
    return { input, target, columns: inputColumnsOf(part, input, [target]) };
  };
  const isCertain = hasBase || set.kind !== 'table';
  const found = isCertain ? find() : orUndefined(find);
  if (found === undefined || !(isCertain || needsClassifier(parts, found))) return undefined;
  inferLabels(parts, { target: [found.target] });
  return found;
}

async function isLabeledText({ kind, hasPrompts, files }: DataSet): Promise<boolean> {
  if (kind !== 'text' || hasPrompts === true) return false;
  return isClassification(fieldsNamed((await columnsOfFile(files[0]!)) ?? []));
}

/** A column of remarks or file names beside measurements does not make a table a set of texts or images. */
function needsClassifier(parts: readonly TablePart[], { columns, target }: LabeledColumns): boolean {
  const { header } = parts[0]!;
  if (isClassification(fieldsNamed(header)) && (header.length === 2 || foldName(columns[0]!) === 'text')) return true;
  return orUndefined(() => inferLayout(parts, { target: [target], task: 'auto', heldOut: 0 })) === undefined;
}
