import { hash } from 'node:crypto';
import { referenceKind } from '../../data/answers/numeric-answer.ts';
import type { Conversation, Message } from '../../data/chat/conversation.ts';
import { asList, readMessage } from '../../data/chat/read-messages.ts';
import { type ReadingReport, shownName } from '../../data/reading-report.ts';
import { type Field, foldField, RecordFields } from '../../data/record-fields.ts';
import { CHOICES, isBeforeV4, REFERENCES } from '../../data/text/field-names.ts';
import { acceptedAnswersIn } from '../../data/text/prompt-records.ts';
import { PROMPT_FIELDS, type Question, readQuestion } from '../../data/text/questions.ts';
import { readRecords, withNumbers } from '../../data/text/record-files.ts';
import { withNestedValues } from '../../data/text/table-cells.ts';
import type { FileRecord } from '../../data/text/table-records.ts';
import type { RewardSettings, RlSettings } from '../../exchange/protocol/run-file/rl.ts';
import { HelioError } from '../../util/errors.ts';
import { isLabeledTotal, totalRows } from '../../util/formats/totals.ts';
import { answerProblem, needsAnswer } from './rewards.ts';
import { withoutBigInts } from './scorer.ts';

/** Reads prompts with their answers. A record that cannot be used is an error, except for a table's units and totals. */

export interface Prompt {
  /** The file and line. */
  readonly where: string;
  readonly content: string | readonly Message[];
  /** The chat template's variables besides the messages. */
  readonly template?: Omit<Conversation, 'messages'>;
  readonly answer: string | null;
  readonly alternatives?: readonly string[];
  readonly record: Fields;
}

type Fields = Readonly<Record<string, unknown>>;
type Settings = Pick<RlSettings, 'promptField' | 'answerField'> & { readonly reward: RewardSettings };

export interface PromptOptions {
  /** The text reader's version. Default: the newest. */
  readonly version?: number;
  /** Whether text prompts are sent as user messages. */
  readonly chat?: boolean;
  /** Whether a table's totals count as prompts, as they did in runs that began before version 0.4.0. */
  readonly keepsTotals?: boolean;
  readonly report?: ReadingReport;
  readonly onNotice?: (sentence: string) => void;
}

/** The only fields that versions before 4 read. */
const ORIGINAL_PROMPTS = ['prompt', 'question', 'problem', 'messages'];
const ORIGINAL_ANSWERS = ['answer', 'solution', 'target'];
const EXAMPLE =
  'Write one JSON object per line, such as {"prompt": "2 + 3 =", "answer": "5"}, or use CSV, xlsx or Parquet.';

const invalid = (what: string, remedy = EXAMPLE): HelioError => new HelioError('HELIO-1003', what, remedy);

/** @throws HelioError HELIO-1003, with the file and line */
export async function readPrompts(
  files: readonly string[],
  settings: Settings,
  options: PromptOptions = {},
): Promise<readonly Prompt[]> {
  const answers = namesOf(settings.answerField, REFERENCES);
  const keys = answers.map((name) => foldField(name.split('.').at(-1)!));
  // A numeric answer keeps its spelling, because a double cannot hold 2.0 or a long integer. An index stays a number.
  function reviver(this: Fields, key: string, value: unknown, context?: { readonly source?: string }): unknown {
    if (typeof value !== 'number' || !keys.includes(foldField(key))) return value;
    const isOriginal = settings.answerField !== undefined || ORIGINAL_ANSWERS.includes(foldField(key));
    const isIndex = settings.reward.kind === 'exact' && new RecordFields(this, '').has(CHOICES);
    return context?.source === String(value) && (isIndex || !isOriginal) ? value : (context?.source ?? value);
  }
  const columns = [settings.promptField, settings.answerField].filter((name) => name !== undefined);
  const prompts: Prompt[] = [];
  for (const file of files) {
    const {
      records: all,
      delimiter,
      isTable = false,
      notices,
    } = await readRecords(file, { reviver, columns, keepsBigInts: true, keepsPadding: isBeforeV4(options.version) });
    const records =
      isTable && !options.keepsTotals ? dataRows(all, namesOf(settings.promptField, PROMPT_FIELDS), options) : all;
    if (records.length === 0) throw invalid(`${file} has no prompts.`);
    for (const notice of notices) options.onNotice?.(notice);
    const hasCommas = delimiter === ';' && settings.reward.kind === 'numeric';
    for (const record of hasCommas ? withDecimalPoints(records, answers) : records)
      prompts.push(promptOf(record, isTable, settings, options));
  }
  return prompts;
}

const namesOf = (chosen: string | undefined, usual: readonly string[]): readonly string[] =>
  chosen === undefined ? usual : [chosen];

/** A table's rows without its row of units, repetitions of its header, and totals. Each skipped row is reported. */
function dataRows(
  records: readonly FileRecord[],
  promptNames: readonly string[],
  { onNotice }: PromptOptions,
): readonly FileRecord[] {
  const rows = records.map((record) => ({ record, cells: Object.values(record.fields).map(String) }));
  const sums = new Set(totalRows(rows));
  const kindOf = (row: (typeof rows)[number], index: number): string | undefined => {
    const { record, cells } = row;
    if (cells.length > 1 && Object.keys(record.fields).every((name, i) => name === cells[i]!.trim()))
      return 'a repetition of the header';
    const prompt = String(fieldOf(record, promptNames)?.value ?? '').trim();
    // A prompt may ask for a total, so it takes a bare label, and either the last place or numbers that add up.
    const isBare = /^(?:(?:grand |sub-?)?totals?|sum|summe|gesamt(?:summe)?):?$/i.test(prompt);
    if (
      (isBare && index > 0 && index === rows.length - 1) ||
      (sums.has(row) && (prompt === '' || isBare || isLabeledTotal({ cells: [prompt, 0] })))
    )
      return 'a row of totals';
    const isUnit = (cell: string): boolean => /^\s*(?:[[(].{0,20}[)\]]|-*)\s*$/.test(cell);
    const hasPrompts = prompt === '' && rows[1] !== undefined && fieldOf(rows[1].record, promptNames) !== undefined;
    return index === 0 && hasPrompts && cells.every(isUnit) ? 'a row of units' : undefined;
  };
  return rows.flatMap((row, index) => {
    const kind = kindOf(row, index);
    if (kind !== undefined) onNotice?.(`Skipped ${row.record.where}, ${kind}.`);
    return kind === undefined ? [row.record] : [];
  });
}

/**
 * Excel separates with semicolons where the comma is the decimal mark, so 1,500 may mean 1.5. An answer such as 3,5
 * settles that for the whole file, and its answers are then rewritten with a decimal point.
 */
function withDecimalPoints(records: readonly FileRecord[], answerNames: readonly string[]): readonly FileRecord[] {
  const answerOf = (record: FileRecord): string => String(fieldOf(record, answerNames)?.value ?? '').trim();
  const isAmbiguous = (record: FileRecord): boolean => /^[-−]?[1-9]\d{0,2},\d{3}$/.test(answerOf(record));
  const withComma = records.filter((record) => /^[-−]?[\d.]+,\d+$/.test(answerOf(record)));
  if (withComma.length === 0) return records;
  if (withComma.every(isAmbiguous))
    throw invalid(
      `The comma of the answer ${answerOf(withComma[0]!)} at ${withComma[0]!.where} may be a decimal mark or a thousands separator.`,
      'Write answers with a decimal point, and without thousands separators.',
    );
  return records.map((record) => {
    const answer = answerOf(record);
    if (!/^[-−]?(\d+|[1-9]\d{0,2}(\.\d{3})+)(,\d+)?$/.test(answer)) return record;
    const { name } = fieldOf(record, answerNames)!;
    return { ...record, fields: { ...record.fields, [name]: answer.replaceAll('.', '').replace(',', '.') } };
  });
}

const withoutBlanks = (record: Fields): Fields =>
  Object.fromEntries(Object.entries(record).filter(([, value]) => typeof value !== 'string' || value.trim() !== ''));

const fieldOf = ({ fields, where }: FileRecord, names: readonly string[]) =>
  new RecordFields(withoutBlanks(fields), where).peek(names);

function questionIn(
  record: FileRecord,
  isTable: boolean,
  { promptField, answerField, reward }: Settings,
  { version, chat = false, report }: PromptOptions,
): Question {
  const { fields, where } = record;
  if (!isBeforeV4(version)) {
    const options = { promptField, answerField, chat, report, listsChoices: reward.kind === 'exact' };
    return readQuestion(withoutBlanks(isTable ? withNestedValues(fields, where) : withNumbers(fields)), where, options);
  }
  const { name = '', value } = fieldOf(record, namesOf(promptField, ORIGINAL_PROMPTS)) ?? {};
  const list = typeof value === 'string' && foldField(name) !== 'messages' ? undefined : asList(value, where);
  const messages = list?.flatMap((each, i) => readMessage(each, { source: where, label: `message ${i + 1}`, report }));
  const prompt = messages === undefined ? value?.toString() : { messages, isVerbatim: true };
  return { prompt, answer: fieldOf(record, namesOf(answerField, ORIGINAL_ANSWERS)), unread: [] };
}

const SHOWN_NAMES = 5;

function promptOf(read: FileRecord, isTable: boolean, settings: Settings, options: PromptOptions): Prompt {
  const { fields: record, where } = read;
  const { promptField, answerField, reward } = settings;
  const lacks = (what: 'prompt' | 'answer', names: readonly string[]): HelioError =>
    invalid(
      `${where} has no ${what}: ${names.slice(0, SHOWN_NAMES).map(shownName).join(', ')} ${names.length === 1 ? 'is' : 'are'} missing or empty. Its fields are ${Object.keys(record).slice(0, 20).join(', ') || 'none'}.`,
      `Add the ${what}, remove the record, or name the field in rl.${what}Field.`,
    );
  const { prompt, answer: given, unread } = questionIn(read, isTable, settings, options);
  if (!prompt) throw lacks('prompt', namesOf(promptField, PROMPT_FIELDS));
  if (given === undefined && needsAnswer(reward)) throw lacks('answer', namesOf(answerField, REFERENCES));
  for (const name of unread) options.report?.addUnreadField(name);
  const [answer = null, ...alternatives] = given === undefined ? [] : answersIn(given, where, reward);
  if (reward.kind === 'numeric' && referenceKind(answer!) === 'formula')
    options.report?.add('Answers without a numeric value are compared as text', where);
  const common = { where, answer, record, ...(alternatives.length === 0 ? {} : { alternatives }) };
  if (typeof prompt === 'string') return { ...common, content: prompt };
  const { messages, ...template } = prompt;
  return { ...common, content: messages, template };
}

function answersIn({ name, value }: Field, where: string, reward: RewardSettings): readonly string[] {
  const needsText = needsAnswer(reward) && reward.kind !== 'json';
  const listed = needsText ? acceptedAnswersIn(value) : undefined;
  // Under another name, a list may be one answer with several parts.
  const values = listed !== undefined && (listed.length === 1 || /answers$/i.test(name)) ? listed : [value];
  return values.map((each) => {
    const answer = typeof each === 'object' ? JSON.stringify(each, withoutBigInts) : String(each);
    const problem = needsText && typeof each === 'object' ? 'it is a list or an object' : answerProblem(reward, answer);
    if (problem === undefined) return answer;
    throw invalid(
      `The answer ${JSON.stringify(answer.slice(0, 60))} at ${where} does not fit the ${reward.kind} reward: ${problem}.`,
      'Correct the answer, or choose another rl.reward. List alternatives in a field named "answers".',
    );
  });
}

export const textOf = ({ content }: Prompt): string =>
  typeof content === 'string' ? content : String(content.at(-1)?.content ?? '');

/** A prompt with its answers, as text that is the same in every file format. */
export const contentOf = ({ content, template, answer, alternatives }: Prompt): string =>
  JSON.stringify([content, template, answer, alternatives], withoutBigInts);

/** Prompts that differ only in surrounding spaces, line ends or Unicode normalization are duplicates. */
const keyOf = ({ content }: Prompt): string => hash('sha1', JSON.stringify(content, foldedText), 'base64');
const foldedText = (_: string, value: unknown): unknown =>
  typeof value === 'string' ? value.trim().replaceAll('\r\n', '\n').normalize() : value;

/**
 * Holds out a share of the distinct prompts, chosen by hash, so that the file's order does not matter.
 * @param max the maximum number of held-out prompts
 */
export function chooseHeldOut(prompts: readonly Prompt[], share: number, max: number): readonly Prompt[] {
  const distinct = [...new Map(prompts.map((prompt) => [keyOf(prompt), prompt]))].sort(([a], [b]) => (a < b ? -1 : 1));
  return distinct.slice(0, Math.min(max, Math.ceil(share * distinct.length))).map(([, prompt]) => prompt);
}

/** The prompts that are not held out, not even as a duplicate. */
export function withoutHeldOut(prompts: readonly Prompt[], heldOut: readonly Prompt[]): readonly Prompt[] {
  const keys = new Set(heldOut.map(keyOf));
  return prompts.filter((prompt) => !keys.has(keyOf(prompt)));
}
