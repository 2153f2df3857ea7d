/** The supported parts of Hugging Face's `tokenizer.json`. A part's `type` determines its other keys. */
export interface TokenizerJson {
  readonly added_tokens?: readonly AddedToken[] | null;
  readonly normalizer?: TokenizerComponent | null;
  readonly pre_tokenizer?: TokenizerComponent | null;
  readonly post_processor?: TokenizerComponent | null;
  readonly decoder?: TokenizerComponent | null;
  readonly model: TokenizerComponent;
}

/** A normalizer, pre-tokenizer, model, post-processor or decoder of `tokenizer.json`. */
export interface TokenizerComponent {
  readonly type?: string;
  readonly [key: string]: unknown;
}

export interface AddedToken {
  readonly id: number;
  readonly content: string;
  readonly single_word?: boolean;
  readonly lstrip?: boolean;
  readonly rstrip?: boolean;
  readonly normalized?: boolean;
  readonly special?: boolean;
}

/** A literal string, or a regular expression in Oniguruma syntax. */
export type Pattern = { readonly String: string } | { readonly Regex: string };

/** Ids index embedding rows, and no real embedding has more. */
const MAX_TOKEN_ID = 2 ** 24;

/** @throws TypeError, whose message omits the file name */
export function parseTokenizerJson(text: string): TokenizerJson {
  const parsed = JSON.parse(text) as TokenizerJson | null;
  if (typeof parsed !== 'object' || typeof parsed?.model !== 'object' || parsed.model === null)
    throw new TypeError('it has no model');
  for (const { id, content } of parsed.added_tokens ?? []) {
    if (typeof content !== 'string' || content === '' || !isTokenId(id))
      throw new TypeError(`its added token ${JSON.stringify(content)} has the id ${JSON.stringify(id)}`);
  }
  return { ...parsed, model: withType(parsed.model) };
}

/** Old files, such as GPT-2's, omit the model type, so it is inferred from the keys. */
function withType(model: TokenizerComponent): TokenizerComponent {
  if (model.type !== undefined) return model;
  const type = Array.isArray(model.vocab) ? 'Unigram' : 'merges' in model ? 'BPE' : 'WordPiece';
  return { ...model, type };
}

export const isTokenId = (id: unknown): id is number =>
  Number.isInteger(id) && (id as number) >= 0 && (id as number) < MAX_TOKEN_ID;

/** Several parts of a tokenizer need its vocabulary. */
const vocabularies = new WeakMap<object, ReadonlyMap<string, number>>();

/** The vocabulary of a BPE or WordPiece. @throws TypeError */
export function vocabularyOf({ vocab }: TokenizerComponent): ReadonlyMap<string, number> {
  if (typeof vocab !== 'object' || vocab === null) throw new TypeError('it has no vocabulary');
  const known = vocabularies.get(vocab);
  if (known !== undefined) return known;
  const ids = new Map<string, number>();
  for (const token of Object.keys(vocab)) {
    const id = (vocab as Readonly<Record<string, unknown>>)[token];
    if (!isTokenId(id)) throw new TypeError(`its token ${JSON.stringify(token)} has the id ${JSON.stringify(id)}`);
    ids.set(token, id);
  }
  if (ids.size === 0) throw new TypeError('it has no vocabulary');
  vocabularies.set(vocab, ids);
  return ids;
}

/** Looks up the implementation of a component by its type. @throws TypeError listing the supported types */
export function choose<T>(what: string, { type }: TokenizerComponent, known: Readonly<Record<string, T>>): T {
  const entry = type !== undefined && Object.hasOwn(known, type) ? known[type] : undefined;
  if (entry !== undefined) return entry;
  throw new TypeError(`its ${what} is of type ${String(type)}; supported types are ${Object.keys(known).join(', ')}`);
}
