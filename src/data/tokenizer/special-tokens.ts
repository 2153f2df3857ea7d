/** The verbatim text of the files that accompany a `tokenizer.json`, by file name. */
export type FilesBeside = Readonly<Record<string, string>>;

/** Files that are read along with `tokenizer.json` and saved again unchanged. */
export const BESIDE = [
  'tokenizer_config.json',
  'special_tokens_map.json',
  'added_tokens.json',
  'chat_template.jinja',
  'generation_config.json',
] as const;

export const TOKENIZER_FILES: readonly string[] = ['tokenizer.json', ...BESIDE];

const ROLES = ['bos', 'eos', 'unk', 'pad', 'sep', 'cls', 'mask'] as const;
export type Role = (typeof ROLES)[number];

/** Special tokens by role, from `tokenizer_config.json` or else `special_tokens_map.json`. */
export type SpecialTokens = Partial<Readonly<Record<Role, string>>>;

/** @throws TypeError naming the file that is not JSON */
export function specialTokensOf(beside: FilesBeside): SpecialTokens {
  const sources = [configOf(beside, 'tokenizer_config.json'), configOf(beside, 'special_tokens_map.json')];
  const found = ROLES.flatMap((role) => {
    const token = sources.map((source) => contentOf(source[`${role}_token`])).find((each) => each !== undefined);
    return token === undefined ? [] : [[role, token] as const];
  });
  return Object.fromEntries(found);
}

/** A token is written as its text, or as an object with its `content`. */
function contentOf(token: unknown): string | undefined {
  const content = typeof token === 'object' ? (token as { content?: unknown } | null)?.content : token;
  return typeof content === 'string' && content !== '' ? content : undefined;
}

/** One of the files that accompany a `tokenizer.json` is invalid. */
export class TokenizerConfigError extends TypeError {
  readonly file: string;
  readonly problem: string;

  constructor(file: (typeof BESIDE)[number], problem: string) {
    super(`its ${file} ${problem}`);
    this.file = file;
    this.problem = problem;
  }
}

/** Parses one of the files; empty if it is absent. @throws TokenizerConfigError */
export function configOf(beside: FilesBeside, name: (typeof BESIDE)[number]): Readonly<Record<string, unknown>> {
  const text = beside[name];
  if (text === undefined) return {};
  let parsed: unknown;
  try {
    parsed = JSON.parse(text);
  } catch {
    throw new TokenizerConfigError(name, 'is not JSON');
  }
  if (typeof parsed !== 'object' || parsed === null || Array.isArray(parsed))
    throw new TokenizerConfigError(name, 'is not a JSON object');
  return parsed as Readonly<Record<string, unknown>>;
}

/** The folder in which `transformers` saves the templates other than the default, as NAME.jinja. */
export const NAMED_TEMPLATES_FOLDER = 'additional_chat_templates';

/** The chat templates by name. `chat_template.jinja` takes precedence over the entry in `tokenizer_config.json`. */
export function chatTemplatesOf(beside: FilesBeside): ReadonlyMap<string, string> {
  const given = beside['chat_template.jinja'] ?? configOf(beside, 'tokenizer_config.json').chat_template;
  if (typeof given === 'string') return new Map([['default', given]]);
  const named: readonly ({ name?: unknown; template?: unknown } | null)[] = Array.isArray(given) ? given : [];
  return new Map(
    named.flatMap((each) => (typeof each?.template === 'string' ? [[String(each.name), each.template] as const] : [])),
  );
}

export const chatTemplateOf = (beside: FilesBeside): string | undefined => chatTemplatesOf(beside).get('default');

/**
 * Lists the templates in tokenizer_config.json, which `transformers` reads like {@link NAMED_TEMPLATES_FOLDER}. They are
 * then part of every copy of these files.
 */
export function withNamedTemplates(beside: FilesBeside, templates: ReadonlyMap<string, string>): FilesBeside {
  const { 'chat_template.jinja': _, ...others } = beside;
  const named = Array.from(templates, ([name, template]) => ({ name, template }));
  const config = { ...configOf(beside, 'tokenizer_config.json'), chat_template: named };
  return { ...others, 'tokenizer_config.json': `${JSON.stringify(config, null, 2)}\n` };
}
