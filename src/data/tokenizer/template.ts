import { choose, isTokenId, type TokenizerComponent } from './tokenizer-json.ts';

/** The tokens that the `post_processor` adds before and after a single sequence. */
export interface Template {
  readonly before: readonly number[];
  readonly after: readonly number[];
}

/** A special token, or the first or second text, with its token type. */
export type TemplateItem = { readonly type: number } & ({ readonly id: number } | { readonly text: 0 | 1 });
type Part = TokenizerComponent | null | undefined;
type Form = 'single' | 'pair';

export function templateOf(part: Part): Template {
  const items = templateItemsOf(part, 'single');
  const at = items.findIndex((item) => 'text' in item);
  if (at === -1) throw new TypeError('its post-processor leaves the text out');
  const idsIn = (some: typeof items): number[] => some.flatMap((item) => ('id' in item ? [item.id] : []));
  return { before: idsIn(items.slice(0, at)), after: idsIn(items.slice(at)) };
}

/** The layout of one text, or of a classifier's pair. */
export const templateItemsOf = (part: Part, form: Form): readonly TemplateItem[] =>
  part ? choose('post-processor', part, PROCESSORS)(part, form) : plain(form);

const FIRST: TemplateItem = { text: 0, type: 0 };
const plain = (form: Form): readonly TemplateItem[] => (form === 'single' ? [FIRST] : [FIRST, { text: 1, type: 1 }]);

/** `sep` and `cls` are written as [token, id]. RoBERTa has one token type, and two separators between a pair. */
function classified({ type: kind, cls, sep }: TokenizerComponent, form: Form): readonly TemplateItem[] {
  const token = (written: unknown, type = 0): TemplateItem => ({ id: idOf((written as readonly unknown[])[1]), type });
  const first = [token(cls), FIRST, token(sep)];
  if (form === 'single') return first;
  return kind === 'RobertaProcessing'
    ? [...first, token(sep), { text: 1, type: 0 }, token(sep)]
    : [...first, { text: 1, type: 1 }, token(sep, 1)];
}

const PROCESSORS: Readonly<Record<string, (part: TokenizerComponent, form: Form) => readonly TemplateItem[]>> = {
  // As a post-processor, ByteLevel only adjusts character offsets, so it adds no tokens.
  ByteLevel: (_, form) => plain(form),
  BertProcessing: classified,
  RobertaProcessing: classified,
  TemplateProcessing: (part, form) =>
    (part[form] as Readonly<Record<string, { id: string; type_id: number }>>[]).flatMap(
      ({ Sequence: text, SpecialToken: token }): TemplateItem[] =>
        text !== undefined
          ? [{ text: text.id === 'A' ? 0 : 1, type: text.type_id }]
          : Object(part.special_tokens)[token!.id].ids.map((id: unknown) => ({ id: idOf(id), type: token!.type_id })),
    ),
  // Each later processor takes the result so far as its single text.
  Sequence: ({ processors }, form) => {
    const [first, ...later] = (processors as TokenizerComponent[]).filter(({ type }) => type !== 'ByteLevel');
    return later.reduce(
      (inner, outer) => templateItemsOf(outer, 'single').flatMap((item) => ('text' in item ? inner : [item])),
      templateItemsOf(first, form),
    );
  },
};

function idOf(id: unknown): number {
  if (!isTokenId(id)) throw new TypeError(`its post-processor adds the id ${JSON.stringify(id)}`);
  return id;
}
