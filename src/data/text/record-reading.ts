/** Shared by the readers of all record layouts: the state of one reading, and how a field becomes text or a chat. */
import type { HelioError } from '../../util/errors.ts';
import { ASSISTANT, isTrained, textOf } from '../chat/conversation.ts';
import { readConversation } from '../chat/read-conversation.ts';
import { DataError, type KeyedText } from '../data-keys.ts';
import { type ReadingReport, shownName } from '../reading-report.ts';
import type { Field, RecordFields } from '../record-fields.ts';
import type { Document } from './document.ts';
import { isBeforeV4, isBeforeV5, type NAMES } from './field-names.ts';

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

/** The context for reading one record: its fields, its location, and the field names that this reader version knows. */
export interface Reading extends RecordOptions, Readonly<typeof NAMES> {
  readonly fields: RecordFields;
  readonly source: string;
}

export function leftOut({ report, source }: Reading, reason: string): undefined {
  report?.add(`Left out because ${reason}`, source);
  return undefined;
}

export const refusal = ({ source }: Reading, what: string, remedy: KeyedText): HelioError =>
  new DataError('HELIO-1003', `${source} ${what}.`, remedy);

export const turnsIn = (field: Field, role: string, reading: Reading): readonly unknown[] =>
  Array.isArray(field.value) ? field.value : [{ role, content: textIn(field, reading) }];

/** @param answer a field beside the messages, which is the last turn if they end without one */
export function chatOf(
  reading: Reading,
  prompt: readonly unknown[],
  turns: readonly unknown[],
  answer?: Field,
): Document | undefined {
  const { fields, source, report, version } = reading;
  const read = readConversation(prompt, turns, fields, source, report, !isBeforeV5(version));
  const earlier = isBeforeV4(version) ? { isBeforeV4: true } : { isBeforeV5: true };
  const conversation = isBeforeV5(version) ? { ...read, ...earlier } : read;
  if (answer !== undefined && conversation.messages.at(-1)?.role !== ASSISTANT)
    return chatOf(reading, [...prompt, ...turns], turnsIn(fields.take([answer.name])!, ASSISTANT, reading));
  if (conversation.messages.some(isTrained)) return { source, text: textOf(conversation), conversation };
  if (report !== undefined) return leftOut(reading, 'no assistant message is trained on');
  throw refusal(reading, 'is not a valid conversation: it has no assistant message', 'Remove the record.');
}

export function textIn({ name, value }: Field, reading: Reading): string {
  if (typeof value === 'string') return value;
  if (typeof value === 'number' || typeof value === 'bigint' || typeof value === 'boolean') return String(value);
  throw refusal(
    reading,
    `has a ${shownName(name)} that is ${Array.isArray(value) ? 'a list' : 'an object'}, not a string`,
    ({ field }) => `Make it a string, or set ${field} to the text field.`,
  );
}

export function withoutAddedTokens(document: Document, { addedTokens = {}, report, source }: Reading): Document {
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
