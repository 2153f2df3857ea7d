import { choose, isTokenId, type TokenizerComponent } from './tokenizer-json.ts';

/** The tokens that the `post_processor` adds before and after a single sequence. */
export interface Template {
  readonly before: readonly number[];
  readonly after: readonly number[];
}

const NOTHING: Template = { before: [], after: [] };

export const templateOf = (part: TokenizerComponent | null | undefined): Template =>
  part === null || part === undefined ? NOTHING : choose('post-processor', part, PROCESSORS)(part);

/** `sep` and `cls` are written as [token, id]. */
const classified = ({ cls, sep }: TokenizerComponent): Template => ({
  before: [idOf((cls as readonly unknown[])[1])],
  after: [idOf((sep as readonly unknown[])[1])],
});

const PROCESSORS: Readonly<Record<string, (part: TokenizerComponent) => Template>> = {
  // As a post-processor, ByteLevel only adjusts character offsets, so it adds no tokens.
  ByteLevel: () => NOTHING,
  BertProcessing: classified,
  RobertaProcessing: classified,
  TemplateProcessing: ({ single, special_tokens: special }) => {
    const [before, after]: [number[], number[]] = [[], []];
    let reached = false;
    for (const item of single as readonly Readonly<Record<string, { readonly id: string }>>[]) {
      if (item.Sequence !== undefined) reached = true;
      if (item.SpecialToken === undefined) continue;
      const { ids } = (special as Readonly<Record<string, { readonly ids: readonly unknown[] }>>)[
        item.SpecialToken.id
      ]!;
      (reached ? after : before).push(...ids.map(idOf));
    }
    if (!reached) throw new TypeError('its post-processor leaves the text out');
    return { before, after };
  },
  Sequence: ({ processors }) =>
    (processors as readonly TokenizerComponent[]).map(templateOf).reduce((inner, outer) => ({
      before: [...outer.before, ...inner.before],
      after: [...inner.after, ...outer.after],
    })),
};

/** A special token, or the first or second text, with its token type. */
export type TemplateItem = { readonly type: number } & ({ readonly id: number } | { readonly text: 0 | 1 });

/** The layout of a classifier's input. A tokenizer has at most one processor that adds tokens. */
export function templateItemsOf(
  part: TokenizerComponent | null | undefined,
  form: 'single' | 'pair',
): readonly TemplateItem[] {
  const own =
    part?.type === 'Sequence'
      ? (part.processors as TokenizerComponent[]).find(({ type }) => type !== 'ByteLevel')
      : part;
  if (own?.type === 'TemplateProcessing')
    return (own[form] as Readonly<Record<string, { id: string; type_id: number }>>[]).flatMap(
      ({ Sequence: text, SpecialToken: token }): TemplateItem[] =>
        text !== undefined
          ? [{ text: text.id === 'A' ? 0 : 1, type: text.type_id }]
          : Object(own.special_tokens)[token!.id].ids.map((id: unknown) => ({ id: idOf(id), type: token!.type_id })),
    );
  const { before, after } = templateOf(own);
  const tokens = (ids: readonly number[], type: number): TemplateItem[] => ids.map((id) => ({ id, type }));
  const first: TemplateItem[] = [...tokens(before, 0), { text: 0, type: 0 }, ...tokens(after, 0)];
  if (form === 'single') return first;
  return own?.type === 'RobertaProcessing'
    ? [...first, ...tokens(after, 0), { text: 1, type: 0 }, ...tokens(after, 0)]
    : [...first, { text: 1, type: 1 }, ...tokens(after, 1)];
}

function idOf(id: unknown): number {
  if (!isTokenId(id)) throw new TypeError(`its post-processor adds the id ${JSON.stringify(id)}`);
  return id;
}
