import { bpe, type WordModel } from './bpe.ts';
import { normalizerOf } from './normalizers.ts';
import { preTokenizerOf } from './pre-tokenizers.ts';
import { type AddedToken, choose, type TokenizerComponent, type TokenizerJson } from './tokenizer-json.ts';
import { escaped, SPACE, WORD } from './unicode.ts';
import { unigram } from './unigram.ts';
import { wordPiece } from './word-piece.ts';

/** An added token, or the text between two of them. */
export type Section =
  | { readonly kind: 'text'; readonly text: string; readonly begin: number }
  | { readonly kind: 'token'; readonly id: number; readonly begin: number; readonly end: number };

/** An added token. The text before it and the text from it on have the same tokens apart as they have together. */
export interface Anchor {
  /** Offsets in the text. */
  readonly begin: number;
  readonly end: number;
  /** The position among the tokens. */
  readonly index: number;
}

export interface Anchored {
  readonly ids: readonly number[];
  readonly anchors: readonly Anchor[];
}

const IS_WORD = new RegExp(`^[${WORD}]$`, 'u');
const IS_SPACE = new RegExp(`^${SPACE}$`, 'u');

/**
 * Splits a text at added tokens: leftmost match first, then longest, honoring `single_word`, `lstrip` and `rstrip`
 * (`AddedVocabulary` in Hugging Face's `tokenizers`).
 *
 * @param tokens `content` is the string to search for
 */
export function splitterOf(tokens: readonly AddedToken[]): (text: string) => readonly Section[] {
  const byContent = new Map(tokens.filter(({ content }) => content !== '').map((token) => [token.content, token]));
  if (byContent.size === 0) return whole;
  const longestFirst = [...byContent.keys()].sort((a, b) => b.length - a.length);
  const expression = new RegExp(longestFirst.map((content) => escaped(content)).join('|'), 'gu');
  return (text) => {
    const sections: Section[] = [];
    let from = 0;
    for (const { index, 0: content } of text.matchAll(expression)) {
      const { id, single_word: single, lstrip, rstrip } = byContent.get(content)!;
      let [begin, end] = [index, index + content.length];
      // The previous token's `rstrip` may have consumed whitespace that this one starts with.
      if (begin < from || (single === true && isInWord(text, begin, end))) continue;
      if (lstrip === true) while (begin > from && IS_SPACE.test(text[begin - 1]!)) begin--;
      if (rstrip === true) while (end < text.length && IS_SPACE.test(text[end]!)) end++;
      if (begin > from) sections.push({ kind: 'text', text: text.slice(from, begin), begin: from });
      sections.push({ kind: 'token', id, begin: index, end: index + content.length });
      from = end;
    }
    if (from === 0 && sections.length === 0) return whole(text);
    if (from < text.length) sections.push({ kind: 'text', text: text.slice(from), begin: from });
    return sections;
  };
}

/** Compares code points, because a letter can be a surrogate pair. */
function isInWord(text: string, begin: number, end: number): boolean {
  const before = text.slice(Math.max(0, begin - 2), begin).match(/.$/su)?.[0];
  const after = text.codePointAt(end);
  return IS_WORD.test(before ?? '') || (after !== undefined && IS_WORD.test(String.fromCodePoint(after)));
}

const whole = (text: string): readonly Section[] => (text === '' ? [] : [{ kind: 'text', text, begin: 0 }]);

/**
 * Encodes text without adding special tokens: splits at added tokens, normalizes and pre-tokenizes the rest, and runs
 * the model on each word. The steps and ids are those of Hugging Face's `tokenizers`.
 */
export interface Encoder {
  /**
   * @param continues whether the text continues earlier text, so that no prefix space is added
   * @param anchors receives the text's anchors
   */
  encode(text: string, continues: boolean, anchors?: Anchor[]): number[];
  /** The string by which an added token is matched and decoded: normalized if the token has `normalized`. */
  spelling(token: AddedToken): string;
}

const MODELS: Readonly<Record<string, (part: TokenizerComponent) => WordModel>> = {
  BPE: bpe,
  Unigram: unigram,
  WordPiece: wordPiece,
};

const MAX_WORDS = 200_000;
const MAX_WORD_LENGTH = 64;

/** @throws TypeError naming the unsupported component */
export function encoderOf(json: TokenizerJson): Encoder {
  const model = choose('model', json.model, MODELS)(json.model);
  const added = json.added_tokens ?? [];
  // Tokens with `normalized` are searched for after normalization. By default these are all but the special ones.
  const isNormalized = ({ normalized, special }: AddedToken): boolean => normalized ?? special !== true;
  const before = splitterOf(added.filter((token) => !isNormalized(token)));
  const [normalize, normalizeOn] = [normalizerOf(json.normalizer, false), normalizerOf(json.normalizer, true)];
  const { cut, spell } = preTokenizerOf(json.pre_tokenizer);
  const encodeWord = memoized((word) => model(spell(word)));
  const spelling = (token: AddedToken): string => (isNormalized(token) ? normalize(token.content) : token.content);
  const after = splitterOf(added.filter(isNormalized).map((token) => ({ ...token, content: spelling(token) })));
  return {
    spelling,
    encode: (text, continues, anchors) => {
      const ids: number[] = [];
      for (const outer of before(text.toWellFormed())) {
        if (outer.kind === 'token') {
          anchors?.push({ begin: outer.begin, end: outer.end, index: ids.length });
          ids.push(outer.id);
          continue;
        }
        const goesOn = continues && outer.begin === 0;
        for (const inner of after((goesOn ? normalizeOn : normalize)(outer.text))) {
          if (inner.kind === 'token') {
            // A normalizer changes offsets, and may treat the start of a text differently.
            if (!json.normalizer)
              anchors?.push({ begin: outer.begin + inner.begin, end: outer.begin + inner.end, index: ids.length });
            ids.push(inner.id);
            continue;
          }
          const place = outer.begin > 0 || inner.begin > 0 ? 'later' : continues ? 'goes on' : 'first';
          for (const word of cut(inner.text, place)) for (const id of encodeWord(word)) ids.push(id);
        }
      }
      return ids;
    },
  };
}

/** Caches the ids of each word, because text has few distinct words. */
function memoized(model: WordModel): WordModel {
  const known = new Map<string, readonly number[]>();
  return (word) => {
    const found = known.get(word);
    if (found !== undefined) return found;
    const ids = model(word);
    // A substring would keep its whole string in memory; a copy does not.
    if (known.size < MAX_WORDS && word.length <= MAX_WORD_LENGTH)
      known.set(Buffer.from(word, 'utf16le').toString('utf16le'), ids);
    return ids;
  };
}
