/** Python's rules for the values of a template: whitespace, `str()`, `json.dumps`, equality and iteration. */
import { floatText } from '../../util/formats/exact-json.ts';
import { isUndefined, type Keywords, text as textValue, type Value, wrapped } from './library.ts';

/** The characters of `str.isspace`, as the body of a character class. */
export const SPACE = '\\t-\\r\\x1c-\\x20\\x85\\xa0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u3000';
const ONE_SPACE = new RegExp(`[${SPACE}]`);

export const isSpace = (character: string | undefined): boolean => ONE_SPACE.test(character ?? '');

/** `str.strip`, `lstrip` or `rstrip`. @param characters those to remove; default: whitespace */
export function strip(text: string, ends: 'both' | 'left' | 'right' = 'both', characters?: string): string {
  const isRemoved = characters === undefined ? isSpace : (character: string) => characters.includes(character);
  let [begin, end] = [0, text.length];
  while (ends !== 'right' && begin < end && isRemoved(text[begin]!)) begin++;
  while (ends !== 'left' && begin < end && isRemoved(text[end - 1]!)) end--;
  return text.slice(begin, end);
}

/** `str()` of a JSON value. */
export const pythonString = (value: unknown): string => printed(wrapped(value ?? null));

/** `str()`. An undefined value is empty. */
export const printed = (value: Value): string =>
  typeof value.value === 'string' ? value.value : isUndefined(value) ? '' : repr(value);

export function repr({ type, value, digits }: Value): string {
  if (typeof value === 'string') return quoted(value);
  if (typeof value === 'boolean') return value ? 'True' : 'False';
  if (typeof value === 'number') return type === 'FloatValue' ? floatText(value) : (digits ?? String(value));
  if (Array.isArray(value)) {
    const items = value.map(repr).join(', ');
    return type === 'TupleValue' ? `(${items}${value.length === 1 ? ',' : ''})` : `[${items}]`;
  }
  if (value instanceof Map) return `{${[...value].map(([key, each]) => `${quoted(key)}: ${repr(each)}`).join(', ')}}`;
  if (type === 'FunctionValue') throw new TypeError('a method cannot be printed');
  return type === 'NullValue' ? 'None' : 'Undefined';
}

const ESCAPES: Readonly<Record<string, string>> = { '\\': '\\\\', '\n': '\\n', '\r': '\\r', '\t': '\\t' };

function quoted(value: string): string {
  const quote = value.includes("'") && !value.includes('"') ? '"' : "'";
  const escaped = value.replace(/[\\\p{C}\p{Z}]/gu, (character) => {
    if (character === ' ') return character;
    const code = character.codePointAt(0)!;
    const [letter, digits] = code < 0x100 ? ['x', 2] : code < 0x1_0000 ? ['u', 4] : ['U', 8];
    return ESCAPES[character] ?? `\\${letter}${code.toString(16).padStart(digits, '0')}`;
  });
  return quote + escaped.replaceAll(quote, `\\${quote}`) + quote;
}

export interface JsonStyle {
  readonly ensureAscii: boolean;
  readonly indent: string | undefined;
  /** Between items, and after a key. */
  readonly separators: readonly string[];
  readonly sortKeys: boolean;
}

/** `json.dumps`. */
export function dumps(given: Value, style: JsonStyle, margin = '\n'): string {
  const { type, value } = given;
  const { ensureAscii, indent, separators, sortKeys } = style;
  const string = (each: string): string =>
    ensureAscii
      ? JSON.stringify(each).replace(/[^ -~]/g, (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`)
      : JSON.stringify(each);
  if (typeof value === 'string') return string(value);
  if (typeof value === 'number') return Number.isFinite(value) || given.digits ? repr(given) : String(value);
  if (type === 'FunctionValue') throw new TypeError('a method cannot be written as JSON');
  if (typeof value !== 'object' || value === null) return String(value ?? null);
  const [inner, outer] = indent === undefined ? ['', ''] : [margin + indent, margin];
  const enclosed = (open: string, items: readonly string[], close: string): string =>
    items.length === 0 ? open + close : open + inner + items.join(separators[0] + inner) + outer + close;
  const nested = (each: Value): string => dumps(each, style, inner);
  if (Array.isArray(value)) return enclosed('[', value.map(nested), ']');
  const entries = [...(value as Keywords)];
  if (sortKeys) entries.sort(([a], [b]) => (a < b ? -1 : 1));
  const members = entries.map(([key, each]) => string(key) + separators[1] + nested(each));
  return enclosed('{', members, '}');
}

/** `==`. */
export function areEqual(left: Value, right: Value): boolean {
  const [a, b] = [left.value, right.value];
  if (Array.isArray(a) && Array.isArray(b))
    return left.type === right.type && a.length === b.length && a.every((each, i) => areEqual(each, b[i]));
  if (a instanceof Map && b instanceof Map)
    return a.size === b.size && [...a].every(([key, each]) => b.has(key) && areEqual(each, b.get(key)));
  if (left.type === 'NullValue' || right.type === 'NullValue') return left.type === right.type;
  const numeric = (each: unknown): unknown => (typeof each === 'boolean' ? Number(each) : each);
  return numeric(a) === numeric(b) && left.digits === right.digits;
}

/** `in`. */
export function contains(container: Value, item: Value): boolean {
  const { value } = container;
  if (value instanceof Map) return value.has(item.value);
  if (typeof value !== 'string') return itemsOf(container).some((each) => areEqual(each, item));
  if (typeof item.value !== 'string') throw new TypeError(`${repr(item)} cannot be searched for in a string`);
  return value.includes(item.value);
}

/** The items that a loop over the value visits. An undefined value is empty. */
export function itemsOf(given: Value): readonly Value[] {
  const { value } = given;
  if (Array.isArray(value)) return value;
  if (typeof value === 'string') return Array.from(value, (each) => textValue(each));
  if (value instanceof Map) return Array.from(value.keys(), (each) => textValue(each));
  if (isUndefined(given)) return [];
  throw new TypeError(`${repr(given)} is not iterable`);
}
