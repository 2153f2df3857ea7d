import type { Tokenizer } from '../tokenizer.ts';

/** Separates a model's reasoning from its response, in the notations of Qwen, Mistral, Gemma 4 and gpt-oss. */

const OPENS = /<think>|<thinking>|\[THINK\]|<\|channel>|<\|channel\|>/;
const CLOSES =
  /<\/think>|<\/thinking>|\[\/THINK\]|<channel\|>|<\|channel\|>final[^<]*(?:<\|constrain\|>\w*)?<\|message\|>/;
const MARKER_TOKEN = /^(?:<\/?think(?:ing)?>|\[\/?THINK\]|<\|?channel\|?>|<\|message\|>)$/;
/** A generation prompt's markers are within this many tokens of its end. */
const PROMPT_TAIL_TOKENS = 12;

/** Whether a text, such as a chat template, has a marker of reasoning. */
export const mentionsReasoning = (text: string): boolean => OPENS.test(text) || CLOSES.test(text);

/** The text before the first marker that opens reasoning. */
export const beforeReasoning = (text: string): string => text.split(OPENS, 1)[0]!;

/**
 * The text after the reasoning, or all of it if there is none. Undefined if the reasoning does not end.
 * @example responseOf('<think>2 + 3</think>\n5') // '5'
 */
export function responseOf(text: string): string | undefined {
  const parts = text.split(CLOSES);
  const last = parts.at(-1)!;
  if (OPENS.test(last)) return undefined;
  // Granite 3.3 wraps its response in tags.
  return parts.length === 1 ? last : last.replace(/^\s*<response>|<\/response>\s*$/g, '').trimStart();
}

/** {@link responseOf} for generated tokens. The markers may be special tokens, and the prompt may open the reasoning. */
export function decodeResponse(
  tokenizer: Tokenizer,
  prompt: readonly number[],
  generated: readonly number[],
): string | undefined {
  return responseOf(
    (opensReasoning(tokenizer, prompt) ? '<think>' : '') + decodeKeeping(tokenizer, generated, MARKER_TOKEN),
  );
}

/** The end of a prompt, with its special tokens. */
export const promptTail = (tokenizer: Tokenizer, prompt: readonly number[]): string =>
  decodeKeeping(tokenizer, prompt.slice(-PROMPT_TAIL_TOKENS), /./);

/** Whether the generation prompt has already opened the reasoning. */
export function opensReasoning(tokenizer: Tokenizer, prompt: readonly number[]): boolean {
  // A user's message may end with a marker too, but the end of the turn then follows it.
  const afterMarker = promptTail(tokenizer, prompt).split(OPENS).slice(1).at(-1);
  return afterMarker !== undefined && /^(?:thought)?\s*$/.test(afterMarker);
}

function decodeKeeping(tokenizer: Tokenizer, all: readonly number[], kept: RegExp): string {
  // A model's embedding may have more rows than the tokenizer has tokens.
  const ids = all.filter((id) => tokenizer.tokenOf(id) !== undefined);
  let [text, from] = ['', 0];
  for (const [i, id] of ids.entries()) {
    if (!tokenizer.isSpecial(id) || !kept.test(tokenizer.tokenOf(id)!)) continue;
    text += tokenizer.decode(ids.slice(from, i)) + tokenizer.tokenOf(id);
    from = i + 1;
  }
  return text + tokenizer.decode(ids.slice(from));
}
