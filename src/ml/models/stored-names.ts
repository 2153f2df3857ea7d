import type { ModelType } from './model-types.ts';

/** Applies the rules by which `transformers` renames and fuses a checkpoint's tensors when it loads them. */

/** The stored tensors of one `state_dict()` entry, in the order of their elements. A missing part is undefined. */
export interface StoredParts {
  readonly names: readonly (string | undefined)[];
  /** The length of the first dimension, if the parts are stacked. */
  readonly stacked?: number;
  readonly isFused: boolean;
}

const compiled = new Map<string, RegExp>();

export function patternOf(source: string): RegExp {
  if (!compiled.has(source)) compiled.set(source, new RegExp(source));
  return compiled.get(source)!;
}

export const renamed = ({ renamings = [] }: ModelType, name: string): string =>
  renamings.reduce((each, [pattern, replacement]) => each.replace(patternOf(pattern), replacement), name);

/** Groups stored names by the name that `transformers` gives them. */
export function storedPartsOf(type: ModelType, stored: Iterable<string>): ReadonlyMap<string, StoredParts> {
  const members = [...stored].map((name) => ({ name, ...roleIn(type, renamed(type, name)) }));
  const groups = [...Map.groupBy(members, ({ whole }) => whole)].map(([whole, group]): [string, StoredParts] => {
    const { fusion } = group[0]!;
    if (fusion === undefined) return [whole, { names: [group.at(-1)!.name], isFused: false }];
    // An index beyond the number of tensors leaves a gap in any case.
    const count = Math.min(group.length, Math.max(...group.map(({ index }) => index))) + 1;
    const names = Array.from<string | undefined>({ length: count * fusion.parts.length });
    for (const { name, part, index } of group.filter((each) => each.index < count))
      names[fusion.stacks ? index * fusion.parts.length + part : part * count + index] = name;
    return [whole, { names, isFused: true, ...(fusion.stacks && { stacked: count }) }];
  });
  return new Map(groups);
}

function roleIn({ fusions = [] }: ModelType, name: string) {
  for (const fusion of fusions)
    for (const [part, source] of fusion.parts.entries()) {
      const match = patternOf(source).exec(name);
      if (match !== null)
        return { whole: name.replace(match[0], fusion.name), fusion, part, index: Number(match[1] ?? 0) };
    }
  return { whole: name, fusion: undefined, part: 0, index: 0 };
}
