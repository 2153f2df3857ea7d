import { precompiled } from '../../data/tokenizer/precompiled.ts';
import type { Part, Pattern, TokenizerJson } from '../../data/tokenizer/tokenizer-json.ts';

/**
 * SentencePiece's Unigram, which llama.cpp calls `t5` (`llm_tokenizer_ugm`): the cut of a text with the highest sum of scores. It normalizes by the same
 * table, makes runs of spaces one, and puts one before the text; it has no tokens for bytes.
 */
export interface Unigram {
  readonly pieces: readonly (readonly [token: string, score: number])[];
  readonly unknown: number;
  /** The normalization table as it is. */
  readonly table: Uint8Array;
}

const SPACE = '▁';

/** @returns what keeps llama.cpp from reading text as the tokenizer does, where something does */
export function unigramOf({ model, normalizer, pre_tokenizer: cut }: TokenizerJson): Unigram | string {
  const pieces = model.vocab as Unigram['pieces'];
  if (model.byte_fallback === true) return 'Unigram with tokens of bytes';
  if (typeof model.unk_id !== 'number') return 'Unigram without a token for what is unknown';
  const [first, ...rest] = partsOf(normalizer, 'normalizers');
  const table = first?.type === 'Precompiled' ? first.precompiled_charsmap : undefined;
  // Only then is each kind of white space a space for both.
  if (typeof table !== 'string' || precompiled(table)('a\n\tb') !== 'a  b')
    return 'Unigram without a normalization table that makes white space spaces';
  const cuts = partsOf(cut, 'pretokenizers');
  const metaspace = cuts.at(-1);
  const merges = cuts.length === 2 && cuts[0]!.type === 'WhitespaceSplit' ? rest.length === 0 : isMerging(rest);
  const puts = metaspace?.type === 'Metaspace' && (metaspace.prepend_scheme ?? 'always') === 'always';
  if (!merges || !puts || cuts.length > 2 || metaspace.add_prefix_space === false)
    return 'Unigram that does not make runs of spaces one, with one before the text';
  if (metaspace.split !== false && pieces.some(([token]) => token.lastIndexOf(SPACE) > 0))
    return 'Unigram that cuts between words, and has tokens of several words';
  return { pieces, unknown: model.unk_id, table: Buffer.from(table, 'base64') };
}

const partsOf = (part: Part | null | undefined, list: string): readonly Part[] =>
  part == null ? [] : part.type === 'Sequence' ? (part[list] as readonly Part[]) : [part];

/** Spaces at the end are left out, and runs of them are one: what converters write for that, in either order. */
function isMerging(steps: readonly Part[]): boolean {
  const strips = steps.filter(({ type, strip_right: right }) => type === 'Strip' && right === true);
  const replaces = steps.filter(
    ({ type, pattern, content }) =>
      type === 'Replace' &&
      (pattern as Partial<{ Regex: string }> & Pattern).Regex === ' {2,}' &&
      (content === ' ' || content === SPACE),
  );
  return steps.length === 2 && strips.length === 1 && replaces.length === 1;
}
