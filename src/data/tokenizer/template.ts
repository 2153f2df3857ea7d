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

function idOf(id: unknown): number {
  if (!isTokenId(id)) throw new TypeError(`its post-processor adds the id ${JSON.stringify(id)}`);
  return id;
}
