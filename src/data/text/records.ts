/**
 * Turns one record (a JSON object or a Parquet row) into a document. No I/O. The layouts are those of TRL, OpenAI,
 * Alpaca, ShareGPT and LLaMA-Factory.
 * This file recognizes the layout; `prompt-records.ts` and `preference-pairs.ts` read the two with most variants.
 */

import { HelioError } from '../../util/errors.ts';
import { plainNumber } from '../../util/formats/exact-json.ts';
import { COMMENT, needsExactParse, parseExactRecord, parseJsonRecord } from '../../util/formats/json-records.ts';
import { ASSISTANT, hasStructuredData } from '../chat/conversation.ts';
import { asList } from '../chat/read-messages.ts';
import type { DataKeys } from '../data-keys.ts';
import { type NamedFields, type NamedPair, namesIn } from '../named-fields.ts';
import { ReadingReport, shownName } from '../reading-report.ts';
import { foldField, isObject, type JsonObject, RecordFields } from '../record-fields.ts';
import type { Document } from './document.ts';
import { columnsRemedy, correctFields } from './field-advice.ts';
import {
  CHOICE_KEYS,
  CHOICES,
  CHOSEN,
  columnOf,
  isBeforeV4,
  isBeforeV5,
  isClassification,
  MESSAGES,
  NAMES,
  namesOf,
  REJECTED,
  TEXT,
} from './field-names.ts';
import { hasChoices } from './multiple-choice.ts';
import { isPreferencePair, readPreferences, refusePreferences, withoutInputWrapper } from './preference-pairs.ts';
import { readPromptAndCompletion } from './prompt-records.ts';
import { hasWeight, refuseUnsupported } from './record-checks.ts';
import {
  chatOf,
  leftOut,
  type Reading,
  type RecordOptions,
  refusal,
  textIn,
  turnsIn,
  withoutAddedTokens,
} from './record-reading.ts';

export type { Document } from './document.ts';
export { columnsToRead, fieldsOf, layoutOfColumns } from './record-columns.ts';
export type { RecordOptions } from './record-reading.ts';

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
  field: NamedFields | undefined,
  options: RecordOptions = {},
): Document | undefined {
  const json = line.trim().replace(/,$/, '');
  if (COMMENT.test(json)) {
    options.report?.add(COMMENTS_SKIPPED, source, 'line');
    return undefined;
  }
  const where = { name: source, code: 'HELIO-1003' } as const;
  const document = documentOfJson(json, parseJsonRecord(json, where), source, field, options);
  const hasData = [document, document?.rejected].some(
    (each) => each?.conversation && hasStructuredData(each.conversation),
  );
  if (!hasData || isBeforeV5(options.version) || !needsExactParse(json, where)) return document;
  // Only conversations can hold marked values. The findings have been counted.
  return documentOfJson(json, parseExactRecord(json, where), source, field, {
    ...options,
    report: new ReadingReport(),
  });
}

function documentOfJson(
  json: string,
  value: unknown,
  source: string,
  field: NamedFields | undefined,
  options: RecordOptions,
): Document | undefined {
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
  const numbers = Object.keys(value).filter(
    (name) => typeof plainNumber(value[name]) === 'number' && isTextField(name, field),
  );
  // Beside a list of choices, a number is an index.
  const isIndex = (): boolean =>
    typeof field !== 'string' &&
    !isBeforeV4(options.version) &&
    new RecordFields(value, source).peek(CHOICES) !== undefined;
  if (numbers.length === 0 || isIndex()) return documentOfRecord(value, source, field, options);
  // A number is trained on as it is written: 1.50 keeps its zero, and a long integer its digits.
  const where = { name: source, code: 'HELIO-1003' } as const;
  const spelled = parseJsonRecord(json, where, (_, each, context?: { source?: string }) => context?.source ?? each);
  const texts = numbers.map((name) => [name, (spelled as JsonObject)[name]]);
  return documentOfRecord({ ...value, ...Object.fromEntries(texts) }, source, field, options);
}

const TEXT_FIELDS = new Set([...TEXT, ...Object.values(NAMES).flat()].map(foldField));
const isTextField = (name: string, field: NamedFields | undefined): boolean =>
  (typeof field !== 'string' && TEXT_FIELDS.has(foldField(name))) ||
  namesIn(field).some((named) => foldField(named) === foldField(name));

/**
 * The document of one record: the fields that the run names, or text, or messages, or a prompt and its completion,
 * or a preference pair.
 *
 * @example documentOfRecord({ instruction: 'Add.', input: '1 2', output: '3' }, 'a.parquet:1', undefined)
 * @returns undefined for a record with nothing to learn, which `options.report` counts
 * @throws HelioError HELIO-1003 when it has no known layout, or a field that training cannot honor
 */
export function documentOfRecord(
  record: JsonObject,
  source: string,
  field: NamedFields | undefined,
  options: RecordOptions = {},
): Document | undefined {
  const fields = new RecordFields(isBeforeV4(options.version) ? record : withoutInputWrapper(record), source);
  const reading = { ...options, ...namesOf(options.version), fields, source };
  const { report } = reading;
  const document =
    field === undefined
      ? readAnyLayout(reading, record)
      : typeof field === 'string'
        ? readNamedField(reading, record, field)
        : readNamedPair(reading, record, field);
  if (document === undefined) return undefined;
  const isPlain = document.prompt === undefined && document.conversation === undefined;
  if (!isPlain) refuseUnsupported(reading);
  if (document.prompt === '') report?.add('Trained on with an empty prompt', source);
  // If `data.field` names a plain text's field, all other fields are metadata, so a weight field is ignored.
  if (!(isPlain && field !== undefined) && !hasWeight(reading)) return leftOut(reading, 'the weight is 0');
  if (report !== undefined) for (const { name } of fields.unread()) report.addUnreadField(name);
  return document.conversation === undefined ? withoutAddedTokens(document, reading) : document;
}

function readNamedField(reading: Reading, record: JsonObject, name: string): Document | undefined {
  const { fields, source } = reading;
  if (!fields.has([name]))
    throw noText(reading, record, `"${name}" that is a string`, ({ field }) => `Correct ${field}.`);
  const field = fields.take([name]);
  if (field === undefined)
    return record[name] === '' ? { source, text: '' } : leftOut(reading, `${shownName(name)} is empty`);
  if (!Array.isArray(field.value)) return { source, text: textIn(field, reading) };
  // In a preference pair, "chosen" may hold only the assistant's answer, without the prompt.
  const isAnswer = field.value.every((message) => isObject(message) && message.role === ASSISTANT);
  const prompt = isAnswer ? fields.take(reading.prompts) : undefined;
  return chatOf(reading, prompt === undefined ? [] : turnsIn(prompt, 'user', reading), field.value);
}

function readNamedPair(reading: Reading, record: JsonObject, named: NamedPair): Document | undefined {
  const { fields, version } = reading;
  const missing = namesIn(named).find((name) => !fields.has([name, columnOf(name)]));
  if (missing !== undefined) throw noText(reading, record, shownName(missing), correctFields(named, missing));
  const [instruction, completion] = namesIn(named).map((name) => fields.remove(name));
  if (completion === undefined)
    return leftOut(reading, instruction === undefined ? 'there is no text' : 'the completion is empty');
  const isQuiz = !isBeforeV4(version) && hasChoices(fields);
  return readPromptAndCompletion({ ...reading, prompts: [] }, completion, isQuiz, instruction);
}

function readAnyLayout(reading: Reading, record: JsonObject): Document | undefined {
  const { fields, source, report, prompts, version } = reading;
  if (isBeforeV4(version)) refusePreferences(reading);
  else if (isPreferencePair(fields)) return readPreferences(reading);
  const text = fields.take(TEXT);
  const isQuiz = text === undefined && !isBeforeV4(version) && hasChoices(fields);
  const completions = isQuiz ? ['answer', ...reading.completions, ...CHOICE_KEYS] : reading.completions;
  if (text !== undefined) {
    if (isClassification(fields)) report?.add('Only "text" is read, and not the label beside it', source);
    const other = fields.peek([...MESSAGES, ...completions]);
    if (other !== undefined)
      report?.add(`All of "text" is trained on, and ${shownName(other.name)} beside it is not read`, source);
    return Array.isArray(text.value) && isObject(text.value[0])
      ? chatOf(reading, [], text.value)
      : { source, text: textIn(text, reading) };
  }
  const messages = fields.take(MESSAGES);
  if (messages !== undefined) {
    const list = asList(messages.value, source, !isBeforeV5(version));
    if (list === undefined)
      throw refusal(reading, `has a ${shownName(messages.name)} that is not a list`, 'Give a list of messages.');
    return chatOf(reading, [], list, fields.peek(completions));
  }
  const hasPair = fields.has(prompts) && fields.has(completions);
  if (hasPair && fields.peek(completions) !== undefined)
    return readPromptAndCompletion(reading, fields.take(completions)!, isQuiz);
  if (hasPair && fields.peek(prompts) !== undefined) return leftOut(reading, 'the completion is empty');
  if (record.text === '') return { source, text: '' };
  if (hasPair || fields.has([...TEXT, ...MESSAGES])) return leftOut(reading, 'there is no text');
  if (fields.has(CHOSEN) && fields.has(REJECTED) && fields.peek(CHOSEN) === undefined)
    return leftOut(reading, 'there is no text');
  throw noText(
    reading,
    record,
    '"text" that is a string, nor a "prompt" with its "completion", nor an "instruction" with its "output", nor "messages"',
    columnsRemedy(Object.keys(record)),
  );
}

const SHOWN_FIELDS = 12;

function noText(reading: Reading, record: JsonObject, wanted: string, remedy: (keys: DataKeys) => string): HelioError {
  const names = Object.keys(record).slice(0, SHOWN_FIELDS).map(shownName).join(', ');
  const nested = Object.entries(record).find(([, value]) => Array.isArray(value) && isObject(value[0]))?.[0];
  const unwrap =
    nested !== undefined && /^\w{1,64}$/.test(nested)
      ? ` If "${nested}" holds the records: jq '.${nested}' OLD > NEW.json.`
      : '';
  return refusal(reading, `has no ${wanted}; it has ${names || 'nothing'}`, (keys) => remedy(keys) + unwrap);
}
