import type { Tokenizer } from './tokenizer.ts';

/** A long text is tokenized in pieces of about this many characters, so that no single call gets megabytes. */
const PIECE_LENGTH = 16_384;
/** Characters on each side of a candidate split point that are tokenized to check it. */
const MARGIN = 256;
/** Candidate split points to try before giving up. */
const MAX_TRIES = 64;
/** A longer piece is split even if that may change its tokens. */
const MAX_PIECE_LENGTH = 2 ** 22;

/** Pieces of a text that can be tokenized separately, and the remainder. */
export interface Pieces {
  readonly whole: readonly string[];
  readonly rest: string;
}

/**
 * Splits a text at token boundaries, so that tokenizing the pieces gives the same ids as tokenizing the whole.
 *
 * @param complete whether the text ends here. If not, its tail is returned as `rest`, because later text may change its
 * tokens.
 */
export function cutText(tokenizer: Tokenizer, text: string, complete: boolean): Pieces {
  const whole: string[] = [];
  let from = 0;
  while (text.length - from > 2 * PIECE_LENGTH) {
    const at = findSplit(tokenizer, text, from + PIECE_LENGTH) ?? characterBoundary(text, from + MAX_PIECE_LENGTH);
    if (at === undefined || text.length - at < MARGIN) break;
    whole.push(text.slice(from, at));
    from = at;
  }
  const rest = text.slice(from);
  if (!complete) return { whole, rest };
  return { whole: rest === '' ? whole : [...whole, rest], rest: '' };
}

/** A split point that is not inside a surrogate pair. */
function characterBoundary(text: string, at: number): number | undefined {
  if (at >= text.length) return undefined;
  return (text.codePointAt(at - 1) ?? 0) > 0xffff ? at - 1 : at;
}

/** The next line break, or else the next space, at which splitting does not change the tokens. */
function findSplit(tokenizer: Tokenizer, text: string, from: number): number | undefined {
  for (const candidates of [/(?<=\S\n)(?=\S)/g, /(?<=\S)(?= \S)/g]) {
    candidates.lastIndex = from;
    for (let tries = 0; tries < MAX_TRIES; tries++) {
      const at = candidates.exec(text)?.index;
      if (at === undefined) break;
      if (isSafeSplit(tokenizer, text, at)) return at;
      candidates.lastIndex = at + 1;
    }
  }
  return undefined;
}

function isSafeSplit(tokenizer: Tokenizer, text: string, at: number): boolean {
  const [left, right] = [text.slice(Math.max(0, at - MARGIN), at), text.slice(at, at + MARGIN)];
  const together = tokenizer.encode(left + right, 'goes on');
  const apart = [...tokenizer.encode(left, 'goes on'), ...tokenizer.encode(right, 'goes on')];
  return together.length === apart.length && together.every((id, i) => id === apart[i]);
}
