import { HelioError } from '../../util/errors.ts';
import { type ReadingReport, shownName } from '../reading-report.ts';
import { type Field, isObject, type RecordFields } from '../record-fields.ts';
import { CHOICE_COLUMN, CHOICES } from './field-names.ts';
import { parseLiteral } from './table-cells.ts';

/** The choices of a multiple-choice record. Tasks score each one; training and RL list them below the prompt. */

export interface Choices {
  readonly texts: readonly string[];
  /** The data's own names for the choices, such as A to D. */
  readonly labels: readonly string[];
}

// pandas writes 1.0 for an integer in a column with gaps.
const indexFrom = (first: number) => (answer: string) => (/^\d+(\.0+)?$/.test(answer) ? Number(answer) - first : -1);

/** Ways to name the correct choice. Each gives its index, or one that is out of range. */
export const CONVENTIONS: Readonly<Record<string, (answer: string, choices: Choices) => number>> = {
  'the label of a choice': (answer, { labels }) => labels.indexOf(answer),
  'the text of a choice': (answer, { texts }) => texts.findIndex((text) => text.trim() === answer),
  'an index from 0': indexFrom(0),
  'an index from 1': indexFrom(1),
  'a letter': (answer) => (/^[a-z]$/i.test(answer) ? answer.toLowerCase().charCodeAt(0) - 97 : -1),
};

/** The values and labels of a list or a map of choices; undefined for anything else. */
export function choicesIn(given: unknown, source: string) {
  const value = typeof given === 'string' ? parseLiteral(given, source) : given;
  if (Array.isArray(value)) return { values: value as unknown[], labels: [] };
  if (!isObject(value)) return undefined;
  const { text, label } = value;
  // The layout of ARC and CommonsenseQA.
  if (Array.isArray(text)) return { values: text as unknown[], labels: Array.isArray(label) ? label.map(String) : [] };
  return { values: Object.values(value), labels: Object.keys(value) };
}

/** The columns that hold one choice each, in order; none unless there are several. */
export function choiceColumns(names: readonly string[]): readonly string[] {
  const columns = names.filter((name) => CHOICE_COLUMN.test(name));
  return columns.length > 1 ? columns.toSorted((a, b) => a.localeCompare(b, 'en', { numeric: true })) : [];
}

export const hasChoices = (fields: RecordFields): boolean =>
  fields.peek(CHOICES) !== undefined || choiceColumns(fields.unread().map(({ name }) => name)).length > 0;

const MAX_CHOICES = 26;
const letterOf = (index: number): string => String.fromCharCode(65 + index);

/**
 * The choices as lettered lines that follow the prompt, and the correct letter. Undefined if the record has none.
 * @throws HelioError HELIO-1003 if the answer names no choice, or could name two
 */
export function takeChoices(
  fields: RecordFields,
  answer: Field,
  source: string,
  report: ReadingReport | undefined,
): { readonly lines: string; readonly letter: string } | undefined {
  const refusal = (what: string, remedy: string) => new HelioError('HELIO-1003', `${source} ${what}.`, remedy);
  const given = String(answer.value).trim();
  const list = fields.take(CHOICES);
  const columns = list === undefined ? choiceColumns(fields.unread().map(({ name }) => name)) : [];
  // Columns a and b beside a numeric answer are more likely operands than choices.
  if (
    list === undefined &&
    columns.every((name) => name.length === 1) &&
    (columns.length === 0 || !/^[a-j]$/i.test(given))
  )
    return undefined;
  const found =
    list === undefined
      ? { values: columns.map((name) => fields.peek([name])!.value), labels: columns }
      : choicesIn(list.value, source);
  if (
    found === undefined ||
    found.values.length > MAX_CHOICES ||
    found.values.some((each) => typeof each === 'object')
  ) {
    if (list === undefined) return undefined;
    throw refusal(
      `has ${shownName(list.name)} that are not a list of at most ${MAX_CHOICES} texts`,
      'Write them into the prompt, and remove the field.',
    );
  }
  const choices = { texts: found.values.map(String), labels: found.labels };
  // One record cannot show that a file counts from 1. A JSON number is an index, as in lm-eval.
  const readings = Object.entries(CONVENTIONS)
    .filter(([name]) => (typeof answer.value === 'number' ? name === 'an index from 0' : name !== 'an index from 1'))
    .map(([name, indexOf]) => ({ name, index: indexOf(given, choices) }))
    .filter(({ index }) => choices.texts[index] !== undefined);
  const [first] = readings;
  if (first === undefined && list === undefined && !/^\d+$/.test(given)) return undefined;
  const other = choices.labels.includes(given) ? undefined : readings.find(({ index }) => index !== first!.index);
  if (first === undefined || other !== undefined)
    throw refusal(
      `has the answer ${shownName(given)}, which ${other === undefined ? `names none of its ${choices.texts.length} choices` : `may be ${first!.name} or ${other.name}`}`,
      'Give a letter, or an index from 0 as a JSON number. Or write the choices into the prompt, and remove their field.',
    );
  for (const name of columns) fields.take([name]);
  report?.add(
    `The choices are listed below the prompt, and ${shownName(answer.name)} (${first.name}) becomes the correct letter`,
    source,
  );
  return { lines: choices.texts.map((text, i) => `\n${letterOf(i)}. ${text}`).join(''), letter: letterOf(first.index) };
}
