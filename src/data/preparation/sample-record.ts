/** Chooses the record whose prompt a run's samples answer. */
import type { Document } from '../../data/text/document.ts';

export interface SampleRecord {
  readonly prompt: string;
  /** Whether `prompt` is the first user message of a conversation. */
  readonly isChat: boolean;
  readonly system?: string;
  /** The record's own answer. */
  readonly expected: string;
}

/** A longer prompt delays the run's end, and is used only if there is no other. */
const USUAL_CHARS = 2_000;
/** The limit of `sample.prompt`. */
const MAX_CHARS = 10_000;

/** Undefined unless the record begins with a question and an answer in text, which need no tools. */
function sampleRecordOf({ prompt, text, conversation }: Document): SampleRecord | undefined {
  if (conversation === undefined) return prompt ? { prompt, isChat: false, expected: text } : undefined;
  const { messages } = conversation;
  const system = messages[0]?.role === 'system' ? messages[0].content : undefined;
  const [question, answer] = messages.slice(system === undefined ? 0 : 1);
  if (question?.role !== 'user' || answer?.role !== 'assistant' || answer.tool_calls != null) return undefined;
  const [asked, expected] = [question.content, answer.content];
  if (typeof asked !== 'string' || asked === '' || typeof expected !== 'string') return undefined;
  return { prompt: asked, isChat: true, ...(typeof system === 'string' && { system }), expected };
}

const sampleRecordsOf = (records: readonly Document[], isChat: boolean | undefined): readonly SampleRecord[] =>
  records.flatMap((record) => sampleRecordOf(record) ?? []).filter((each) => each.isChat === (isChat === true));

/** The whole prompt of one of the records. Undefined if none fits `sample.prompt`. */
export function defaultPromptOf(records: readonly Document[], isChat: boolean | undefined): string | undefined {
  const prompts = sampleRecordsOf(records, isChat).map(({ prompt }) => prompt);
  return prompts.find(({ length }) => length <= USUAL_CHARS) ?? prompts.find(({ length }) => length <= MAX_CHARS);
}

/** The record that has a run's `sample.prompt`. */
export const recordWithPrompt = (
  records: readonly Document[],
  { prompt, chat }: { readonly prompt?: string | undefined; readonly chat?: boolean | undefined },
): SampleRecord | undefined => sampleRecordsOf(records, chat).find((record) => record.prompt === prompt);
