import { foldName } from './cells.ts';

/** Looks inside a zod schema: which keys it has, and what it allows at each. */

export interface SchemaPart {
  readonly shape?: Readonly<Record<string, SchemaPart>>;
  readonly def: {
    readonly type: string;
    readonly innerType?: SchemaPart;
    /** The input schema of a zod transform or pipe. */
    readonly in?: SchemaPart;
    readonly element?: SchemaPart;
    readonly items?: readonly SchemaPart[];
    readonly valueType?: SchemaPart;
    readonly options?: readonly SchemaPart[];
    readonly discriminator?: string;
    /** The allowed values of a zod enum. */
    readonly entries?: Readonly<Record<string, unknown>>;
    /** The allowed values of a zod literal. */
    readonly values?: readonly unknown[];
  };
  readonly isInt?: boolean;
  safeParse(value: unknown): { readonly success: boolean };
}

export const within = (value: unknown, key: PropertyKey): unknown =>
  (value as Readonly<Record<PropertyKey, unknown>> | null | undefined)?.[key];

export const accepts = (parts: readonly SchemaPart[], value: unknown): boolean =>
  parts.some((part) => part.safeParse(value).success);

/** The schemas inside wrappers and unions. A discriminated union gives only the options that `value` selects. */
export function alternativesOf(part: SchemaPart, value: unknown): readonly SchemaPart[] {
  const { innerType, in: input, options, discriminator } = part.def;
  const inner = innerType ?? input;
  if (inner !== undefined) return alternativesOf(inner, value);
  if (options === undefined) return [part];
  const all = options.flatMap((option) => alternativesOf(option, value));
  if (discriminator === undefined) return all;
  const given = within(value, discriminator);
  return all.filter(({ shape }) => {
    const tag = shape?.[discriminator];
    return tag !== undefined && (accepts([tag], given) || keywordOf(alternativesOf(tag, given), given) !== undefined);
  });
}

export const childrenOf = (parts: readonly SchemaPart[], key: PropertyKey): readonly SchemaPart[] =>
  parts.flatMap(({ shape, def }) => {
    if (typeof key === 'number') return def.element ?? def.items?.[key] ?? [];
    return shape !== undefined && Object.hasOwn(shape, key) ? shape[String(key)]! : (def.valueType ?? []);
  });

export function knownKeys(schema: SchemaPart, value: unknown, path: readonly PropertyKey[]): readonly string[] {
  const parts = alternativesOf(schema, value);
  const [key, ...rest] = path;
  const keys =
    key === undefined
      ? parts.flatMap(({ shape }) => Object.keys(shape ?? {}))
      : childrenOf(parts, key).flatMap((child) => knownKeys(child, within(value, key), rest));
  return [...new Set(keys)];
}

const foldKeyword = (word: string): string => foldName(word).replace(/[ _-]|\.$/g, '');

/** The only enum or literal value that equals `typed` apart from case, spaces, `-`, `_` and a final period. */
export function keywordOf(parts: readonly SchemaPart[], typed: unknown): string | undefined {
  if (typeof typed !== 'string') return undefined;
  const words = new Set(parts.flatMap(({ def }) => def.values ?? Object.values(def.entries ?? {})));
  const [match, another] = [...words].filter(
    (word): word is string => typeof word === 'string' && foldKeyword(word) === foldKeyword(typed),
  );
  return another === undefined ? match : undefined;
}
