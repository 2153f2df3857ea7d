import { evaluate } from './expression.ts';
import { finalAnswer, markedAnswer } from './final-answer.ts';
import { inPlainNotation, isClose, numbersIn, ungroupDigits } from './numbers.ts';

/** Compares the value of a response with a reference. test/real/math-verify.test.ts lists where math-verify differs. */

interface Quantity {
  readonly value: number;
  /** The expression without units, spacing and decoration. */
  readonly text: string;
  readonly isPercent: boolean;
}

const MAX_ANSWER_LENGTH = 500;
const SCALES: Readonly<Record<string, number>> = { hundred: 2, thousand: 3, million: 6, billion: 9, trillion: 12 };
const SCALE = new RegExp(`(?<=\\d) +(${Object.keys(SCALES).join('|')})\\b`, 'i');
/** Words after a value. One letter is a variable, unless it is a common unit. */
const UNIT =
  /(?<=[\d})π]|\\pi)(?:(?: +\(?| *\/ *)(?!(?:pi|dozens?|[xyz]+)\b)(?:\p{L}{2}|\p{L}-\p{L}{3}|(?<= )[mgshlL]\b)|(?:[kcm]m|[km]g|ml|st|nd|rd|th)\b| *(?![十百千万亿])\p{sc=Han})(?:[\p{L} ./]|(?<=\p{L})[-)]|\^\{?-?\d\}?)*$/u;

/** Removes the LaTeX and Markdown that does not change a value. */
const undecorated = (text: string): string =>
  ungroupDigits(text.replace(/[¼-¾⅐-⅞]/g, (fraction) => ` ${fraction.normalize('NFKC').replace('⁄', '/')}`))
    .replace(/\\(?:text(?:bf|rm|it)?|math(?:bf|rm)|mbox)\s*\{([^{}]*)\}/g, ' $1')
    .replace(/\\(?:left|right|displaystyle|quad)\b|\\[,;:! ()[\]]|\\?\p{Sc}|~|(?<!\d)\*\*|\*\*(?!\d)/gu, ' ')
    .replace(/\\[dt]frac/g, '\\frac')
    .replace(/[²³]/g, (digit) => `^${digit.normalize('NFKC')}`)
    .trim()
    .replace(/\s*\.$/, '');

function quantityOf(answer: string): Quantity | undefined {
  if (answer.length > MAX_ANSWER_LENGTH) return undefined;
  const sides = undecorated(answer.replace(/\\(?:text|mathrm)\{[ ~]*[A-Za-z]\}(?<![ie]\})/g, ' unit')).split(
    /=|≈|\\approx/,
  );
  // "x = 5" and "2 + 3 = 5" have a value. "x + y = 5" and "x = 1 or x = 2" do not.
  if (
    sides
      .slice(0, -1)
      .some((side) => !/^[\p{L}\\_{} ]*(?:_\d|\(\w+\))?\s*$/u.test(side) && quantityOf(side) === undefined)
  )
    return undefined;
  if (sides.slice(1, -1).some((side) => /\b(?:or|and)\b/.test(side))) return undefined;
  const written = sides.at(-1)!.replace(/ +per ?cent\b/i, '%');
  const text = written
    .replace(/\\?%|(?:\^\s*\{?\\circ\}?|°)(?:\s*[CF]\b)?/g, '')
    .replace(SCALE, (_, word: string) => `e${SCALES[word.toLowerCase()]}`)
    .replace(UNIT, '')
    .replace(/(?<![\d.,])[1-9]\d{0,2}(?:,\d{3})+(?!,?\d)(?!\s*[)\]])/g, (digits) => digits.replaceAll(',', ''))
    .trim();
  const mixed = /^(-?)\s*(\d+)(\s*\\frac\s*(?:\{\d+\}|\d)\s*(?:\{\d+\}|\d)| +\d+\/\d+)$/.exec(text);
  const value = evaluate(mixed === null ? text : `${mixed[1]}(${mixed[2]}+${mixed[3]})`);
  return value === undefined ? undefined : { value, text, isPercent: written.includes('%') };
}

/**
 * How a reference is compared: by its value, or, if it is a formula without one, as text. Undefined if it is neither.
 * @example referenceKind('So $\\boxed{x + 1}$.') // 'formula'
 */
export function referenceKind(reference: string): 'number' | 'formula' | undefined {
  const answer = finalAnswer(reference);
  if (quantityOf(answer) !== undefined) return 'number';
  const isMarked = answer !== '' && markedAnswer(reference) !== undefined;
  const isFormula = /[-+^_=\\([]|\d[a-z]|\d, /.test(answer) && !/(?<![\\a-z{])[a-z]{3,} [a-z]{2}/i.test(answer);
  return isMarked || isFormula ? 'formula' : undefined;
}

const MATH_SPAN = /\$\$([^$]+)\$\$|\$([^$\n]+)\$(?!\d)|\\[([](.{1,500}?)\\[)\]]/gs;

/** A value that may be followed by words with other numbers: "18 dollars in 7 days", "18 (3 boxes of 6)". */
const leadingQuantity = (text: string): Quantity | undefined =>
  quantityOf(text) ?? quantityOf(text.split(/ (?:in|for|after|per|because|since) | \((?=\d+ \p{L})/u)[0]!);

/** Naming several candidates must not earn the reward. */
const ALTERNATIVES = /\d.*\bor\b.*\d/;

/** The value of a text without a marked answer: the one after "the answer is", or else the last. */
function unmarkedQuantity(response: string): Quantity | undefined {
  const stated = [...response.matchAll(/(?:answer is|answer\**:)[:*\s]*(.+?)(?:\.\s|$)/gim)].at(-1)?.[1];
  const found = stated && (leadingQuantity(stated) ?? quantityOf(stated.split(/ over |, (?=\D)/)[0]!));
  if (found) return found;
  const text = response.replace(/\b((?:[kcmd]?m|ft|in|units?|s)\}?)\$?\^\{?[23]\}?/g, '$1');
  const end = text.search(/\d\D*$/);
  if (end === -1) return quantityOf(text);
  const span = [...text.matchAll(MATH_SPAN)].find(({ index, 0: whole }) => index < end && end < index + whole.length);
  if (span !== undefined)
    return quantityOf(
      span
        .slice(1)
        .join('')
        .split(/=|\\approx/)
        .at(-1)!,
    );
  const [before, after] = [text.slice(Math.max(0, end - MAX_ANSWER_LENGTH), end), text.slice(end)];
  const word = (/(?:-?\d+ (?=\d+\/\d*$|\\[dt]?frac))?[^\s=]*$/.exec(before)![0] + /^\S*/.exec(after)![0]).replace(
    /[,;!?]$/,
    '',
  );
  if (/sqrt|frac|\\pi|[√π^ ¼-¾]/.test(word)) return quantityOf(word);
  const suffix = /^\d( ?\\?%| per ?cent\b)/.exec(after)?.[1] ?? SCALE.exec(after)?.[0] ?? '';
  return quantityOf(numbersIn(text).at(-1) + suffix);
}

const compact = (text: string): string =>
  inPlainNotation(undecorated(text).replace(/([_^])\{(\w)\}/g, '$1$2')).replace(/\s/g, '');
/** A sum or product, except in scientific notation. */
const OPERATION = /[\d})]\s*(?:[-+(]|(?:[*×·]|\\times|\\cdot)(?!\s*10\s*\^))/;

/**
 * Whether a response has the reference's value. Arithmetic that is left undone does not count, because a policy could
 * then earn its reward by copying the question.
 *
 * @param response without reasoning
 * @param tolerance allowed absolute difference
 */
export function hasSameValue(response: string, reference: string, tolerance = 0, prompt = ''): boolean {
  const [marked, expected] = [markedAnswer(response), finalAnswer(reference)];
  const wanted = quantityOf(expected);
  if (wanted === undefined) return compact(marked ?? response) === compact(expected);
  if (ALTERNATIVES.test(marked?.slice(0, MAX_ANSWER_LENGTH) ?? '')) return false;
  const isSentence = marked !== undefined && /^\p{L}{2,}[ :]/u.test(marked);
  const given = marked === undefined || isSentence ? unmarkedQuantity(marked ?? response) : leadingQuantity(marked);
  if (given === undefined) return false;
  if (!isDecimal(given) && compact(given.text) !== compact(wanted.text)) {
    const isUndone = OPERATION.test(given.text) && !/sqrt|pi|[√π^]/.test(wanted.text);
    const isQuotient = marked === undefined && given.text.includes('/') && /^-?\d+$/.test(wanted.text);
    if (isUndone || isQuotient || compact(prompt).includes(compact(given.text))) return false;
  }
  if (isEqual(given, wanted, tolerance)) return true;
  // 25 % equals both 25 and 0.25.
  const shareOf = ({ value, isPercent }: Quantity): number => (isPercent ? value / 100 : value);
  return (
    given.isPercent !== wanted.isPercent &&
    isNear(shareOf(given), shareOf(wanted), wanted.isPercent ? tolerance / 100 : tolerance)
  );
}

const isDecimal = ({ text }: Quantity): boolean => !Number.isNaN(Number(text));

const isNear = (a: number, b: number, tolerance: number): boolean =>
  Math.abs(a - b) <= tolerance + 8 * Number.EPSILON * Math.max(Math.abs(a), Math.abs(b));

function isEqual(a: Quantity, b: Quantity, tolerance: number): boolean {
  if (isDecimal(a) && isDecimal(b)) return isClose(a.text, b.text, tolerance);
  // As in math-verify, six decimals of a fraction or a root are enough.
  const isRounded = [a, b].some(({ text }) => /^-?\d*\.\d{6,}$/.test(text) && Math.abs(Number(text)) > 1e-3);
  return isNear(a.value, b.value, Math.max(tolerance, isRounded ? 5e-7 : 0));
}
