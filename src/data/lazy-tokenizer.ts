/** Parsing a large tokenizer takes seconds, and a host needs only a few facts about it to coordinate a run. */
import type { Tokenizer } from './tokenizer.ts';

type Field =
  | 'vocabularySize'
  | 'endOfTextId'
  | 'endOfText'
  | 'stopIds'
  | 'before'
  | 'after'
  | 'special'
  | 'chatTemplate'
  | 'toolTemplate';

/** Plain data, which can be sent to another process. */
export interface TokenizerFacts extends Pick<Tokenizer, Field> {
  readonly specialIds: ReadonlyMap<string, number | undefined>;
}

export function factsOf(tokenizer: Tokenizer): TokenizerFacts {
  const { vocabularySize, endOfTextId, endOfText, stopIds, before, after, special, chatTemplate, toolTemplate } =
    tokenizer;
  const specialIds = new Map(Object.values(special).map((token) => [token, tokenizer.idOf(token)]));
  return {
    vocabularySize,
    endOfTextId,
    endOfText,
    stopIds,
    before,
    after,
    special,
    chatTemplate,
    toolTemplate,
    specialIds,
  };
}

/** Calls `load` at the first question that the facts do not answer. */
export function lazyTokenizer({ specialIds, ...fields }: TokenizerFacts, load: () => Tokenizer): Tokenizer {
  let loaded: Tokenizer | undefined;
  const whole = (): Tokenizer => {
    loaded ??= load();
    return loaded;
  };
  return {
    ...fields,
    encode: (text, place) => whole().encode(text, place),
    encodeAnchored: (text) => whole().encodeAnchored!(text),
    decode: (ids) => whole().decode(ids),
    tokenOf: (id) => whole().tokenOf(id),
    idOf: (token) => (specialIds.has(token) ? specialIds.get(token) : whole().idOf(token)),
    isSpecial: (id) => whole().isSpecial(id),
    isByte: (id) => whole().isByte(id),
  };
}
