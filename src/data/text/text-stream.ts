import type { Tokenizer } from '../tokenizer.ts';

/** Decodes tokens as they come: the pieces together are the text of all tokens together. */
export interface TextStream {
  /** The text that is final after this token; an incomplete character or run of byte tokens is held back. */
  push(id: number): string;
  /** What is still held back. */
  end(): string;
}

/**
 * Earlier tokens that are decoded together with a new one: its text may depend on them, and a character has up to four bytes.
 */
const WINDOW = 8;

/** @param ids tokens whose text was said already */
export function textStream(tokenizer: Tokenizer, ids: readonly number[]): TextStream {
  const isText = (id: number): boolean => tokenizer.tokenOf(id) !== undefined && !tokenizer.isSpecial(id);
  let known = recent(tokenizer, ids.filter(isText));
  let saidLength = tokenizer.decode(known).length;
  const say = (held: (text: string) => number): string => {
    const text = tokenizer.decode(known);
    const kept = held(text);
    const fresh = text.slice(saidLength, text.length - kept);
    known = recent(tokenizer, known);
    saidLength = tokenizer.decode(known).length - kept;
    return fresh;
  };
  return {
    push: (id) => {
      if (!isText(id)) return '';
      known.push(id);
      // Bytes that are not a whole character yet read as one replacement character.
      return tokenizer.isByte(id) ? '' : say((text) => (text.endsWith('\ufffd') ? 1 : 0));
    },
    end: () => say(() => 0),
  };
}

/** The last tokens, and all of a run of bytes that they begin in. */
function recent(tokenizer: Tokenizer, ids: readonly number[]): number[] {
  let from = Math.max(0, ids.length - WINDOW);
  while (from > 0 && tokenizer.isByte(ids[from]!)) from--;
  return ids.slice(from);
}
