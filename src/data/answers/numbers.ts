/** Finds decimal numbers and fractions in text, however their digits are grouped. */

/** A minus after a digit or letter is an operator or a hyphen. A comma is accepted only between groups of three. */
const NUMBER =
  /(?:(?<![\w)])-)?(?:\d+\/\d+(?![.,]?\d)|(?:(?:[1-9]\d{0,2}(?:,\d{3})+(?!\d)|\d+)(?:\.\d+)?|(?<![\w.])\.\d+)(?:e[-+]?\d+)?)/gi;

/** Digits in groups: `1 000`, `1'000` and `1_000`, also with a decimal comma; `1.000.000`; `1.000,5`; `1,00,000`. */
const SPACED = /(?<![\w^]|\d[.,:])[1-9]\d{0,2}([ '’_])\d{3}(?:\1\d{3})*(?:,\d+)?(?!\d)/g;
const DOTTED = /(?<!\w|\d[.,])[1-9]\d{0,2}(?:(?:\.\d{3})+,\d+|(?:\.\d{3}){2,})(?!\.?\d)/g;
const INDIAN = /(?<!\w|\d[.,])[1-9]\d?(?:,\d\d)+,\d{3}(?!,?\d)/g;
const plain = (number: string): string => number.replaceAll(',', '');
const ungrouped = (number: string): string => number.replace(/[^\d,]/g, '').replace(',', '.');

/** Rewrites the typography and LaTeX of numbers: `−$1{,}000` becomes `-1,000`. */
export const ungroupDigits = (text: string): string =>
  text
    .replace(/[−–]/g, '-')
    .replace(/(?<!\d)\\?\p{Sc}(?=-?\.?\d)/gu, '')
    .replace(/(?<=\d)(?:\{,\}|,\\!)(?=\d{3}(?!\d))/g, ',')
    .replace(/(?<=\d)(?:\\[,;: ]|[~\u00a0\u2007\u2009\u202f])(?=\d{3}(?!\d))/g, ' ')
    .replace(SPACED, ungrouped)
    .replace(DOTTED, ungrouped)
    .replace(INDIAN, plain);

/** As {@link ungroupDigits}, and `\frac{1}{2}` becomes `1/2`. */
export const inPlainNotation = (text: string): string =>
  ungroupDigits(text).replace(/\\[dt]?frac\{(-?\d+)\}\{(\d+)\}/g, '$1/$2');

export const numbersIn = (text: string): readonly string[] => inPlainNotation(text).match(NUMBER) ?? [];

function toNumber(number: string): number {
  const [numerator, denominator = 1] = number.split('/');
  return Number(numerator) / Number(denominator);
}

/** The number that a text consists of, without separators. */
export function plainNumber(written: string): string | undefined {
  const text = inPlainNotation(written.trim());
  return numbersIn(text)[0] === text && !/\/0+$/.test(text) ? plain(text) : undefined;
}

/** Compares two results of {@link plainNumber}. */
export function isClose(a: string, b: string, tolerance: number): boolean {
  // A fraction `a` counts only if the answer `b` is one. Otherwise, repeating the prompt "10/2 =" would solve it.
  if (a.includes('/') && !b.includes('/')) return false;
  // Doubles cannot tell long integers apart.
  if (/^-?\d+$/.test(a) && /^-?\d+$/.test(b)) return Math.abs(Number(BigInt(a) - BigInt(b))) <= tolerance;
  const [x, y] = [toNumber(a), toNumber(b)];
  return x === y || Math.abs(x - y) <= tolerance * (1 + 1e-9);
}
