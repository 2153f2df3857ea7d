/** Measures, truncates and wraps one line of text by the columns that it takes in a terminal. */

import { stripVTControlCharacters } from 'node:util';
import { withCommandPrefix } from './command-prefix.ts';

const ZERO_WIDTH = /[\p{Mn}\p{Me}\p{Cf}]/u;
/** Wide and fullwidth characters (UAX #11), and emoji. */
const DOUBLE_WIDTH =
  /[\u1100-\u115f\u2e80-\u303e\u3041-\ua4cf\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6\u{20000}-\u{3fffd}\p{Emoji_Presentation}]/u;
/** Turns the narrow symbol before it into an emoji. */
const EMOJI_SELECTOR = '\ufe0f';

const columnsOfLetter = (letter: string): number =>
  letter === EMOJI_SELECTOR ? 1 : ZERO_WIDTH.test(letter) ? 0 : DOUBLE_WIDTH.test(letter) ? 2 : 1;

/** The columns of a line as it is printed: without its colors, and with the user's form of each command. */
export const columnsOf = (line: string): number =>
  [...stripVTControlCharacters(withCommandPrefix(line))].reduce((sum, letter) => sum + columnsOfLetter(letter), 0);

/** The rows that a line takes in a terminal that wraps it. */
export const rowsOf = (line: string, columns: number): number => Math.max(1, Math.ceil(columnsOf(line) / columns));

/** Ends a text that is too long with an ellipsis. The text must have no colors. */
export function truncated(text: string, columns: number): string {
  if (columnsOf(text) <= columns) return text;
  const letters = [...text].slice(0, 2 * columns);
  while (letters.length > 0 && columnsOf(letters.join('')) >= columns) letters.pop();
  return `${letters.join('').trimEnd()}…`;
}

/** Breaks a text at spaces. A `command` in backticks, or a word that is too long, stays whole. */
export function wrapped(text: string, columns: number): readonly string[] {
  const lines: string[] = [];
  for (const word of text.match(/(?:`[^`]*`|\S)+/g) ?? []) {
    const joined = `${lines.at(-1)} ${word}`;
    if (lines.length > 0 && columnsOf(joined) <= columns) lines[lines.length - 1] = joined;
    else lines.push(word);
  }
  return lines;
}
