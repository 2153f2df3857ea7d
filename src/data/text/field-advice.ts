/** Advice on which fields of a record to name, for errors and notices. */
import { DataError, type DataKeys } from '../data-keys.ts';
import { type NamedFields, namesIn } from '../named-fields.ts';
import { shownName } from '../reading-report.ts';
import { foldField } from '../record-fields.ts';
import { CHOSEN, CLASSIFIED_TEXTS, columnOf, fieldsNamed, LABELS, MESSAGES, NAMES } from './field-names.ts';

type Remedy = (keys: DataKeys) => string;

/** The first of `names` that is a column, as the column is spelled. */
export const columnAmong = (columns: readonly string[], names: readonly string[]): string | undefined =>
  names.flatMap((name) => columns.filter((column) => foldField(column) === foldField(name)))[0];

/** The named fields that no column holds. */
export function missingFields(columns: readonly string[], named: NamedFields | undefined): readonly string[] {
  const fields = fieldsNamed(columns);
  return namesIn(named).filter((name) => !fields.has([name, columnOf(name)]));
}

export const correctFields =
  (named: NamedFields, missing: string): Remedy =>
  (keys) =>
    `Correct ${typeof named === 'string' ? keys.field : missing === named.prompt ? keys.promptField : keys.completionField}.`;

export const labelRemedy =
  (text: string, label: string): Remedy =>
  ({ field, promptField, completionField }) =>
    `To train a classifier, name local files and a pretrained model.base, such as answerdotai/ModernBERT-base (docs/guides/classifiers.md). To make a chat model write the label, set ${promptField} to ${shownName(text)} and ${completionField} to ${shownName(label)}. To learn the texts alone, set ${field} to ${shownName(text)}.`;

/** For columns that have no known layout, or that lack a named field. */
export function columnsRemedy(columns: readonly string[], named?: NamedFields): Remedy {
  const [missing] = missingFields(columns, named);
  if (missing !== undefined) return correctFields(named!, missing);
  const [text, label] = [columnAmong(columns, CLASSIFIED_TEXTS), columnAmong(columns, LABELS)];
  if (text !== undefined && label !== undefined) return labelRemedy(text, label);
  return ({ field, promptField, completionField }) =>
    `To learn answers, set ${promptField} and ${completionField} to the names of the prompt and its answer. To learn plain text, set ${field} to its name.`;
}

/** @param subject names a Parquet file that has no column to read */
export function noColumn(subject: string, columns: readonly string[], named: NamedFields | undefined): DataError {
  const [missing] = missingFields(columns, named);
  return new DataError(
    'HELIO-1003',
    `${subject} has no ${missing === undefined ? 'text column' : `column ${shownName(missing)}`}; it has ${columns.slice(0, 20).map(shownName).join(', ')}.`,
    columnsRemedy(columns, named),
  );
}

const ANSWERS = [...NAMES.completions, 'reply', 'assistant', 'summary', 'translation', 'json', 'sql'];

/** A notice if `data.field` selects one column, and another is named like its answer. */
export function unreadAnswerNotices(columns: readonly string[], named: NamedFields | undefined): readonly string[] {
  if (typeof named !== 'string' || fieldsNamed([named]).has([...ANSWERS, ...CHOSEN, ...MESSAGES])) return [];
  const answer = columnAmong(columns, ANSWERS);
  if (answer === undefined || foldField(answer) === foldField(columnOf(named))) return [];
  const [prompt, completion] = [named, answer].map(shownName);
  return [
    `Only ${prompt} is trained on, and ${completion} beside it looks like its answer. To learn the answer, replace data.field with data.promptField: ${prompt} and data.completionField: ${completion}.`,
  ];
}
