import { HelioError } from '../util/errors.ts';
import { END_OF_TEXT } from './bpe-training.ts';
import { BYTE_TOKEN, decoderOf, hasByteFallback } from './tokenizer/decoders.ts';
import { type Anchor, type Anchored, encoderOf } from './tokenizer/encoder.ts';
import {
  chatTemplateOf,
  chatTemplatesOf,
  configOf,
  type FilesBeside,
  type SpecialTokens,
  specialTokensOf,
  TokenizerConfigError,
} from './tokenizer/special-tokens.ts';
import { templateOf } from './tokenizer/template.ts';
import {
  type AddedToken,
  isTokenId,
  parseTokenizerJson,
  type TokenizerJson,
  vocabularyOf,
} from './tokenizer/tokenizer-json.ts';

/** Maps ids to tokens and back. Some ids may be unused. */
export interface Vocabulary {
  readonly tokens: readonly (string | undefined)[];
  readonly ids: ReadonlyMap<string, number>;
}

/**
 * Finds the end-of-text token: `eos_token`, else the last token that the template appends, else the first of {@link
 * KNOWN_ENDS} in the vocabulary.
 *
 * @param after the tokens that the template appends
 * @returns undefined if there is none
 */
export function endOfTextOf(
  { tokens, ids }: Vocabulary,
  special: SpecialTokens,
  after: readonly number[],
): string | undefined {
  const last = after.at(-1);
  return special.eos ?? (last === undefined ? KNOWN_ENDS.find((token) => ids.has(token)) : tokens[last]);
}

/** End-of-text tokens of well-known models. */
const KNOWN_ENDS: readonly string[] = [
  '<|endoftext|>',
  '</s>',
  '<|end_of_text|>',
  '<eos>',
  '<|im_end|>',
  '<|eot_id|>',
  '<|end|>',
  '[EOS]',
  '[SEP]',
];

/** Encodes text to token ids and decodes them, with the same results as Hugging Face's `tokenizers`. */
export interface Tokenizer {
  /** The largest id plus one. A model's embedding may have additional, unused rows. */
  readonly vocabularySize: number;
  /** The token that separates documents. */
  readonly endOfTextId: number;
  /** The end-of-text token as a string. */
  readonly endOfText: string;
  /** Tokens that end generation: end-of-text, and those in `generation_config.json`. */
  readonly stopIds: readonly number[];
  /** Tokens around each document: the post-processor's template, plus end-of-text if the template lacks it. */
  readonly before: readonly number[];
  readonly after: readonly number[];
  /** Special tokens by role (bos, eos, pad and so on). */
  readonly special: SpecialTokens;
  /** The Jinja chat template. */
  readonly chatTemplate: string | undefined;
  /** The template named `tool_use`, which replaces it for conversations with tools. */
  readonly toolTemplate?: string | undefined;
  /** @param place 'goes on' if the text continues earlier text, so that no prefix space is added */
  encode(text: string, place?: 'begins' | 'goes on'): readonly number[];
  /** Like `encode`, with the places at which the text can be split without changing its tokens. */
  encodeAnchored?(text: string): Anchored;
  /** Skips special tokens. */
  decode(ids: readonly number[]): string;
  tokenOf(id: number): string | undefined;
  idOf(token: string): number | undefined;
  /** Whether `decode` skips this token. */
  isSpecial(id: number): boolean;
  /** Whether this is a byte-fallback token, which decodes only together with its neighbors. */
  isByte(id: number): boolean;
}

export interface TokenizerOptions {
  /** The other tokenizer files, such as `tokenizer_config.json`. */
  readonly beside?: FilesBeside;
  /** The end-of-text token. Default: the one that the files name. */
  readonly endOfText?: string;
}

/** Loads a Hugging Face `tokenizer.json`. Throws HELIO-1004 for an unsupported component or no end-of-text token. */
export function loadTokenizer(json: string, source: string, options: TokenizerOptions = {}): Tokenizer {
  const [known, beside] = [latest?.deref(), JSON.stringify(options.beside ?? {})];
  const from = known && sources.get(known);
  const endsAlike = options.endOfText === from?.endOfText || options.endOfText === known?.endOfText;
  if (from?.json === json && from.beside === beside && endsAlike) return known!;
  const tokenizer = explained(source, () => tokenizerOf(json, options));
  sources.set(tokenizer, { json, beside, endOfText: options.endOfText });
  latest = new WeakRef(tokenizer);
  return tokenizer;
}

/** A run asks for its tokenizer several times, and parsing one takes up to seconds. */
let latest: WeakRef<Tokenizer> | undefined;
const sources = new WeakMap<
  Tokenizer,
  { readonly json: string; readonly beside: string; readonly endOfText: string | undefined }
>();

function explained<T>(source: string, work: () => T): T {
  try {
    return work();
  } catch (error) {
    if (error instanceof HelioError) throw error;
    if (error instanceof TokenizerConfigError)
      throw new HelioError(
        'HELIO-1004',
        `${error.file} ${error.problem}. It is in the folder of ${source}.`,
        `Correct ${error.file}, or restore it from a backup or from the model's repository.`,
        { cause: error },
      );
    throw new HelioError(
      'HELIO-1004',
      `${source} is not a tokenizer that can be used: ${error instanceof Error ? error.message : String(error)}.`,
      'If the file is damaged, restore it from a backup. For a new run, give a tokenizer.json in Hugging Face format, or leave tokenizer.path out to train one.',
      { cause: error },
    );
  }
}

function tokenizerOf(json: string, { beside = {}, endOfText: given }: TokenizerOptions): Tokenizer {
  const parsed = withDeclared(parseTokenizerJson(json), beside);
  const vocabulary = tokensOf(parsed);
  const { tokens, ids } = vocabulary;
  const encoder = encoderOf(parsed);
  const spelled = [...tokens];
  for (const token of parsed.added_tokens ?? []) spelled[token.id] = encoder.spelling(token);
  const special = specialTokensOf(beside);
  const template = templateOf(parsed.post_processor);
  const decoder = decoderOf(parsed.decoder);
  const specialIds = new Set(
    (parsed.added_tokens ?? []).filter(({ special: hide }) => hide === true).map(({ id }) => id),
  );
  const bytes = hasByteFallback(parsed.decoder);

  const endOfText = given ?? endOfTextOf(vocabulary, special, template.after);
  if (endOfText === undefined)
    throw new TypeError('nothing says which token ends a text: name it as eos_token in tokenizer_config.json');
  const endOfTextId = ids.get(endOfText);
  if (endOfTextId === undefined) throw new TypeError(`it has no ${endOfText} token`);
  const ends = template.after.at(-1) === endOfTextId;
  return {
    vocabularySize: tokens.length,
    endOfTextId,
    endOfText,
    stopIds: [endOfTextId, ...[configOf(beside, 'generation_config.json').eos_token_id].flat().filter(isTokenId)],
    before: template.before,
    after: ends ? template.after : [...template.after, endOfTextId],
    special,
    chatTemplate: chatTemplateOf(beside),
    toolTemplate: chatTemplatesOf(beside).get('tool_use'),
    encode: (text, place = 'begins') => encoder.encode(text, place === 'goes on'),
    encodeAnchored: (text) => {
      const anchors: Anchor[] = [];
      return { ids: encoder.encode(text, false, anchors), anchors };
    },
    decode: (list) =>
      decoder(list.flatMap((id) => (specialIds.has(id) || spelled[id] === undefined ? [] : [spelled[id]]))),
    tokenOf: (id) => tokens[id],
    idOf: (token) => ids.get(token),
    isSpecial: (id) => specialIds.has(id),
    isByte: (id) => bytes && BYTE_TOKEN.test(tokens[id] ?? ''),
  };
}

/** The added tokens of tokenizer.json and tokenizer_config.json. @throws TypeError */
export const addedTokensOf = (json: string, beside: FilesBeside): readonly AddedToken[] =>
  withDeclared(parseTokenizerJson(json), beside).added_tokens ?? [];

/** `added_tokens_decoder` in tokenizer_config.json can add tokens to tokenizer.json, or override them. */
function withDeclared(json: TokenizerJson, beside: FilesBeside): TokenizerJson {
  const { added_tokens_decoder: declared } = configOf(beside, 'tokenizer_config.json');
  if (typeof declared !== 'object' || declared === null) return json;
  const added = new Map((json.added_tokens ?? []).map((token) => [token.content, token]));
  for (const [key, token] of Object.entries(declared as Readonly<Record<string, Omit<AddedToken, 'id'>>>)) {
    const id = Number(key);
    if (!isTokenId(id) || typeof token?.content !== 'string' || token.content === '')
      throw new TokenizerConfigError(
        'tokenizer_config.json',
        `has the invalid entry ${JSON.stringify(key)} in added_tokens_decoder`,
      );
    added.set(token.content, { ...token, id: added.get(token.content)?.id ?? id });
  }
  return { ...json, added_tokens: [...added.values()] };
}

function tokensOf({ model, added_tokens: added }: TokenizerJson): Vocabulary {
  const { vocab } = model;
  const ids = new Map<string, number>(
    Array.isArray(vocab)
      ? (vocab as readonly (readonly [string, number])[]).map(([token], id) => [token, id])
      : vocabularyOf(model),
  );
  const tokens: (string | undefined)[] = [];
  for (const [token, id] of ids) tokens[id] = token;
  for (const { content, id } of added ?? []) {
    ids.set(content, id);
    tokens[id] = content;
  }
  return { tokens, ids };
}

/** Adds an end-of-text token to a new model's tokenizer JSON if it has none. Throws like {@link loadTokenizer}. */
export function withEndOfText(json: string, source: string, beside: FilesBeside = {}): string {
  const complete = explained(source, () => completed(json, beside));
  loadTokenizer(complete, source, { beside });
  return complete;
}

function completed(json: string, beside: FilesBeside): string {
  const parsed = parseTokenizerJson(json);
  const vocabulary = tokensOf(withDeclared(parsed, beside));
  const { after } = templateOf(parsed.post_processor);
  if (endOfTextOf(vocabulary, specialTokensOf(beside), after) !== undefined) return json;
  const flags = { single_word: false, lstrip: false, rstrip: false, normalized: false, special: true };
  const end = { id: vocabulary.tokens.length, content: END_OF_TEXT, ...flags };
  return `${JSON.stringify({ ...parsed, added_tokens: [...(parsed.added_tokens ?? []), end] }, null, 2)}\n`;
}
