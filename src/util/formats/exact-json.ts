/**
 * JSON values with what Python keeps of them and JavaScript loses: the type of a whole float (1.0), the digits of a long
 * integer, and the order of keys that are integers. Such numbers and keys become strings with a mark, so the values
 * remain plain data that can be cloned, hashed and sent.
 */

/** A Unicode noncharacter, which does not occur in text. */
export const EXACT = '\ufdd2';
const MARKED = new RegExp(`"${EXACT}([\\d.e+-]+)"(:?)`, 'g');

/** Python's `repr` of a float. */
export function floatText(value: number): string {
  if (!Number.isFinite(value)) return Number.isNaN(value) ? 'nan' : value > 0 ? 'inf' : '-inf';
  const size = Math.abs(value);
  if (size !== 0 && (size < 1e-4 || size >= 1e16)) return value.toExponential().replace(/(?<=e[+-])\d$/, '0$&');
  return Number.isInteger(value) ? `${Object.is(value, -0) ? '-' : ''}${value}.0` : String(value);
}

/** The JSON that replaces a number; undefined if JavaScript reads it without loss. */
export function markedNumber(spelling: string): string | undefined {
  const value = Number(spelling);
  if (/^-?\d+$/.test(spelling)) return Number.isSafeInteger(value) ? undefined : `"${EXACT}${spelling}"`;
  return Number.isInteger(value) ? `"${EXACT}${floatText(value)}"` : undefined;
}

/** Python's spelling of a marked number; undefined for any other value. */
export const spellingOf = (value: unknown): string | undefined =>
  typeof value === 'string' && value[0] === EXACT && /^-?\d[\d.e+-]*$/.test(value.slice(1))
    ? value.slice(1)
    : undefined;

export const plainKey = (key: string): string => spellingOf(key) ?? key;

/** A marked number as the nearest double. Other values are returned as they are. */
export function plainNumber(value: unknown): unknown {
  const spelling = spellingOf(value);
  return spelling === undefined ? value : Number(spelling);
}

/** Like `JSON.stringify`, with marked numbers and keys restored. */
export const exactJson = (value: unknown, indent?: number): string =>
  JSON.stringify(value, null, indent).replace(MARKED, (_, text: string, colon: string) =>
    colon === '' ? text : `"${text}":`,
  );
