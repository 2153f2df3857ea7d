import type { SpecialTokens } from './special-tokens.ts';

/** Maps ids to tokens and back. Some ids may be unused. */
export interface Vocabulary {
  readonly tokens: readonly (string | undefined)[];
  readonly ids: ReadonlyMap<string, number>;
}

/**
 * Finds the end-of-text token: `eos_token`, else the last token that the template appends, else the first of {@link
 * KNOWN_ENDS} in the vocabulary.
 *
 * @param after the tokens that the template appends
 * @returns undefined if there is none
 */
export function endOfTextOf(
  { tokens, ids }: Vocabulary,
  special: SpecialTokens,
  after: readonly number[],
): string | undefined {
  const last = after.at(-1);
  return special.eos ?? (last === undefined ? KNOWN_ENDS.find((token) => ids.has(token)) : tokens[last]);
}

/** End-of-text tokens of well-known models. */
const KNOWN_ENDS: readonly string[] = [
  '<|endoftext|>',
  '</s>',
  '<|end_of_text|>',
  '<eos>',
  '<|im_end|>',
  '<|eot_id|>',
  '<|end|>',
  '[EOS]',
  '[SEP]',
];
