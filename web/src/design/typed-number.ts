import { numberReadings } from '../../../src/util/formats/numbers.ts';

export interface NumberRules {
  readonly min: number;
  readonly max?: number | undefined;
  readonly isWhole?: boolean | undefined;
  /** The field's unit as its label shows it. The text may repeat it, or use it with another prefix. */
  readonly unit?: string | undefined;
}

/** `value` is null for an empty field, and NaN if there is a problem. */
export interface TypedNumber {
  readonly value: number | null;
  readonly problem?: string;
}

const refused = (problem: string): TypedNumber => ({ value: Number.NaN, problem });

const PREFIXES: Readonly<Record<string, number>> = { '': 1, k: 1e3, m: 1e6, g: 1e9, t: 1e12 };
const METRIC = /^([kmgt]?)(wh|w|b)p?$/i;

/** Splits off a trailing unit that fits the field. `factor` converts to the field's unit: `450 W` is 0.45 in kW. */
function withoutUnit(text: string, label = ''): { readonly number: string; readonly factor: number } {
  const [, number = text, typed = ''] = /^(.*\d)\s*([^\d\s.,]\D*)$/.exec(text) ?? [];
  const [unit = ''] = label.split(/[ ,]/);
  const plain = (words: string): string => words.replace('°', '').trim().toLowerCase();
  const isSame = typed === unit || [unit, label].some((each) => plain(each) !== '' && plain(each) === plain(typed));
  if (isSame && typed !== 'per') return { number, factor: 1 };
  const [given, own] = [typed, unit].map((each) => METRIC.exec(each.toLowerCase()));
  if (!given || !own || given[2] !== own[2]) return { number: text, factor: 1 };
  return { number, factor: PREFIXES[given[1]!]! / PREFIXES[own[1]!]! };
}

/** Reads a number with either decimal mark and any thousands separator. Text with two plausible readings is refused. */
export function readTypedNumber(
  typed: string,
  { min, max = Infinity, isWhole = false, unit }: NumberRules,
): TypedNumber {
  const { number: text, factor } = withoutUnit(typed.trim(), unit);
  if (text === '') return { value: null };
  // Cells of a table may have a currency or percent sign. Here, dropping one could change the meaning.
  const readings = /^[+−–-]?[\p{Nd}\s.,'’]+(e[+-]?\d+)?$/iu.test(text) ? numberReadings(text) : undefined;
  if (readings === undefined) return refused(`Enter a number, such as ${isWhole ? '2' : '2.5'}.`);
  const all = [readings['.'], readings[',']].filter(Number.isFinite).sort((a, b) => Math.abs(a) - Math.abs(b));
  const [decimal, grouped = decimal] = all as [number, number?];
  const converted = (value: number): number => (factor === 1 ? value : Number((factor * value).toPrecision(12)));
  const fits = (value: number): boolean =>
    converted(value) >= min && converted(value) <= max && (!isWhole || Number.isInteger(converted(value)));
  const value = decimal === grouped ? decimal : plausibleReading(text, decimal, grouped, isWhole, fits(grouped));
  if (value === undefined) return refused(`${text} is ambiguous. Enter ${decimal} or ${grouped}.`);
  if (fits(value)) return { value: converted(value) };
  const range = max === Infinity ? `of at least ${min}` : `from ${min} to ${max}`;
  return refused(`Enter a ${isWhole ? 'whole ' : ''}number ${range}.`);
}

/** Decides text with one separator before three digits. The pages write decimals with a point, so 1.125 is a decimal. */
function plausibleReading(
  text: string,
  decimal: number,
  grouped: number,
  isWhole: boolean,
  mayBeGrouped: boolean,
): number | undefined {
  const hasComma = text.includes(',');
  if (isWhole) return hasComma ? grouped : undefined;
  // Trailing zeros suggest thousands.
  const isDecimal = hasComma ? !mayBeGrouped && !text.endsWith('00') : !mayBeGrouped || !text.endsWith('0');
  return isDecimal ? decimal : undefined;
}
