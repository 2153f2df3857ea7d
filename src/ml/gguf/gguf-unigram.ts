import { precompiled } from '../../data/tokenizer/precompiled.ts';
import type { Part, Pattern, TokenizerJson } from '../../data/tokenizer/tokenizer-json.ts';

/**
 * SentencePiece Unigram, which llama.cpp calls `t5` (`llm_tokenizer_ugm`). It picks the segmentation with the highest
 * total score. llama.cpp applies the same normalization table, collapses runs of spaces and prepends one. It has no
 * byte fallback.
 */
export interface Unigram {
  readonly pieces: readonly (readonly [token: string, score: number])[];
  readonly unknown: number;
  /** The precompiled normalization table. */
  readonly table: Uint8Array;
}

const SPACE = '▁';

/** @returns the converted tokenizer, or a description of why llama.cpp would tokenize differently */
export function unigramOf({ model, normalizer, pre_tokenizer: cut }: TokenizerJson): Unigram | string {
  const pieces = model.vocab as Unigram['pieces'];
  if (model.byte_fallback === true) return 'Unigram with byte fallback';
  if (typeof model.unk_id !== 'number') return 'Unigram without an unknown token';
  const [first, ...rest] = partsOf(normalizer, 'normalizers');
  const table = first?.type === 'Precompiled' ? first.precompiled_charsmap : undefined;
  // Both tokenizers treat whitespace alike only if the table maps it to spaces.
  if (typeof table !== 'string' || precompiled(table)('a\n\tb') !== 'a  b')
    return 'Unigram without a normalization table that maps whitespace to spaces';
  const cuts = partsOf(cut, 'pretokenizers');
  const metaspace = cuts.at(-1);
  const merges = cuts.length === 2 && cuts[0]!.type === 'WhitespaceSplit' ? rest.length === 0 : collapsesSpaces(rest);
  const puts = metaspace?.type === 'Metaspace' && (metaspace.prepend_scheme ?? 'always') === 'always';
  if (!merges || !puts || cuts.length > 2 || metaspace.add_prefix_space === false)
    return 'Unigram that does not collapse runs of spaces and prepend one';
  if (metaspace.split !== false && pieces.some(([token]) => token.lastIndexOf(SPACE) > 0))
    return 'Unigram that splits at spaces but has multi-word tokens';
  return { pieces, unknown: model.unk_id, table: Buffer.from(table, 'base64') };
}

const partsOf = (part: Part | null | undefined, list: string): readonly Part[] =>
  part == null ? [] : part.type === 'Sequence' ? (part[list] as readonly Part[]) : [part];

/** Whether the normalizers strip trailing spaces and collapse runs of spaces, in either order. */
function collapsesSpaces(steps: readonly Part[]): boolean {
  const strips = steps.filter(({ type, strip_right: right }) => type === 'Strip' && right === true);
  const replaces = steps.filter(
    ({ type, pattern, content }) =>
      type === 'Replace' &&
      (pattern as Partial<{ Regex: string }> & Pattern).Regex === ' {2,}' &&
      (content === ' ' || content === SPACE),
  );
  return steps.length === 2 && strips.length === 1 && replaces.length === 1;
}
