/** Python's rules for text, on which task files rely: whitespace, `str()`, list literals and regular expressions. */

import { SPACE } from '../jinja/python-values.ts';
import { unescapePython } from '../text/table-cells.ts';

export { isSpace, pythonString, strip } from '../jinja/python-values.ts';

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
