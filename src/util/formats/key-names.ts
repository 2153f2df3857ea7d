/**
 * Translates between the standard key names of a file and the stored names, which its schema and the parsed object
 * have. A file may use either name of each key. The names are in util/aliases.ts.
 */
import type { ALIASES, Alias, AliasScope } from '../aliases.ts';
import { within } from './schema-parts.ts';

export type KeyPath = readonly PropertyKey[];

interface Renaming {
  /** The stored path of the mapping that has the key, or of the key that has the value. */
  readonly at: readonly string[];
  readonly stored: string;
  readonly standard: string;
}

export interface KeyNames {
  readonly keys: readonly Renaming[];
  readonly values: readonly Renaming[];
}

export function keyNamesOf(aliases: readonly Alias[]): KeyNames {
  const renaming = ({ old, standard }: Alias): Renaming => {
    const path = old.split(/\.|: /);
    return { at: path.slice(0, -1), stored: path.at(-1)!, standard: standard.split(/\.|: /).at(-1)! };
  };
  const isValue = ({ old }: Alias): boolean => old.includes(': ');
  return {
    keys: aliases.filter((alias) => !isValue(alias)).map(renaming),
    values: aliases.filter(isValue).map(renaming),
  };
}

/** @param path in stored names */
export const renamingsAt = (renamings: readonly Renaming[], path: KeyPath): readonly Renaming[] =>
  renamings.filter(({ at }) => at.length === path.length && at.every((key, i) => key === '*' || key === path[i]));

/** The standard name of a key of the mapping at `parent`, a path in stored names. */
export const standardName = (names: KeyNames, parent: KeyPath, key: string): string =>
  renamingsAt(names.keys, parent).find(({ stored }) => stored === key)?.standard ?? key;

/** @param path in any mix of stored and standard names */
export function storedPath(names: KeyNames, path: KeyPath): KeyPath {
  const stored: PropertyKey[] = [];
  for (const key of path)
    stored.push(renamingsAt(names.keys, stored).find(({ standard }) => standard === key)?.stored ?? key);
  return stored;
}

/** A stored path as `document` spells it. Keys that the document lacks get their standard names. */
export function writtenPath(names: KeyNames, path: KeyPath, document?: unknown): KeyPath {
  let parent = document;
  return path.map((key, i) => {
    const isStandard = typeof key === 'string' && within(parent, key) === undefined;
    const written = isStandard ? standardName(names, path.slice(0, i), key) : key;
    parent = within(parent, written);
    return written;
  });
}

const isPlainObject = (value: unknown): value is Readonly<Record<string, unknown>> =>
  typeof value === 'object' && value !== null && Object.getPrototypeOf(value) === Object.prototype;

/**
 * A copy of an unvalidated document with stored names only.
 * @param refuseBoth throws, for a key that is given under both names; the paths are as written
 */
export function withStoredNames(
  names: KeyNames,
  document: unknown,
  refuseBoth: (old: KeyPath, standard: KeyPath) => never,
): unknown {
  function translate(value: unknown, written: KeyPath): unknown {
    const path = storedPath(names, written);
    if (typeof value === 'string')
      return renamingsAt(names.values, path).find(({ standard }) => standard === value.toLowerCase())?.stored ?? value;
    if (Array.isArray(value)) return value.map((item, i) => translate(item, [...written, i]));
    if (!isPlainObject(value)) return value;
    const renamed = renamingsAt(names.keys, path).filter(({ standard }) => Object.hasOwn(value, standard));
    for (const { stored, standard } of renamed)
      if (Object.hasOwn(value, stored)) refuseBoth([...written, stored], [...written, standard]);
    return Object.fromEntries(
      Object.entries(value).map(([key, item]) => [
        renamed.find(({ standard }) => standard === key)?.stored ?? key,
        translate(item, [...written, key]),
      ]),
    );
  }
  return names.keys.length + names.values.length === 0 ? document : translate(document, []);
}

/** A copy of a document in stored names, with standard names instead. */
export function withStandardNames(names: KeyNames, document: unknown, path: KeyPath = []): unknown {
  if (Array.isArray(document)) return document.map((item, i) => withStandardNames(names, item, [...path, i]));
  if (!isPlainObject(document))
    return renamingsAt(names.values, path).find(({ stored }) => stored === document)?.standard ?? document;
  return Object.fromEntries(
    Object.entries(document).map(([key, item]) => [
      standardName(names, path, key),
      withStandardNames(names, item, [...path, key]),
    ]),
  );
}

type RowsOf<Scope> = Extract<(typeof ALIASES)[number], { readonly scope: Scope }>;
type LastKey<Path> = Path extends `${string}.${infer Rest}` ? LastKey<Rest> : Path & string;
type StandardKey<Scope, Path> = LastKey<Extract<RowsOf<Scope>, { readonly old: Path }>['standard']>;
type StandardValue<Row, Path extends string> = Row extends {
  readonly old: `${Path}: ${string}`;
  readonly standard: `${string}: ${infer Value}`;
}
  ? Value
  : never;
type KeyAt<Prefix extends string, Key> = `${Prefix}${string extends Key ? '*' : Key & string}`;

type ValueWithEitherName<T, Scope extends AliasScope, Path extends string> = [
  Extract<RowsOf<Scope>, { readonly old: `${Path}.${string}` }>,
] extends [never]
  ? T | StandardValue<RowsOf<Scope>, Path>
  : WithEitherName<T, Scope, `${Path}.`>;

/** The type of a file's contents, given in stored names as `T`, with the standard names added. */
export type WithEitherName<T, Scope extends AliasScope, Prefix extends string = ''> = T extends readonly (infer Item)[]
  ? WithEitherName<Item, Scope, `${Prefix}*.`>[]
  : T extends object
    ? { [Key in keyof T]: ValueWithEitherName<T[Key], Scope, KeyAt<Prefix, Key>> } & {
        [Key in keyof T as StandardKey<Scope, KeyAt<Prefix, Key>>]?: ValueWithEitherName<
          T[Key],
          Scope,
          KeyAt<Prefix, Key>
        >;
      }
    : T;
