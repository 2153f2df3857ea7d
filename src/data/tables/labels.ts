import { columnFinder, foldName, isMissing, normalizeText } from '../../util/formats/cells.ts';
import { withOwnDigits } from '../../util/formats/single-precision.ts';

/** Values of a categorical column. Spellings of one label, such as ill, ILL and "ill.", or 0 and 0.0, are one value. */

/** Codes with leading zeros and integers beyond double precision are compared as text. */
const NUMERIC_LABEL = /^[+-]?(?:0|[1-9]\d{0,14})(?:\.\d+|,\d\d?)?$/;

/** Equal for all spellings of one label. */
export function labelKey(label: string): string {
  const key = foldName(label)
    .replace(/^'(.+)'$/, '$1')
    .replace(/(?<=[\p{L}\d])\.$/u, '');
  return NUMERIC_LABEL.test(key) ? String(withOwnDigits(Number(key.replace(',', '.')))) : key;
}

export const labelText = (cell: unknown): string =>
  cell instanceof Date ? cell.toISOString() : String(cell ?? '').trim();

/** @param exact whether only an empty cell is missing, so that NA is a label */
export const isMissingLabel = (cell: unknown, exact: boolean): boolean =>
  exact ? labelText(cell) === '' : isMissing(cell);

export interface Label {
  /** The label's most frequent spelling. */
  readonly name: string;
  readonly count: number;
  /** The label's other spellings, and how many cells have one of them. */
  readonly variants: readonly string[];
  readonly variantCount: number;
}

/** The labels of a column: numbers in order of value, then words in order of code points, ignoring case. */
export function labelsOf(cells: readonly unknown[], exact: boolean): readonly Label[] {
  const counts = new Map<string, number>();
  for (const cell of cells) counts.set(labelText(cell), (counts.get(labelText(cell)) ?? 0) + 1);
  const spellings = [...counts].filter(([text]) => !isMissingLabel(text, exact));
  const groups = [...Map.groupBy(spellings, ([text]) => (exact ? text : labelKey(text)))];
  const rank = (key: string): number => (NUMERIC_LABEL.test(key) ? Number(key.replace(',', '.')) : Number.MAX_VALUE);
  groups.sort(([a], [b]) => rank(a) - rank(b) || (a < b ? -1 : 1));
  return groups.map(([key, group]) => {
    // On a tie, the plainest spelling.
    group.sort(
      ([a, m], [b, n]) => n - m || Number(b === key) - Number(a === key) || a.length - b.length || (a < b ? 1 : -1),
    );
    const [[usual, usualCount], ...others] = group as [[string, number], ...[string, number][]];
    const variantCount = others.reduce((sum, [, count]) => sum + count, 0);
    return {
      name: exact || NUMERIC_LABEL.test(key) ? key : normalizeText(usual),
      count: usualCount + variantCount,
      variants: others.map(([text]) => text),
      variantCount,
    };
  });
}

/** The classes that `data.classes` lists for a column. */
export const classOrderOf = (orders: Readonly<Record<string, readonly string[]>> | undefined, column: string) =>
  Object.values(orders ?? {})[columnFinder(Object.keys(orders ?? {}))(column)];

/** False and true as databases and spreadsheets in several languages export them. */
const BOOLEANS = [
  ['false', 'f', '0', 'falsch', 'faux', 'falso', 'onwaar'],
  ['true', 't', '1', 'wahr', 'vrai', 'verdadero', 'verdadeiro', 'vero', 'waar'],
] as const;

export const MISSING = -1;
export const UNKNOWN = -2;

const wordsKey = (label: string): string => labelKey(label).replace(/(?<=\p{L})[ _-]+(?=\p{L})/gu, '');

/**
 * Returns a function from a cell to its index in `values`, {@link MISSING} or {@link UNKNOWN}. An exact match wins.
 * @param joinsWords also reads "non-smoker" as "non_smoker". Stored runs encode such a feature as unknown.
 */
export function labelIndexer(values: readonly string[], exact = false, joinsWords = false): (cell: unknown) => number {
  const known = new Map(values.map((value, i) => [value, i]));
  const byKey = new Map<string, number>();
  if (!exact)
    for (const [i, value] of values.entries()) byKey.set(labelKey(value), byKey.has(labelKey(value)) ? UNKNOWN : i);
  const byWords = new Map<string, number>();
  if (joinsWords && !exact)
    for (const [i, value] of values.entries()) byWords.set(wordsKey(value), byWords.has(wordsKey(value)) ? UNKNOWN : i);
  const booleans = BOOLEANS.map((keys) => keys.map((key) => byKey.get(key)).find((index) => index !== undefined));
  // Classes 0 and 1 need not mean false and true.
  if (values.length === 2 && !booleans.includes(undefined) && !byKey.has('0') && !byKey.has('1'))
    for (const [i, keys] of BOOLEANS.entries()) for (const key of keys) byKey.set(key, booleans[i]!);
  return (cell) => {
    const text = labelText(cell);
    let index = known.get(text);
    if (index === undefined) {
      index =
        byKey.get(labelKey(text)) ?? (isMissingLabel(cell, exact) ? MISSING : (byWords.get(wordsKey(text)) ?? UNKNOWN));
      known.set(text, index);
    }
    return index;
  };
}
