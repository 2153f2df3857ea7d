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
