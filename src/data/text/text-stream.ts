import type { Tokenizer } from '../tokenizer.ts';

/** An incremental detokenizer. Its concatenated output equals decoding all tokens at once. */
export interface TextStream {
  /** The text that is final after this token; an incomplete character or run of byte tokens is held back. */
  push(id: number): string;
  /** Flushes the text that is still held back. */
  end(): string;
}

/** Earlier tokens decoded with a new one: its text may depend on them, and a character has up to four bytes. */
const WINDOW = 8;

/** @param ids tokens whose text has already been printed */
export function textStream(tokenizer: Tokenizer, ids: readonly number[]): TextStream {
  const isText = (id: number): boolean => tokenizer.tokenOf(id) !== undefined && !tokenizer.isSpecial(id);
  let known = recent(tokenizer, ids.filter(isText));
  let emittedLength = tokenizer.decode(known).length;
  const emit = (held: (text: string) => number): string => {
    const text = tokenizer.decode(known);
    const heldLength = held(text);
    const fresh = text.slice(emittedLength, text.length - heldLength);
    known = recent(tokenizer, known);
    emittedLength = tokenizer.decode(known).length - heldLength;
    return fresh;
  };
  return {
    push: (id) => {
      if (!isText(id)) return '';
      known.push(id);
      // An incomplete UTF-8 sequence decodes to one replacement character.
      return tokenizer.isByte(id) ? '' : emit((text) => (text.endsWith('\ufffd') ? 1 : 0));
    },
    end: () => emit(() => 0),
  };
}

/** The last `WINDOW` tokens, extended back to the start of a run of byte tokens. */
function recent(tokenizer: Tokenizer, ids: readonly number[]): number[] {
  let from = Math.max(0, ids.length - WINDOW);
  while (from > 0 && tokenizer.isByte(ids[from]!)) from--;
  return ids.slice(from);
}
