import { CHAT_FIELDS } from '../chat/read-conversation.ts';
import { type NamedFields, namesIn } from '../named-fields.ts';
import { foldField } from '../record-fields.ts';
import { missingFields } from './field-advice.ts';
import {
  CHOICE_KEYS,
  CHOICES,
  CHOSEN,
  columnOf,
  fieldsNamed,
  INSTRUCTIONS,
  isBeforeV4,
  MASKS,
  MEDIA,
  MESSAGES,
  namesOf,
  REJECTED,
  TEXT,
  VERDICTS,
  WEIGHTS,
} from './field-names.ts';
import { choiceColumns } from './multiple-choice.ts';

/** Infers the layout of a file's records from its column names, before any record is read. */

/** The record layout that these field or column names indicate; undefined for a table. */
export function layoutOfColumns(columns: readonly string[], version?: number): 'text' | 'conversations' | undefined {
  const fields = fieldsNamed(columns);
  if (fields.has(TEXT)) return 'text';
  if (fields.has(MESSAGES)) return 'conversations';
  const { prompts, completions } = namesOf(version);
  const hasAlternatives =
    (fields.has(CHOSEN) && fields.has(REJECTED)) ||
    (fields.has(prompts) && fields.has(CHOICES) && fields.has(CHOICE_KEYS));
  if (hasAlternatives && !isBeforeV4(version)) return 'text';
  // "input" and "output" alone are as likely the columns of a table.
  const hasPrompt = fields.has(prompts.filter((name) => name === 'prompt' || INSTRUCTIONS.includes(name)));
  return hasPrompt && fields.has(completions.map(columnOf)) ? 'text' : undefined;
}

/** The fields of a record that version 1 of the reader uses. */
export const fieldsOf = (field: NamedFields | undefined): readonly string[] =>
  field === undefined ? ['text', 'prompt', 'completion', 'messages', 'tools'] : [...namesIn(field), 'tools'];

/** The columns of a Parquet file that `documentOfRecord` needs to see; none if no column holds text. */
export function columnsToRead(
  columns: readonly string[],
  field: NamedFields | undefined,
  version?: number,
): readonly string[] {
  // Shards are cut by bytes of the converted file, so a version never changes its columns.
  const sinceV4 = (names: readonly string[]): readonly string[] => (isBeforeV4(version) ? [] : names);
  const among = (names: readonly string[]): readonly string[] => {
    const folded = new Set([...names, ...names.map(columnOf)].map(foldField));
    return columns.filter((column) => folded.has(foldField(column)));
  };
  const { prompts, contexts, completions } = namesOf(version);
  const answers = [...MESSAGES, ...completions, ...sinceV4(CHOSEN)];
  const isPair = typeof field === 'object';
  const choices = among(prompts).length === 0 && !isPair ? [] : sinceV4([...CHOICES, ...choiceColumns(columns)]);
  const main = field === undefined ? [...TEXT, ...answers, 'chosen', ...REJECTED, ...choices] : namesIn(field);
  if (among(main).length === 0 || missingFields(columns, field).length > 0) return [];
  // Skip media columns for plain-text records: the text does not need them, and they can be most of the file.
  const isPlain = !isPair && among([...answers, ...choices]).length === 0;
  const others = [...prompts, ...contexts, ...CHAT_FIELDS, ...VERDICTS, ...WEIGHTS, ...MASKS, 'choices', 'options'];
  return among([...main, ...(isPair ? choices : []), ...others, ...sinceV4(CHOICE_KEYS), ...(isPlain ? [] : MEDIA)]);
}
