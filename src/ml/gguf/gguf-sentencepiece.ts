import { byteToken } from '../../data/tokenizer/bpe.ts';
import {
  type Pattern,
  type TokenizerComponent,
  type TokenizerJson,
  vocabularyOf,
} from '../../data/tokenizer/tokenizer-json.ts';

/**
 * SentencePiece BPE, which llama.cpp calls `llama` (`llm_tokenizer_spm`). It repeatedly merges the adjacent pair that
 * forms the highest-scoring token. A `tokenizer.json` has a merge list instead of scores, and not every list can be
 * converted.
 */
export interface SentencePiece {
  /** Scores by token id, for tokens that a merge produces. */
  readonly scores: ReadonlyMap<number, number>;
  /** Ids of the byte-fallback tokens. */
  readonly bytes: ReadonlySet<number>;
  readonly unknown: number | undefined;
  /** Whether a space is prepended to the text. */
  readonly spacePrefix: boolean;
}

const SPACE = '▁';

/** @returns the converted tokenizer, or a description of why llama.cpp would tokenize differently */
export function sentencePieceOf(json: TokenizerJson): SentencePiece | string {
  const { model } = json;
  const spacePrefix = spacePrefixOf(json);
  if (spacePrefix === undefined)
    return `a BPE with normalizer ${typeOf(json.normalizer)} and pre-tokenizer ${typeOf(json.pre_tokenizer)}`;
  const vocabulary = vocabularyOf(model);
  const bytes = Array.from({ length: 256 }, (_, byte) => vocabulary.get(byteToken(byte)));
  if (model.byte_fallback !== true || bytes.includes(undefined))
    return 'a BPE of characters without a token for every byte';
  if (splitsWords(json) && [...vocabulary.keys()].some((token) => token.lastIndexOf(SPACE) > 0))
    return 'a BPE that splits at spaces but has multi-word tokens';
  const scores = scoresOf(model, vocabulary);
  if (scores === undefined) return 'a BPE whose merge order cannot be expressed as per-token scores';
  const { unk_token: unknown } = model;
  return {
    scores,
    bytes: new Set(bytes as readonly number[]),
    unknown: typeof unknown === 'string' ? vocabulary.get(unknown) : undefined,
    spacePrefix,
  };
}

const typeOf = (part: TokenizerComponent | null | undefined): string => part?.type ?? 'none';

/** Whether a space is prepended. Undefined unless the normalization is a standard replacement of spaces with ▁. */
function spacePrefixOf({ normalizer, pre_tokenizer: cut }: TokenizerJson): boolean | undefined {
  const steps =
    normalizer?.type === 'Sequence'
      ? (normalizer.normalizers as readonly TokenizerComponent[])
      : normalizer == null
        ? []
        : [normalizer];
  if (cut?.type === 'Metaspace') {
    const scheme = cut.prepend_scheme ?? (cut.add_prefix_space === false ? 'never' : 'always');
    return steps.length === 0 && (cut.replacement ?? SPACE) === SPACE ? scheme !== 'never' : undefined;
  }
  const last = steps.at(-1);
  if (last === undefined || !isSpaces(last) || steps.length > 2) return undefined;
  // A pre-tokenizer that splits on spaces has no effect once the normalizer has replaced them.
  if (cut != null && !(cut.type === 'Split' && (cut.pattern as { String?: string }).String === ' ')) return undefined;
  if (steps.length === 1) return false;
  return steps[0]!.type === 'Prepend' && steps[0]!.prepend === SPACE ? true : undefined;
}

const isSpaces = ({ type, pattern, content }: TokenizerComponent): boolean =>
  type === 'Replace' && (pattern as Partial<{ String: string }> & Pattern).String === ' ' && content === SPACE;

const splitsWords = ({ pre_tokenizer: cut }: TokenizerJson): boolean =>
  cut?.type === 'Metaspace' && cut.split !== false;

/**
 * A token's score is the negated rank of its first merge. This is equivalent to the merge list only if each token's
 * merges are consecutive, and every pair of tokens that forms a third is listed.
 */
function scoresOf(
  model: TokenizerComponent,
  vocabulary: ReadonlyMap<string, number>,
): ReadonlyMap<number, number> | undefined {
  const merges = (model.merges as readonly (string | readonly [string, string])[]).map((pair) =>
    typeof pair === 'string' ? (pair.split(' ') as [string, string]) : pair,
  );
  const scores = new Map<number, number>();
  const known = new Set<string>();
  let before: number | undefined;
  for (const [rank, [left, right]] of merges.entries()) {
    const id = vocabulary.get(left + right)!;
    if (scores.has(id) && id !== before) return undefined;
    if (!scores.has(id)) scores.set(id, -rank);
    before = id;
    known.add(left + SEPARATOR + right);
  }
  for (const token of vocabulary.keys()) {
    const characters = [...token];
    for (let i = 1, left = characters[0]!; i < characters.length; left += characters[i++]!) {
      const right = token.slice(left.length);
      if (vocabulary.has(left) && vocabulary.has(right) && !known.has(left + SEPARATOR + right)) return undefined;
    }
  }
  return scores;
}

/** No text token contains NUL, which is the byte token `<0x00>`. */
const SEPARATOR = '\0';
