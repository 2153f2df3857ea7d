import { HelioError } from '../../util/errors.ts';
import { exactJson } from '../../util/formats/exact-json.ts';

/** One message. Other fields (a name, tool calls) are passed to the template as they are. */
export interface Message {
  readonly role: string;
  readonly [key: string]: unknown;
}

export interface ToolCall {
  readonly id?: unknown;
  readonly type: 'function';
  readonly function: { readonly name: string; readonly arguments: unknown };
}

/** Uses the same keys as a data set record. Nested values may have the marks of `formats/exact-json.ts`. */
export interface Conversation {
  readonly messages: readonly Message[];
  readonly tools?: unknown;
  /** Further variables of the chat template. */
  readonly chat_template_kwargs?: Readonly<Record<string, unknown>>;
  /** Set by version 1 of the reader: the template gets the messages unchecked, and every answer is trained on. */
  readonly isVerbatim?: boolean;
  /** Set by versions 2 and 3 of the reader, which keep their tokens and masks; see `encode-chat.ts`. */
  readonly isBeforeV4?: boolean;
  /** Set by version 4 of the reader, which keeps its tokens; see `template-v4.ts`. */
  readonly isBeforeV5?: boolean;
}

/** Whether a conversation is read with the newest version of the text reader. */
export const isCurrent = ({ isVerbatim, isBeforeV4, isBeforeV5 }: Conversation): boolean =>
  !(isVerbatim || isBeforeV4 || isBeforeV5);

/** Whether a conversation has more than text: tools, their calls and results, or variables of the template. */
export const hasStructuredData = ({ messages, tools, chat_template_kwargs: variables }: Conversation): boolean =>
  (tools ?? variables) !== undefined ||
  messages.some(({ role, tool_calls: calls }) => role === 'tool' || calls !== undefined);

export const MAX_MESSAGES = 1_000;

/** Whether a message contributes to the loss. */
export const isTrained = ({ role, weight }: Message): boolean => role === ASSISTANT && weight !== 0;

/** @throws HelioError HELIO-1003 if a message is invalid, or none is from the assistant */
export function conversationOf(messages: readonly unknown[], tools: unknown, source: string): Conversation {
  const refused = (what: string): HelioError =>
    new HelioError(
      'HELIO-1003',
      `${source} is not a valid conversation: ${what}.`,
      'Give each line "messages": [{"role": "user", "content": "…"}, {"role": "assistant", "content": "…"}].',
    );
  if (messages.length > MAX_MESSAGES) throw refused(`it has more than ${MAX_MESSAGES} messages`);
  messages.forEach((message, i) => {
    const { role, content } = (message ?? {}) as { readonly role?: unknown; readonly content?: unknown };
    if (typeof role !== 'string') throw refused(`message ${i + 1} has no "role"`);
    // Reject other content types here, because the Jinja template would silently render a number as text.
    if (content !== null && content !== undefined && typeof content !== 'string' && !Array.isArray(content))
      throw refused(`message ${i + 1} has a "content" that is not text`);
  });
  const list = messages as readonly Message[];
  if (!list.some(({ role }) => role === ASSISTANT)) throw refused('it has no assistant message');
  return tools === undefined || tools === null ? { messages: list } : { messages: list, tools };
}

/** The role whose messages are targets of the loss. */
export const ASSISTANT = 'assistant';

/** The joined content of all messages, or only of those that contribute to the loss. Used to estimate sizes. */
export const textOf = ({ messages, isVerbatim }: Conversation, whose: 'all' | 'targets' = 'all'): string =>
  messages
    .filter((message) => whose === 'all' || (isVerbatim === true ? message.role === ASSISTANT : isTrained(message)))
    .map(({ content, reasoning_content: reasoning = '', tool_calls: calls }) => {
      const text = typeof content === 'string' ? content : JSON.stringify(content ?? '');
      return isVerbatim === true ? text : `${reasoning}${text}${calls === undefined ? '' : exactJson(calls)}`;
    })
    .join('\n');
