import { HelioError } from '../../util/errors.ts';
import { configOf, type FilesBeside } from '../tokenizer/special-tokens.ts';
import type { Tokenizer } from '../tokenizer.ts';
import { turnEndOf } from './encode-chat.ts';

/** Every token at which `sample --chat` stops: the end of text first, then the end of the assistant's turn. */
export function chatStopIds(tokenizer: Tokenizer): readonly number[] {
  const turnEnd = usableTurnEnd(tokenizer);
  return [...new Set([tokenizer.endOfTextId, ...(turnEnd === undefined ? [] : [turnEnd]), ...tokenizer.stopIds])];
}

/** The end-of-turn token; undefined if the chat template is missing or unusable, so the model can still be exported. */
export function usableTurnEnd(tokenizer: Tokenizer): number | undefined {
  if (tokenizer.chatTemplate === undefined) return undefined;
  try {
    return turnEndOf(tokenizer);
  } catch (error) {
    if (error instanceof HelioError) return undefined;
    throw error;
  }
}

/**
 * `generate()` in `transformers` stops only at the `eos_token_id` of generation_config.json. A base model lists only
 * its end-of-text token there, even if its chat template ends turns with another.
 *
 * @returns the files, with all {@link chatStopIds} in generation_config.json if that file exists
 */
export function withStopTokens(beside: FilesBeside, tokenizer: Tokenizer): FilesBeside {
  if (beside['generation_config.json'] === undefined) return beside;
  // With `_from_model_config`, transformers 4 may rebuild these settings from config.json.
  const { _from_model_config: _, ...config } = configOf(beside, 'generation_config.json');
  const named = [config.eos_token_id].flat();
  const ids = chatStopIds(tokenizer);
  if (ids.every((id) => named.includes(id))) return beside;
  return { ...beside, 'generation_config.json': `${JSON.stringify({ ...config, eos_token_id: ids }, null, 2)}\n` };
}
