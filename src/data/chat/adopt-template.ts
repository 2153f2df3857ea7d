/** Gives a tokenizer another chat template, with the special tokens that the template needs. */
import { configOf, type FilesBeside, type SpecialTokens, withNamedTemplates } from '../tokenizer/special-tokens.ts';
import { type AddedToken, parseTokenizerJson } from '../tokenizer/tokenizer-json.ts';
import { addedTokensOf, loadTokenizer, type Tokenizer } from '../tokenizer.ts';
import { ASSISTANT, type Message } from './conversation.ts';
import { usableTurnEnd } from './stop-tokens.ts';
import { chatTemplate } from './template.ts';

export interface TokenizerFiles {
  readonly tokenizerJson: string;
  readonly beside: FilesBeside;
}

/** A template, with the tokens of the tokenizer that it comes from, if any. */
export interface TemplateSource {
  readonly template: string;
  /** All its templates by name, such as `tool_use`. */
  readonly named?: ReadonlyMap<string, string>;
  readonly special: SpecialTokens;
  readonly added: readonly AddedToken[];
}

export interface Adopted extends TokenizerFiles {
  /** The tokens that were added, or made special. */
  readonly tokens: readonly string[];
  /** Whether a special token ends the assistant's turn. */
  readonly endsTurns: boolean;
}

/** Gemma also lists runs of whitespace as added tokens. Adding those would change how ordinary text is tokenized. */
const BRACKETED = /^[<[].+[>\]]$/s;
/** Such as `<|im_start|>` or `<start_of_turn>`. */
const TURN_MARKER = /<[|｜][^<>\s]+[|｜]>|<[a-z]+(?:_[a-z]+)+>/g;
const FINAL_MARKER = /(?:<[^<>\s]+>|\[[^[\]\s]+\])(?=\s*$)/;
const FLAGS = { single_word: false, lstrip: false, rstrip: false, normalized: false, special: true } as const;

/**
 * Adds the source's tokens as TRL's `clone_chat_template` does, but only those that the template writes. If no token
 * ends the assistant's turn even then, the template's markers become tokens, because generation stops only at a token.
 *
 * @throws HelioError HELIO-1004 if the template is invalid
 */
export function adoptTemplate(files: TokenizerFiles, source: TemplateSource): Adopted {
  const own = load(files);
  const isBare = files.beside['tokenizer_config.json'] === undefined;
  const begin = own.before.length === 1 ? { bos: own.tokenOf(own.before[0]!) } : {};
  const roles = Object.entries({ ...source.special, ...begin, eos: own.endOfText }).filter(
    ([role]) =>
      !Object.hasOwn(own.special, role) && (source.template.includes(`${role}_token`) || (isBare && role === 'eos')),
  );
  const special = { ...own.special, ...Object.fromEntries(roles) };
  const [exchange, ...others] = renderProbes(source.template, special);
  const written = [
    source.template,
    ...(source.named?.values() ?? []),
    exchange,
    ...others,
    ...roles.map(([, token]) => token),
  ].join('\n');
  const taken = source.added.filter(
    ({ content }) => BRACKETED.test(content) && written.includes(content) && !isOneToken(own, content),
  );
  const config = {
    ...(isBare && { tokenizer_class: 'PreTrainedTokenizerFast' }),
    ...Object.fromEntries(roles.map(([role, token]) => [`${role}_token`, token])),
  };
  const withTokens = (tokens: readonly Omit<AddedToken, 'id'>[]): Adopted => {
    const changed = withTemplate(withAddedTokens(files, own, tokens), source.template, config, source.named);
    const endsTurns = usableTurnEnd(load(changed)) !== undefined;
    return { ...changed, tokens: tokens.map(({ content }) => content), endsTurns };
  };
  const adopted = withTokens(taken);
  const end = adopted.endsTurns ? undefined : FINAL_MARKER.exec(exchange!)?.[0];
  if (end === undefined) return adopted;
  const markers = [...new Set([...([exchange, ...others].join('\n').match(TURN_MARKER) ?? []), end])].filter(
    (marker) => marker === end || !(isOneToken(own, marker) || adopted.tokens.includes(marker)),
  );
  return withTokens([...taken.filter(({ content }) => content !== end), ...markers.map((content) => ({ content }))]);
}

/**
 * Stores the template in chat_template.jinja, and removes the one in tokenizer_config.json, which older tools read.
 * @param named templates that are stored with it
 */
export function withTemplate(
  files: TokenizerFiles,
  template: string,
  more: object = {},
  named?: ReadonlyMap<string, string>,
): TokenizerFiles {
  const { chat_template: replaced, ...config } = configOf(files.beside, 'tokenizer_config.json');
  const isChanged = replaced !== undefined || Object.keys(more).length > 0;
  const beside = { ...files.beside, ...(isChanged && { 'tokenizer_config.json': json({ ...config, ...more }) }) };
  if (named !== undefined && named.size > 1)
    return { ...files, beside: withNamedTemplates(beside, new Map(named).set('default', template)) };
  return { ...files, beside: { ...beside, 'chat_template.jinja': template } };
}

const load = ({ tokenizerJson, beside }: TokenizerFiles): Tokenizer =>
  loadTokenizer(tokenizerJson, "the run's tokenizer", { beside });

const json = (value: unknown): string => `${JSON.stringify(value, null, 2)}\n`;

const isOneToken = ({ encode, idOf }: Tokenizer, content: string): boolean =>
  idOf(content) !== undefined && encode(content).includes(idOf(content)!);

/** Renders one exchange, then other roles, because a template may assemble a token from the role's name. */
function renderProbes(source: string, special: SpecialTokens): readonly string[] {
  const template = chatTemplate(source, special);
  const probes = [
    ['user', ASSISTANT],
    ['system', 'user', ASSISTANT],
    ['user', ASSISTANT, 'tool', ASSISTANT],
  ];
  return probes.map((roles) => {
    const messages = roles.map((role): Message => ({ role, content: '?' }));
    try {
      return template.render({ messages }, messages, false).text;
    } catch {
      // The template rejects these roles, so it writes no tokens for them.
      return '';
    }
  });
}

/** A token that the vocabulary has keeps its id. The others get the next free ids. */
function withAddedTokens(
  files: TokenizerFiles,
  own: Tokenizer,
  tokens: readonly Omit<AddedToken, 'id'>[],
): TokenizerFiles {
  if (tokens.length === 0) return files;
  let next = own.vocabularySize;
  const added = tokens.map((token) => ({ ...FLAGS, ...token, id: own.idOf(token.content) ?? next++ }));
  const kept = addedTokensOf(files.tokenizerJson, files.beside).filter(
    ({ id }) => !added.some((each) => each.id === id),
  );
  const all = [
    ...kept.map((token) => ({ ...FLAGS, special: false, normalized: token.special !== true, ...token })),
    ...added,
  ];
  const tokenizerJson = json({
    ...parseTokenizerJson(files.tokenizerJson),
    added_tokens: all.sort((a, b) => a.id - b.id),
  });
  const config = configOf(files.beside, 'tokenizer_config.json');
  if (config.added_tokens_decoder === undefined) return { ...files, tokenizerJson };
  // `transformers` takes the added tokens from this list if there is one.
  const declared = Object.fromEntries(all.map(({ id, ...token }) => [id, token]));
  const beside = { ...files.beside, 'tokenizer_config.json': json({ ...config, added_tokens_decoder: declared }) };
  return { tokenizerJson, beside };
}
