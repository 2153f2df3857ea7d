import type { Tool } from '../../data/answers/tool-calls.ts';
import type { Message } from '../../data/chat/conversation.ts';
import { promptRenderer } from '../../data/chat/encode-chat.ts';
import { chatTemplate } from '../../data/chat/template.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { HelioError } from '../../util/errors.ts';

export interface Chat {
  readonly messages: readonly Message[];
  /** The model may call these, and need not. */
  readonly tools: readonly Tool[];
  /** For the chat template, which ignores those that it does not read. */
  readonly variables: Readonly<Record<string, unknown>>;
}

export interface ChatPrompt {
  readonly ids: readonly number[];
  /** The tools that the prompt describes. */
  readonly tools: readonly Tool[];
}

/** @throws HelioError HELIO-1003 if the template or the context cannot hold the chat, HELIO-1004 without a template */
export function chatPrompt(
  tokenizer: Tokenizer,
  { messages, tools, variables }: Chat,
  contextLength = Number.POSITIVE_INFINITY,
): ChatPrompt {
  const { takes } = chatTemplate(tokenizer.chatTemplate ?? '', tokenizer.special);
  const chat_template_kwargs = Object.fromEntries(Object.entries(variables).filter(([name]) => takes(name)));
  const render = promptRenderer(tokenizer);
  const idsWith = (offered?: readonly Tool[]): readonly number[] =>
    tokenizer.encode(
      render(
        { messages, tools: offered, chat_template_kwargs },
        'this conversation',
        'Use the roles and the order that it expects.',
      ),
    );
  if (tools.length === 0) return { ids: idsWith(), tools };
  const refusal = (why: string): HelioError =>
    new HelioError('HELIO-1003', `This model cannot use the tools. ${why}`, 'Turn off the tools in your client.');
  let ids: readonly number[];
  try {
    ids = idsWith(tools);
  } catch (error) {
    throw error instanceof HelioError ? refusal(error.what) : error;
  }
  if (ids.length < contextLength) return { ids, tools };
  throw refusal(`With them, the input has ${ids.length} tokens, and the model's context is ${contextLength}.`);
}

/** Drops whole turns, oldest first, until the prompt has at most `maxTokens`. System messages and the last turn stay. */
export function withNewestTurns(tokenizer: Tokenizer, chat: Chat, maxTokens: number): Chat {
  let kept = chat;
  while (chatPrompt(tokenizer, kept).ids.length > maxTokens) {
    const [, second] = kept.messages.flatMap(({ role }, i) => (role === 'user' ? [i] : []));
    if (second === undefined) break;
    kept = { ...kept, messages: kept.messages.filter(({ role }, i) => i >= second || role === 'system') };
  }
  return kept;
}
