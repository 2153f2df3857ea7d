import { isDeepStrictEqual } from 'node:util';
import { ASSISTANT } from '../chat/conversation.ts';
import { readMessage } from '../chat/read-messages.ts';
import { isObject, type JsonObject, type RecordFields } from '../record-fields.ts';
import { CHOSEN, REJECTED } from './field-names.ts';

/** Finds the prompt that both sides of a preference pair repeat, which TRL calls an implicit prompt. */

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
export function sharedText(chosen: string, rejected: string): string {
  let end = 0;
  while (end < chosen.length && chosen[end] === rejected[end]) end++;
  const from = Math.max(0, end - MAX_WORD_LENGTH);
  const boundary = chosen.slice(from, end).search(/(?: |(?<=\n))\S*$/);
  if (boundary !== -1) return chosen.slice(0, from + boundary);
  return chosen.slice(0, (chosen.codePointAt(end - 1) ?? 0) > 0xffff ? end - 1 : end);
}

/** How many messages both lists begin with, leaving at least one in each. */
export function sharedMessages(chosen: readonly unknown[], rejected: readonly unknown[], source: string): number {
  const max = Math.min(chosen.length, rejected.length) - 1;
  let count = 0;
  while (count < max && isDeepStrictEqual(messageAt(chosen, count, source), messageAt(rejected, count, source)))
    count++;
  return count;
}

export const isAnswerAt = (turns: readonly unknown[], index: number, source: string): boolean =>
  messageAt(turns, index, source).at(-1)?.role === ASSISTANT;

const messageAt = (turns: readonly unknown[], index: number, source: string) =>
  readMessage(turns[index], { source, label: `message ${index + 1}`, report: undefined });
