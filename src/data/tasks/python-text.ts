/** Python's rules for text, on which task files rely: whitespace, `str()`, list literals and regular expressions. */

import { unescapePython } from '../text/table-cells.ts';

/** The characters of `str.isspace`, as the body of a character class. */
const SPACE = '\\t-\\r\\x1c-\\x20\\x85\\xa0\\u1680\\u2000-\\u200a\\u2028\\u2029\\u202f\\u205f\\u3000';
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
export const pythonString = (value: unknown): string => (typeof value === 'string' ? value : repr(value));

const ESCAPES: Readonly<Record<string, string>> = { '\\': '\\\\', '\n': '\\n', '\r': '\\r', '\t': '\\t' };

function repr(value: unknown): string {
  if (value === null || value === undefined) return 'None';
  if (typeof value === 'boolean') return value ? 'True' : 'False';
  if (Array.isArray(value)) return `[${value.map(repr).join(', ')}]`;
  if (typeof value === 'object')
    return `{${Object.entries(value)
      .map(([key, each]) => `${repr(key)}: ${repr(each)}`)
      .join(', ')}}`;
  if (typeof value !== 'string') return String(value);
  const quote = value.includes("'") && !value.includes('"') ? '"' : "'";
  const escaped = value.replace(/[\\\p{C}\p{Z}]/gu, (character) => {
    if (character === ' ') return character;
    const code = character.codePointAt(0)!;
    const [letter, digits] = code < 0x100 ? ['x', 2] : code < 0x1_0000 ? ['u', 4] : ['U', 8];
    return ESCAPES[character] ?? `\\${letter}${code.toString(16).padStart(digits, '0')}`;
  });
  return quote + escaped.replaceAll(quote, `\\${quote}`) + quote;
}

const ELEMENT = /\s*(?:'((?:[^'\\\n]|\\.)*)'|"((?:[^"\\\n]|\\.)*)"|(-?\d+))\s*(?:,|$)/gsy;

/** `ast.literal_eval` for a flat list of strings and integers. Undefined for any other text. */
export function parseList(text: string): readonly (string | number)[] | undefined {
  const body = /^\[(.*)\]$/s.exec(text.trim())?.[1]?.trim();
  if (body === undefined) return undefined;
  const elements = [...body.matchAll(ELEMENT)];
  if (elements.reduce((sum, [whole]) => sum + whole.length, 0) < body.length) return undefined;
  return elements.map(([, single, double, integer]) =>
    integer === undefined ? unescapePython(single ?? double!) : Number(integer),
  );
}

const WORD = '\\p{L}\\p{N}_';
/** Python's classes match all of Unicode. These are bodies of character classes. */
const CLASSES: Readonly<Record<string, string>> = { d: '\\p{Nd}', D: '\\P{Nd}', w: WORD, s: SPACE };
const OUTSIDE_CLASSES: Readonly<Record<string, string>> = {
  '\\W': `[^${WORD}]`,
  '\\S': `[^${SPACE}]`,
  '\\b': `(?:(?<=[${WORD}])(?![${WORD}])|(?<![${WORD}])(?=[${WORD}]))`,
  '\\B': `(?:(?<=[${WORD}])(?=[${WORD}])|(?<![${WORD}])(?![${WORD}]))`,
  '\\A': '^',
  '\\Z': '$',
  '(?P<': '(?<',
  '{': '\\{',
  '}': '\\}',
  ']': '\\]',
};
const PART = /\\.|\[\^?\]?(?:\\.|[^\]\\])*\]|\(\?P<|\(\?P=\w+\)|\(\?[a-zA-Z-]+[:)]|\{(?:\d+,?\d*|,\d+)\}|./gsu;

/** Translates a pattern of Python's `re` to a global RegExp. @throws SyntaxError if it is invalid or has no equivalent */
export function pythonRegExp(pattern: string): RegExp {
  const [prefix = '', flags = ''] = /^\(\?([ims]+)\)/.exec(pattern) ?? [];
  const byFlags: Readonly<Record<string, string>> = {
    '.': flags.includes('s') ? '[^]' : '[^\\n]',
    '^': flags.includes('m') ? '(?<![^\\n])' : '^',
    $: flags.includes('m') ? '(?![^\\n])' : '(?=\\n?$)',
  };
  const escaped = (character: string): string =>
    /[a-zA-Z\d]/.test(character) ? `\\${character}` : `\\u{${character.codePointAt(0)!.toString(16)}}`;
  const source = pattern.slice(prefix.length).replace(PART, (part) => {
    const known = byFlags[part] ?? OUTSIDE_CLASSES[part];
    if (known !== undefined) return known;
    if (part.startsWith('(?P=')) return `\\k<${part.slice(4, -1)}>`;
    if (part.startsWith('(?'))
      throw new SyntaxError(`the flags ${part} are not supported; only (?ims) at the start are`);
    if (part.startsWith('{,')) return `{0${part.slice(1)}`;
    if (part.startsWith('['))
      return part
        .replace(/^(\[\^?)\]/, '$1\\]')
        .replace(/\\(.)/gsu, (_, character: string) => CLASSES[character] ?? escaped(character));
    if (!part.startsWith('\\') || part.length === 1) return part;
    const character = part.slice(1);
    return Object.hasOwn(CLASSES, character) ? `[${CLASSES[character]}]` : escaped(character);
  });
  try {
    return new RegExp(source, flags.includes('i') ? 'giu' : 'gu');
  } catch (error) {
    // The engine's message quotes the translation, which the user has never seen.
    throw new SyntaxError((error as Error).message.replace(/^.*: /s, '').toLowerCase(), { cause: error });
  }
}
