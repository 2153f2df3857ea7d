/** The names of a community's people. */
import { foldName } from '../../util/formats/cells.ts';

/** The part of an account that a class list describes. */
export interface Person {
  /** The account name, which commands and URLs use. */
  readonly name: string;
  readonly displayName?: string | undefined;
  readonly group?: string | undefined;
  readonly email?: string | undefined;
  /** The row of a class list that last named this tenant. See `listingOf`. */
  readonly listedAs?: string | undefined;
  /** Credits from a class list that may not be in the ledger yet. */
  readonly startingMicro?: number | undefined;
}

export const displayNameOf = ({ displayName, name }: Pick<Person, 'name' | 'displayName'>): string =>
  displayName ?? name;

/** Equal for the spellings of a name that differ in case, spacing or the form of the apostrophe. */
export const nameKey = (name: string): string => foldName(name).replaceAll('’', "'");

/** Latin letters that Unicode does not decompose. */
const LETTERS: Readonly<Record<string, string>> = {
  ß: 'ss',
  æ: 'ae',
  œ: 'oe',
  ø: 'o',
  ł: 'l',
  đ: 'd',
  ð: 'd',
  þ: 'th',
  ı: 'i',
};
/** Leaves room for a number within the 40 characters of an account name. */
const MAX_STEM_CHARS = 34;

/**
 * An unused account name for a display name.
 * @example accountNameFor("Zoë O'Neil", new Set(['zoe-oneil'])) // 'zoe-oneil-2'
 */
export function accountNameFor(displayName: string, taken: ReadonlySet<string>): string {
  const latin = displayName
    .normalize('NFKD')
    .toLowerCase()
    .replace(/[\p{M}'’]/gu, '')
    .replace(/./gu, (letter) => LETTERS[letter] ?? letter);
  const stem =
    latin
      .replace(/[^a-z0-9._]+/g, '-')
      .slice(0, MAX_STEM_CHARS)
      .replace(/^[-._]+|[-._]+$/g, '') || 'person';
  let name = stem;
  for (let number = 2; taken.has(name); number++) name = `${stem}-${number}`;
  return name;
}
