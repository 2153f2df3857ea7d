/** Tokenizes rendered conversations, and masks the tokens outside their spans. Each text is tokenized once. */
import { MASKED } from '../token-stream.ts';
import type { Anchored } from '../tokenizer/encoder.ts';
import type { Tokenizer } from '../tokenizer.ts';
import type { Rendered } from './template.ts';

/** An added token is matched by at most this many characters after its start. */
const MAX_ADDED_TOKEN_LENGTH = 256;

/**
 * A token counts in the loss if it overlaps a span (`char_to_token` in `transformers`).
 *
 * @param documents of one conversation, which often begin alike
 * @param marked whether the spans come from `{% generation %}` tags, and are taken as they are
 */
export function maskedTokens(
  tokenizer: Tokenizer,
  documents: readonly Rendered[],
  marked: boolean,
): readonly (readonly number[])[] {
  let previous: Encoded = { text: '', ids: [], anchors: [] };
  return documents.map(({ text, spans }) => {
    const encoded = encodeAfter(tokenizer, previous, text);
    const { ids, anchors } = encoded;
    previous = encoded;
    // Offsets are measured in token characters, because normalization makes them differ from offsets in the text.
    const starts = startsOf(tokenizer, ids);
    const offsetOf = (place: number): number => {
      const { begin = 0, index = 0 } = anchors[firstWhere(anchors.length, (i) => anchors[i]!.end > place) - 1] ?? {};
      return starts[index]! + startsOf(tokenizer, tokenizer.encode(text.slice(begin, place))).at(-1)!;
    };
    const inLoss = new Uint8Array(ids.length);
    for (const span of spans) {
      const [begin, end] = [offsetOf(span.begin), offsetOf(span.end)];
      const from = firstWhere(ids.length, (i) => starts[i + 1]! > begin);
      const to = firstWhere(ids.length, (i) => starts[i]! >= end);
      inLoss.fill(1, from, to);
      if (!marked && from < to) maskAfterTurnEnd(tokenizer, ids, inLoss, to);
    }
    return ids.map((id, i) => (inLoss[i] === 1 ? id : MASKED + id));
  });
}

type Encoded = Anchored & { readonly text: string };

/** Reuses the tokens of the beginning that `text` shares with the previous document. */
function encodeAfter(tokenizer: Tokenizer, previous: Encoded, text: string): Encoded {
  const { anchors } = previous;
  const differs = (i: number): boolean => {
    const length = anchors[i]!.begin + MAX_ADDED_TOKEN_LENGTH;
    return text.slice(0, length) !== previous.text.slice(0, length);
  };
  const shared = Math.max(0, firstWhere(anchors.length, differs) - 1);
  const { begin = 0, index = 0 } = shared === 0 ? {} : anchors[shared]!;
  const rest = tokenizer.encodeAnchored?.(text.slice(begin)) ?? { ids: tokenizer.encode(text), anchors: [] };
  if (shared === 0) return { text, ...rest };
  const moved = rest.anchors.map((each) => ({
    begin: each.begin + begin,
    end: each.end + begin,
    index: each.index + index,
  }));
  return { text, ids: previous.ids.slice(0, index).concat(rest.ids), anchors: anchors.slice(0, shared).concat(moved) };
}

/** The offset of each token, then of the end. */
function startsOf(tokenizer: Tokenizer, ids: readonly number[]): readonly number[] {
  const starts = [0];
  for (let i = 0; i < ids.length; i++) starts.push(starts[i]! + tokenizer.tokenOf(ids[i]!)!.length);
  return starts;
}

/** Binary search for the first of `count` positions at which `holds` is true; `count` if there is none. */
function firstWhere(count: number, holds: (i: number) => boolean): number {
  let [low, high] = [0, count];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (holds(middle)) high = middle;
    else low = middle + 1;
  }
  return low;
}

/** Whitespace after the end-of-turn token belongs to the template. @param to the position after the turn */
function maskAfterTurnEnd(tokenizer: Tokenizer, ids: readonly number[], inLoss: Uint8Array, to: number): void {
  let end = to - 1;
  while (inLoss[end] === 1 && !tokenizer.isSpecial(ids[end]!) && tokenizer.decode([ids[end]!]).trim() === '') end--;
  if (inLoss[end] === 1 && tokenizer.isSpecial(ids[end]!)) inLoss.fill(0, end + 1, to);
}
