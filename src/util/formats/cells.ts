/** A cell of a table. Only workbooks have number cells; text cells are trimmed. */
export type Cell = string | number;

const PLAIN_ASCII = /^[!-~]*$/;

/** Text without differences that a reader cannot see: Unicode forms, invisible characters and color codes, kinds and runs of spaces. */
export const normalizeText = (text: string): string =>
  PLAIN_ASCII.test(text)
    ? text
    : text
        .normalize('NFKC')
        .replace(/\p{Cc}\[[\d;]*m/gu, '')
        .replace(/[\0\u00ad\u200b\u200e\u200f\u202a-\u202e\u2060\ufeff]/g, '')
        .replace(/\s+/g, ' ')
        .trim();

/** Equal for all spellings of one name: {@link normalizeText}, in lower case. */
export const foldName = (name: string): string => normalizeText(name).toLowerCase();

/**
 * The index of a column, or -1. An exact match wins; then case and spacing are ignored; then also the difference
 * between spaces, `_`, `-` and `.`. A loose match counts only if it is the only one.
 */
export const findColumn = (header: readonly string[], name: string): number => columnFinder(header)(name);

/** {@link findColumn} for many names, each in constant time. */
export function columnFinder(header: readonly string[]): (name: string) => number {
  const keys = [
    (name: string) => name,
    foldName,
    (name: string) =>
      foldName(name)
        .replace(/[ _.-]+/g, '_')
        .replace(/_$/, ''),
  ];
  const indexes: Map<string, number>[] = [];
  const indexBy = (key: (name: string) => string): Map<string, number> => {
    const index = new Map<string, number>();
    for (const [i, name] of header.entries()) index.set(key(name), index.has(key(name)) ? -1 : i);
    return index;
  };
  return (name) => {
    for (const [level, key] of keys.entries()) {
      indexes[level] ??= indexBy(key);
      const found = indexes[level].get(key(name));
      if (found !== undefined) return found;
    }
    return -1;
  };
}

/** The words that R, pandas, SQL dumps, spreadsheets and the UCI repository write for "no value". */
const MISSING =
  /^(?:|\?+|na|n\/a|n\.a\.?|<na>|-?nan|nat|null|\(null\)|\\n|#n\/a|#nv|#(?:div\/0|value|ref|num|null)!|#name\?|#(?:wert|bezug|zahl|valeur|nombre|valore|waarde|¡valor|¡ref|¡div\/0)!|#n\/[bd])$/;
/** Extra missing-value markers for numeric and date columns. In a categorical column they may be real labels. */
const MISSING_NUMBER =
  /^(?:[-–—.*]+|#{3,}|0000-00-00(?: 00:00:00)?|n\/e|n\.?d\.?|n\/d|k\.a\.|none|nil|missing|unknown|undefined|unavailable|not available|no data|[+-]?inf(?:inity)?|[+-]?∞)$/;

/** Whether a cell of any column has no value: empty, NA, ?, null, #N/A and the like. */
export const isMissing = (cell: unknown): boolean =>
  typeof cell === 'string' ? MISSING.test(foldName(cell)) : cell === undefined || cell === null || Number.isNaN(cell);

/** {@link isMissing} for a column of numbers or dates, where -, none, n/e, unavailable and infinity count too. */
export const isMissingNumber = (cell: unknown): boolean =>
  isMissing(cell) ||
  (typeof cell === 'string' ? MISSING_NUMBER.test(foldName(cell)) : cell === Infinity || cell === -Infinity);
