/** Reads preference pairs. A prompt that both sides repeat is what TRL calls an implicit prompt. */
import { isDeepStrictEqual } from 'node:util';
import { ASSISTANT, isTrained } from '../chat/conversation.ts';
import { asList, readMessage } from '../chat/read-messages.ts';
import { ReadingReport, shownName } from '../reading-report.ts';
import { type Field, isObject, type JsonObject, type RecordFields } from '../record-fields.ts';
import type { Document } from './document.ts';
import { CHOSEN, isBeforeV5, MESSAGES, REJECTED } from './field-names.ts';
import { promptParts, readPromptAndCompletion } from './prompt-records.ts';
import { chatOf, leftOut, type Reading, refusal, textIn, turnsIn, withoutAddedTokens } from './record-reading.ts';

/** A preference pair: texts or messages, with the prompt in a field of its own or repeated in both sides. */
export function readPreferences(reading: Reading): Document | undefined {
  const { fields } = reading;
  if (!fields.has(CHOSEN) || !fields.has(REJECTED))
    throw refusal(
      reading,
      `is a preference pair without ${fields.has(CHOSEN) ? '"rejected"' : '"chosen"'}`,
      ({ field }) =>
        `Give both answers. To fine-tune on one, rename it to "completion", or set ${field} if it holds messages.`,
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
    if (prompt !== undefined) return withTrainedTail(readPromptAndCompletion(reading, side), 1);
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
    const list = isHistory ? asList(field.value, source, !isBeforeV5(reading.version)) : field.value;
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

export function refusePreferences(reading: Reading): void {
  const field = reading.fields.peek([...REJECTED, 'chosen']);
  if (field === undefined || typeof field.value === 'boolean' || typeof field.value === 'number') return;
  throw refusal(
    reading,
    `is a preference pair (it has ${shownName(field.name)}), and this run does not train on preferences`,
    ({ field }) =>
      `To fine-tune on the preferred answers only: if "chosen" holds messages, set ${field} to chosen. If it holds a string, rename it to "completion" and remove "rejected".`,
  );
}

/** A `chosen` that is a flag or a number is metadata. */
export function isPreferencePair(fields: RecordFields): boolean {
  const value = fields.peek([...REJECTED, ...CHOSEN])?.value;
  return value !== undefined && typeof value !== 'boolean' && typeof value !== 'number';
}

/** OpenAI's preference format keeps the messages and tools in `input`. */
export function withoutInputWrapper(record: JsonObject): JsonObject {
  if (!isObject(record.input) || !Array.isArray(record.input.messages)) return record;
  const { input, ...rest } = record;
  return { ...rest, ...(input as JsonObject) };
}

/** Bounds the search for a word boundary in languages without spaces. */
const MAX_WORD_LENGTH = 32;

/**
 * The common beginning of two texts. It ends before a word and its space, so that the word keeps its usual tokens.
 * Tokens that both completions then share cancel in the DPO loss.
 */
function sharedText(chosen: string, rejected: string): string {
  let end = 0;
  while (end < chosen.length && chosen[end] === rejected[end]) end++;
  const from = Math.max(0, end - MAX_WORD_LENGTH);
  const boundary = chosen.slice(from, end).search(/(?: |(?<=\n))\S*$/);
  if (boundary !== -1) return chosen.slice(0, from + boundary);
  return chosen.slice(0, (chosen.codePointAt(end - 1) ?? 0) > 0xffff ? end - 1 : end);
}

/** How many messages both lists begin with, leaving at least one in each. */
function sharedMessages(chosen: readonly unknown[], rejected: readonly unknown[], source: string): number {
  const max = Math.min(chosen.length, rejected.length) - 1;
  let count = 0;
  while (count < max && isDeepStrictEqual(messageAt(chosen, count, source), messageAt(rejected, count, source)))
    count++;
  return count;
}

const isAnswerAt = (turns: readonly unknown[], index: number, source: string): boolean =>
  messageAt(turns, index, source).at(-1)?.role === ASSISTANT;

const messageAt = (turns: readonly unknown[], index: number, source: string) =>
  readMessage(turns[index], { source, label: `message ${index + 1}`, report: undefined });
