import { isDeepStrictEqual } from 'node:util';
import { COMMENT, parseJsonRecord } from '../../formats/json-records.ts';
import { HelioError } from '../../util/errors.ts';
import { ASSISTANT, type Conversation, isTrained, textOf } from '../chat/conversation.ts';
import { readConversation } from '../chat/read-conversation.ts';
import { asList, REASONING_FIELDS } from '../chat/read-messages.ts';
import { ReadingReport, shownName } from '../reading-report.ts';
import { type Field, foldField, isObject, type JsonObject, RecordFields } from '../record-fields.ts';
import {
  CHOICE_KEYS,
  CHOICES,
  CHOSEN,
  CLASSIFICATION_REMEDY,
  INSTRUCTIONS,
  isBeforeV4,
  isClassification,
  MASKS,
  MEDIA,
  MESSAGES,
  NAMES,
  namesOf,
  REJECTED,
  SYSTEM_PROMPTS,
  TEXT,
  VERDICTS,
  WEIGHTS,
} from './field-names.ts';
import { hasChoices, takeChoices } from './multiple-choice.ts';
import { isAnswerAt, isPreferencePair, sharedMessages, sharedText, withoutInputWrapper } from './preference-pairs.ts';

export { columnsToRead, fieldsOf, layoutOfColumns } from './record-columns.ts';

/**
 * Turns one record (a JSON object or a Parquet row) into a document. No I/O. The layouts are those of TRL, OpenAI,
 * Alpaca, ShareGPT and LLaMA-Factory. python/src/heliotrope/builtin/data/records.py does the same for text and prompts.
 */

/** A document, or a piece of a long one. */
export interface Document {
  readonly source: string;
  readonly text: string;
  /** The prompt that precedes the text. Its tokens are masked in the loss. */
  readonly prompt?: string;
  /** A chat; the loss counts the assistant's turns. `text` is then its content without the template. */
  readonly conversation?: Conversation;
  /** Whether the next piece of text continues the same document. */
  readonly continues?: boolean;
  /** In a preference pair, the same prompt with the rejected answer. The document itself has the chosen one. */
  readonly rejected?: Document;
}

export interface RecordOptions {
  /** The text reader's version. A run keeps the one that it began with. Default: the newest. */
  readonly version?: number;
  /** Whether the tokenizer has a chat template. Instructions and questions then become conversations. */
  readonly hasChatTemplate?: boolean;
  /** Special tokens that the tokenizer puts around each document. A text that spells them out gets them only once. */
  readonly addedTokens?: { readonly begin?: string | undefined; readonly end?: string | undefined };
  /** Counts what is dropped or guessed. Without it, a conversation with no trainable tokens is an error. */
  readonly report?: ReadingReport;
}

export const COMMENTS_SKIPPED = 'Comments and code fences are skipped';

/**
 * The document of one line of JSON Lines. A line may also be a bare string, or a bare list of messages.
 *
 * @param source file and line, for messages
 * @throws HelioError HELIO-1003 when it is not JSON, or as {@link documentOfRecord}
 */
export function documentOf(
  line: string,
  source: string,
  field: string | undefined,
  options: RecordOptions = {},
): Document | undefined {
  const json = line.trim().replace(/,$/, '');
  if (COMMENT.test(json)) {
    options.report?.add(COMMENTS_SKIPPED, source, 'line');
    return undefined;
  }
  const where = { name: source, code: 'HELIO-1003' } as const;
  const value = parseJsonRecord(json, where);
  if (typeof value === 'string') return documentOfRecord({ text: value }, source, undefined, options);
  if (Array.isArray(value)) return documentOfRecord({ messages: value }, source, undefined, options);
  if (!isObject(value))
    throw new HelioError(
      'HELIO-1003',
      `${source} is not JSON.`,
      /^\{\s*['“]/.test(json)
        ? 'JSON needs straight double quotes. In Python, write each record with json.dumps.'
        : 'Each record has to be one JSON object.',
    );
  const numbers = Object.keys(value).filter((name) => typeof value[name] === 'number' && isTextField(name, field));
  // Beside a list of choices, a number is an index.
  const isIndex = (): boolean =>
    field === undefined && !isBeforeV4(options.version) && new RecordFields(value, source).peek(CHOICES) !== undefined;
  if (numbers.length === 0 || isIndex()) return documentOfRecord(value, source, field, options);
  // A number is trained on as it is written: 1.50 keeps its zero, and a long integer its digits.
  const spelled = parseJsonRecord(json, where, (_, each, context?: { source?: string }) => context?.source ?? each);
  const texts = numbers.map((name) => [name, (spelled as JsonObject)[name]]);
  return documentOfRecord({ ...value, ...Object.fromEntries(texts) }, source, field, options);
}

const TEXT_FIELDS = new Set([...TEXT, ...Object.values(NAMES).flat()].map(foldField));
const isTextField = (name: string, field: string | undefined): boolean =>
  field === undefined ? TEXT_FIELDS.has(foldField(name)) : foldField(name) === foldField(field);

/**
 * The document of one record: the field that the run names, or text, or messages, or a prompt and its completion,
 * or a preference pair.
 *
 * @example documentOfRecord({ instruction: 'Add.', input: '1 2', output: '3' }, 'a.parquet:1', undefined)
 * @returns undefined for a record with nothing to learn, which `options.report` counts
 * @throws HelioError HELIO-1003 when it has no known layout, or a field that training cannot honor
 */
export function documentOfRecord(
  record: JsonObject,
  source: string,
  field: string | undefined,
  options: RecordOptions = {},
): Document | undefined {
  const fields = new RecordFields(isBeforeV4(options.version) ? record : withoutInputWrapper(record), source);
  const reading = { ...options, ...namesOf(options.version), fields, source };
  const { report } = reading;
  const document = field === undefined ? readAnyLayout(reading, record) : readNamedField(reading, record, field);
  if (document === undefined) return undefined;
  const isPlain = document.prompt === undefined && document.conversation === undefined;
  if (!isPlain) refuseUnsupported(reading);
  if (document.prompt === '') report?.add('Trained on with an empty prompt', source);
  // If `data.field` names a plain text's field, all other fields are metadata, so a weight field is ignored.
  if (!(isPlain && field !== undefined) && !hasWeight(reading)) return leftOut(reading, 'the weight is 0');
  if (report !== undefined) for (const { name } of fields.unread()) report.addUnreadField(name);
  return document.conversation === undefined ? withoutAddedTokens(document, reading) : document;
}

interface Reading extends RecordOptions, Readonly<typeof NAMES> {
  readonly fields: RecordFields;
  readonly source: string;
}

function leftOut({ report, source }: Reading, reason: string): undefined {
  report?.add(`Left out because ${reason}`, source);
  return undefined;
}

const refusal = ({ source }: Reading, what: string, remedy: string): HelioError =>
  new HelioError('HELIO-1003', `${source} ${what}.`, remedy);

function readNamedField(reading: Reading, record: JsonObject, name: string): Document | undefined {
  const { fields, source } = reading;
  if (!fields.has([name])) throw noText(reading, record, `"${name}" that is a string`, 'Correct data.field.');
  const field = fields.take([name]);
  if (field === undefined)
    return record[name] === '' ? { source, text: '' } : leftOut(reading, `${shownName(name)} is empty`);
  if (!Array.isArray(field.value)) return { source, text: textIn(field, reading) };
  // In a preference pair, "chosen" may hold only the assistant's answer, without the prompt.
  const isAnswer = field.value.every((message) => isObject(message) && message.role === ASSISTANT);
  const prompt = isAnswer ? fields.take(reading.prompts) : undefined;
  return chatOf(reading, prompt === undefined ? [] : turnsIn(prompt, 'user', reading), field.value);
}

function readAnyLayout(reading: Reading, record: JsonObject): Document | undefined {
  const { fields, source, report, prompts, version } = reading;
  if (isBeforeV4(version)) refusePreferences(reading);
  else if (isPreferencePair(fields)) return readPreferences(reading);
  const text = fields.take(TEXT);
  const isQuiz = text === undefined && !isBeforeV4(version) && hasChoices(fields);
  const completions = isQuiz ? ['answer', ...reading.completions, ...CHOICE_KEYS] : reading.completions;
  if (text !== undefined) {
    if (isClassification(fields))
      report?.add('Labels are not learned (a text classifier needs your own loop, see docs/guides/pytorch.md)', source);
    const other = fields.peek([...MESSAGES, ...completions]);
    if (other !== undefined)
      report?.add(`All of "text" is trained on, and ${shownName(other.name)} beside it is not read`, source);
    return Array.isArray(text.value) && isObject(text.value[0])
      ? chatOf(reading, [], text.value)
      : { source, text: textIn(text, reading) };
  }
  const messages = fields.take(MESSAGES);
  if (messages !== undefined) {
    const list = asList(messages.value, source);
    if (list === undefined)
      throw refusal(reading, `has a ${shownName(messages.name)} that is not a list`, 'Give a list of messages.');
    return chatOf(reading, [], list, fields.peek(completions));
  }
  const hasPair = fields.has(prompts) && fields.has(completions);
  if (hasPair && fields.peek(completions) !== undefined) return readPair(reading, fields.take(completions)!, isQuiz);
  if (hasPair && fields.peek(prompts) !== undefined) return leftOut(reading, 'the completion is empty');
  if (record.text === '') return { source, text: '' };
  if (hasPair || fields.has([...TEXT, ...MESSAGES])) return leftOut(reading, 'there is no text');
  if (fields.has(CHOSEN) && fields.has(REJECTED) && fields.peek(CHOSEN) === undefined)
    return leftOut(reading, 'there is no text');
  throw noText(
    reading,
    record,
    '"text" that is a string, nor a "prompt" with its "completion", nor an "instruction" with its "output", nor "messages"',
    `Give each record one of these, or set data.field to the text field.${isClassification(fields) ? ` ${CLASSIFICATION_REMEDY}` : ''}`,
  );
}

/** A prompt and its completion: strings, lists of messages, or an Alpaca instruction with its input. */
function readPair(reading: Reading, given: Field, isQuiz = false): Document | undefined {
  const { fields, source, report, hasChatTemplate } = reading;
  const completion = isBeforeV4(reading.version) ? given : firstAnswerIn(given, reading);
  const prompt = fields.take(reading.prompts);
  if (Array.isArray(prompt?.value) || Array.isArray(completion.value)) {
    const before = prompt === undefined ? [] : turnsIn(prompt, 'user', reading);
    return chatOf(reading, before, turnsIn(completion, ASSISTANT, reading));
  }
  const parts = promptParts(fields, prompt, reading.contexts);
  const choices = isQuiz ? takeChoices(fields, completion, source, report) : undefined;
  const joined = (): string => parts.map((part) => textIn(part, reading)).join('\n\n') + (choices?.lines ?? '');
  const text = choices?.letter ?? textIn(completion, reading);
  const isInstruction = prompt !== undefined && INSTRUCTIONS.includes(foldField(prompt.name));
  const needsChat = fields.peek(['history', 'tools', 'functions', 'chat_template_kwargs', ...REASONING_FIELDS]);
  const system = fields.peek(SYSTEM_PROMPTS);
  const isChat = needsChat !== undefined || (hasChatTemplate === true && (isInstruction || system !== undefined));
  if (!isChat && system !== undefined) parts.unshift(fields.take([system.name])!);
  const names = parts.map(({ name }) => shownName(name)).join(' + ');
  if (isChat || (names !== '' && names !== '"prompt"') || completion.name !== 'completion')
    report?.add(
      `${names || 'Nothing'} is read as ${isChat ? "the user's message" : 'the prompt'}, and ${shownName(completion.name)} as ${isChat ? "the assistant's" : 'its completion'}`,
      source,
    );
  if (!isChat) return { source, prompt: joined() + (choices === undefined ? '' : '\n'), text };
  return chatOf(reading, [{ role: 'user', content: joined() }], [{ role: ASSISTANT, content: text }]);
}

/** The fields of which a prompt consists: the instruction, followed by its input or context. */
export function promptParts(fields: RecordFields, prompt: Field | undefined, contexts: readonly string[]): Field[] {
  const more = contexts.flatMap((name) => fields.take([name]) ?? []).filter(({ name }) => name !== prompt?.name);
  return prompt === undefined ? more : [prompt, ...more];
}

/** A list of accepted answers, also as SQuAD nests it; undefined for any other value. */
export function acceptedAnswersIn(value: unknown): readonly unknown[] | undefined {
  const list = isObject(value) ? value.text : value;
  return Array.isArray(list) && list.length > 0 && list.every((each) => typeof each !== 'object') ? list : undefined;
}

function firstAnswerIn(field: Field, { report, source }: Reading): Field {
  const answers = /answer|target|truth/i.test(field.name) ? acceptedAnswersIn(field.value) : undefined;
  if (answers === undefined) return field;
  if (answers.length > 1) report?.add(`Only the first entry of ${shownName(field.name)} is trained on`, source);
  return { ...field, value: answers[0] };
}

/** A preference pair: texts or messages, with the prompt in a field of its own or repeated in both sides. */
function readPreferences(reading: Reading): Document | undefined {
  const { fields } = reading;
  if (!fields.has(CHOSEN) || !fields.has(REJECTED))
    throw refusal(
      reading,
      `is a preference pair without ${fields.has(CHOSEN) ? '"rejected"' : '"chosen"'}`,
      'Give both answers. To fine-tune on one, rename it to "completion", or set data.field if it holds messages.',
    );
  const [better, worse] = [fields.take(CHOSEN), fields.take(REJECTED)];
  if (better === undefined || worse === undefined) return leftOut(reading, 'one answer of the pair is empty');
  const chosen = readSide(reading, better, worse);
  // The second side has the same findings, which are counted once.
  const quiet = { ...reading, report: new ReadingReport() };
  const rejected = readSide(quiet, worse, better);
  if (chosen === undefined) return undefined;
  if (rejected === undefined) return leftOut(reading, 'one answer of the pair is empty');
  if (isDeepStrictEqual(chosen, rejected)) return leftOut(reading, 'both answers of the pair are the same');
  return { ...chosen, rejected: rejected.conversation === undefined ? withoutAddedTokens(rejected, quiet) : rejected };
}

function readSide(reading: Reading, side: Field, other: Field): Document | undefined {
  const { fields, source, prompts } = reading;
  const prompt = fields.peek([...prompts, ...MESSAGES]);
  const isHistory = prompt !== undefined && fields.peek(prompts) === undefined;
  if (!isHistory && [side, other, prompt].every((field) => typeof field?.value !== 'object')) {
    if (prompt !== undefined) return withTrainedTail(readPair(reading, side), 1);
    const shared = sharedText(textIn(side, reading), textIn(other, reading));
    return { source, prompt: shared, text: textIn(side, reading).slice(shared.length) };
  }
  const listIn = (field: Field) => (isObject(field.value) ? [field.value] : turnsIn(field, ASSISTANT, reading));
  const turns = listIn(side);
  // UltraFeedback has a "prompt", and repeats it in both sides.
  const isImplicit = prompt === undefined || !isAnswerAt(turns, 0, source);
  const shared = isImplicit ? sharedMessages(turns, listIn(other), source) : 0;
  if (isImplicit && (shared === 0 || !isAnswerAt(turns, shared, source)))
    throw refusal(
      reading,
      'is a preference pair whose sides do not share a prompt',
      'Give both sides the same messages before the answer, or put those in "prompt".',
    );
  const explicit = (field: Field): readonly unknown[] => {
    const list = isHistory ? asList(field.value, source) : field.value;
    if (Array.isArray(list)) return list;
    const parts = promptParts(fields, field, reading.contexts).map((part) => textIn(part, reading));
    return [{ role: 'user', content: parts.join('\n\n') }];
  };
  const before = isImplicit ? turns.slice(0, shared) : explicit(fields.take([prompt.name])!);
  return withTrainedTail(chatOf(reading, before, turns.slice(shared)), turns.length - shared);
}

/** Only the last `count` messages stay in the loss, because a pair's `history` is part of its prompt. */
function withTrainedTail(document: Document | undefined, count: number): Document | undefined {
  if (document?.conversation === undefined) return document;
  const messages = document.conversation.messages.map((message, i, { length }) =>
    i < length - count && isTrained(message) ? { ...message, weight: 0 } : message,
  );
  return { ...document, conversation: { ...document.conversation, messages } };
}

const turnsIn = (field: Field, role: string, reading: Reading): readonly unknown[] =>
  Array.isArray(field.value) ? field.value : [{ role, content: textIn(field, reading) }];

/** @param answer a field beside the messages, which is the last turn if they end without one */
function chatOf(
  reading: Reading,
  prompt: readonly unknown[],
  turns: readonly unknown[],
  answer?: Field,
): Document | undefined {
  const { fields, source, report } = reading;
  const read = readConversation(prompt, turns, fields, source, report);
  const conversation = isBeforeV4(reading.version) ? { ...read, isBeforeV4: true } : read;
  if (answer !== undefined && conversation.messages.at(-1)?.role !== ASSISTANT)
    return chatOf(reading, [...prompt, ...turns], turnsIn(fields.take([answer.name])!, ASSISTANT, reading));
  if (conversation.messages.some(isTrained)) return { source, text: textOf(conversation), conversation };
  if (report !== undefined) return leftOut(reading, 'no assistant message is trained on');
  throw refusal(reading, 'is not a valid conversation: it has no assistant message', 'Remove the record.');
}

function textIn({ name, value }: Field, reading: Reading): string {
  if (typeof value === 'string') return value;
  if (typeof value === 'number' || typeof value === 'bigint' || typeof value === 'boolean') return String(value);
  throw refusal(
    reading,
    `has a ${shownName(name)} that is ${Array.isArray(value) ? 'a list' : 'an object'}, not a string`,
    'Make it a string, or set data.field to the text field.',
  );
}

const SHOWN_FIELDS = 12;

function noText(reading: Reading, record: JsonObject, wanted: string, remedy: string): HelioError {
  const names = Object.keys(record).slice(0, SHOWN_FIELDS).map(shownName).join(', ');
  const nested = Object.entries(record).find(([, value]) => Array.isArray(value) && isObject(value[0]))?.[0];
  const unwrap =
    nested !== undefined && /^\w{1,64}$/.test(nested)
      ? ` If "${nested}" holds the records: jq '.${nested}' OLD > NEW.json.`
      : '';
  return refusal(reading, `has no ${wanted}; it has ${names || 'nothing'}`, remedy + unwrap);
}

function refusePreferences(reading: Reading): void {
  const field = reading.fields.peek([...REJECTED, 'chosen']);
  if (field === undefined || typeof field.value === 'boolean' || typeof field.value === 'number') return;
  throw refusal(
    reading,
    `is a preference pair (it has ${shownName(field.name)}), and this run does not train on preferences`,
    'To fine-tune on the preferred answers only: if "chosen" holds messages, set data.field: chosen. If it holds a string, rename it to "completion" and remove "rejected".',
  );
}

/** Throws if a record has a field that would change what is learned but that training does not support. */
function refuseUnsupported(reading: Reading): void {
  const refuse = (field: Field | undefined, why: string, remedy: string): void => {
    if (field !== undefined) throw refusal(reading, `has ${shownName(field.name)}, ${why}`, remedy);
  };
  const { fields } = reading;
  refuse(fields.peek(MEDIA), 'and a language model reads only text', 'Remove these records, or the field.');
  const unread = (names: readonly string[]): Field | undefined => {
    const field = fields.peek(names);
    return field !== undefined && fields.unread().includes(field) ? field : undefined;
  };
  refuse(
    unread(['choices', 'options']),
    'which the prompt would lack',
    'Write them into the prompt, and remove the field.',
  );
  const verdict = unread(VERDICTS);
  if (verdict?.value === false)
    refuse(verdict, 'which is false and marks an answer to avoid', 'Keep only the records where it is true.');
  // 0 may also be a class number, so it is not refused.
  if (verdict?.value === 0) reading.report?.add('Trained on as a good answer, although its label is 0', reading.source);
}

/** @returns false for a weight of 0 @throws HelioError for token masks, and for weights other than 0 and 1 */
function hasWeight(reading: Reading): boolean {
  const remedy = 'Remove the field. If it is only metadata of a plain text, set data.field to the text field.';
  const mask = reading.fields.peek(MASKS);
  if (mask !== undefined) throw refusal(reading, `has ${shownName(mask.name)}, and masks are not read`, remedy);
  const weight = reading.fields.take(WEIGHTS);
  if (weight === undefined) return true;
  const value = typeof weight.value === 'object' ? Number.NaN : Number(weight.value);
  if (value === 0 || value === 1) return value === 1;
  throw refusal(reading, `has a ${shownName(weight.name)} other than 0 or 1, and records cannot be weighted`, remedy);
}

function withoutAddedTokens(document: Document, { addedTokens = {}, report, source }: Reading): Document {
  const { begin, end } = addedTokens;
  let result = document;
  const first = document.prompt ? 'prompt' : 'text';
  if (begin !== undefined && document[first]!.startsWith(begin)) {
    result = { ...result, [first]: document[first]!.slice(begin.length) };
    report?.add(`The text already begins with ${begin}, which is not added again`, source);
  }
  if (end !== undefined && result.text.trimEnd().endsWith(end)) {
    result = { ...result, text: result.text.trimEnd().slice(0, -end.length) };
    report?.add(`The text already ends with ${end}, which is not added again`, source);
  }
  return result;
}
