/** Tokenizes a task's items as lm-eval's Hugging Face backend does, and checks that they fit the model. */

import { HelioError } from '../../util/errors.ts';
import { quoted } from '../../util/formats/problems.ts';
import type { Conversation } from '../chat/conversation.ts';
import { promptRenderer } from '../chat/encode-chat.ts';
import type { Tokenizer } from '../tokenizer.ts';
import { strip } from './python-text.ts';
import { DEFAULT_MAX_TOKENS } from './read-task.ts';
import { type ChoiceTask, type GenerationTask, messageOf, type Task, type Turn, taskError } from './task.ts';

const MAX_SOLUTION_TOKENS = 1_024;

/** Token ids, of which the last `scored` are the continuation. At least one token precedes them. */
export interface Continuation {
  readonly ids: readonly number[];
  readonly scored: number;
}

export type EncodedTask = { readonly notices: readonly string[] } & (
  | { readonly kind: 'choice'; readonly task: ChoiceTask; readonly items: readonly (readonly Continuation[])[] }
  | {
      readonly kind: 'generation';
      readonly task: GenerationTask;
      readonly items: readonly (readonly number[])[];
      readonly maxTokens: number;
      /** The model's maximum positions, up to which reasoning may go beyond a default `maxTokens`. */
      readonly maxLength?: number;
    }
);

/**
 * @param maxLength the model's maximum positions; longer prompts lose their beginning
 * @throws HelioError HELIO-1013 if an item cannot be scored with this tokenizer and length
 */
export function encodeTask(task: Task, tokenizer: Tokenizer, maxLength: number): EncodedTask {
  const notices = new Set<string>();
  const render = task.chat ? chatRenderer(task, tokenizer, notices) : plainText;
  const truncated = new Set<string>();
  const lastOf = (ids: readonly number[], length: number, where: string): readonly number[] => {
    if (ids.length > length) truncated.add(where);
    return ids.slice(-length);
  };
  const allNotices = (): readonly string[] => {
    const [first] = truncated;
    const share = `${truncated.size} of ${task.items.length} items`;
    const cut = `${task.name}: ${share} exceed the model's context of ${maxLength} tokens and lose their beginning; the first is ${first}.`;
    return [...notices, ...(first === undefined ? [] : [cut])];
  };
  if (task.kind === 'choice') {
    const items = task.items.map(({ where, choices }) => {
      const encode = lastRemembered((text: string) => encodeWithStart(tokenizer, text));
      const contextOf = lastRemembered((prompt: readonly Turn[]) => render(prompt, where));
      return choices.map(({ prompt, continuation }) => {
        const { ids, scored } = encodePair(tokenizer, contextOf(prompt), continuation, encode);
        if (scored === 0 || scored === ids.length)
          throw taskError(
            where,
            `the choice ${quoted(continuation)} or its prompt has no token of its own`,
            'Separate them with a space (target_delimiter), and check that the prompt is not blank.',
          );
        if (scored > maxLength)
          throw taskError(
            where,
            `a choice has ${scored} tokens, and the model's context is ${maxLength}`,
            'Shorten it.',
          );
        // The last token is only predicted, so it needs no position.
        return { ids: lastOf(ids, maxLength + 1, where), scored };
      });
    });
    return { kind: 'choice', task, items, notices: allNotices() };
  }
  const usual = task.compares === 'solution' || task.chat ? MAX_SOLUTION_TOKENS : DEFAULT_MAX_TOKENS;
  // A longer limit must not truncate the prompts of a short context.
  const wanted = Math.max(DEFAULT_MAX_TOKENS, Math.min(usual, Math.floor(maxLength / 4)));
  const maxTokens = task.maxTokens?.count ?? Math.min(wanted, Math.floor(maxLength / 2));
  if (maxTokens >= maxLength)
    throw taskError(
      task.maxTokens?.where ?? task.name,
      `generating ${maxTokens} tokens leaves no room for the prompt in the model's context of ${maxLength}`,
      'Set a lower generation_kwargs.max_gen_toks.',
    );
  const items = task.items.map(({ where, prompt }) => {
    const ids = encodeWithStart(tokenizer, render(prompt, where));
    if (ids.length === 0) throw taskError(where, 'the prompt is empty', 'Correct or remove the record.');
    return lastOf(ids, maxLength - maxTokens, where);
  });
  return { kind: 'generation', task, items, maxTokens, maxLength, notices: allNotices() };
}

/** The choices of an item usually share their prompt. */
function lastRemembered<A, R>(compute: (argument: A) => R): (argument: A) => R {
  let last: readonly [A, R] | undefined;
  return (argument) => {
    if (last === undefined || last[0] !== argument) last = [argument, compute(argument)];
    return last[1];
  };
}

const startTokenOf = ({ special, endOfText }: Tokenizer): string => special.bos ?? endOfText;

/** Adds the tokenizer's BOS, unless a chat template wrote it. No EOS is appended, because the text continues. */
const encodeWithStart = (tokenizer: Tokenizer, text: string): readonly number[] => [
  ...(text.startsWith(startTokenOf(tokenizer)) ? [] : tokenizer.before),
  ...tokenizer.encode(text),
];

/** The continuation is tokenized together with its context, and takes over the context's trailing whitespace. */
function encodePair(
  tokenizer: Tokenizer,
  context: string,
  continuation: string,
  encodeContext: (text: string) => readonly number[],
): Continuation {
  if (context === '') {
    const start = tokenizer.idOf(startTokenOf(tokenizer)) ?? tokenizer.endOfTextId;
    const own = tokenizer.encode(continuation);
    const ids = own[0] === start ? own : [start, ...own];
    return { ids, scored: ids.length - 1 };
  }
  const contextIds = encodeContext(strip(context, 'right'));
  const rest = encodeWithStart(tokenizer, context + continuation).slice(contextIds.length);
  return { ids: [...contextIds, ...rest], scored: rest.length };
}

type Render = (prompt: readonly Turn[], where: string) => string;

const plainText: Render = (prompt) => prompt.map(({ content, delimiter }) => content + delimiter).join('');

/** Each few-shot example is a turn of its own, as by default in lm-eval. Only the item's own system prompt is kept. */
function conversationOf(prompt: readonly Turn[]): Conversation {
  const own = prompt.at(-1)!.conversation;
  const turns = prompt.flatMap(({ role, content, conversation }) => {
    if (conversation === undefined) return [{ role, content }];
    const { messages } = conversation;
    return messages.with(-1, { ...messages.at(-1)!, content }).slice(messages[0]!.role === 'system' ? 1 : 0);
  });
  return { ...own, messages: own?.messages[0]?.role === 'system' ? [own.messages[0], ...turns] : turns };
}

function chatRenderer({ name }: Task, tokenizer: Tokenizer, notices: Set<string>): Render {
  if (tokenizer.chatTemplate === undefined)
    throw taskError(name, 'the model has no chat template', 'Score text prompts, without the chat option.');
  const renderPrompt = promptRenderer(tokenizer);
  const render: Render = (prompt, where) => {
    try {
      return renderPrompt(conversationOf(prompt), where, 'Correct the messages, or omit the chat option.');
    } catch (error) {
      if (!(error instanceof HelioError) || error.code !== 'HELIO-1003') throw error;
      if (prompt[0]!.role !== 'system')
        throw taskError(where, `the chat template cannot be applied: ${messageOf(error.cause)}`, error.remedy);
      notices.add(`${name}: the chat template rejects a system message, so the description is omitted.`);
      return render(prompt.slice(1), where);
    }
  };
  return render;
}
