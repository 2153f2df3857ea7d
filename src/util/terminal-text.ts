/**
 * Sanitizes untrusted text (names, reasons, paths, model output) for a terminal. Control characters could move the
 * cursor, change the window title, or hide or reorder text (ECMA-48; Unicode bidirectional controls, UAX #9).
 */

const ESCAPE = '\u001b';
/** Control characters, except newlines and tabs. */
const CONTROL = String.raw`[^\P{Cc}\n\t]|[\p{Bidi_Control}\u2028\u2029]`;
/** The color codes that this program emits. None of them hides text. */
const OWN_COLOR = `${ESCAPE}\\[(?:0|1|2|22|31|32|33|39)m`;

const ANY_CONTROL = new RegExp(CONTROL, 'gu');
const CONTROL_OR_OWN_COLOR = new RegExp(`(${OWN_COLOR})|${CONTROL}`, 'gu');
const CONTROL_IN_JSON = /[\u007f-\u009f]|[\p{Bidi_Control}\u2028\u2029]/gu;

/** Replaces control characters with spaces; keeps newlines and tabs. */
export const plain = (text: string): string => text.replace(ANY_CONTROL, ' ');

/** Runs of text between the implicit direction marks, which right-to-left text needs and which override nothing. */
const BETWEEN_MARKS = /[^\u200e\u200f\u061c]+/g;

/** A model's text for a stream: a pipe or file gets it unchanged, and a terminal gets no control characters. */
export const modelText = (text: string, { isTTY }: { readonly isTTY?: boolean }): string =>
  isTTY === true ? text.replace(BETWEEN_MARKS, plain) : text;

/** Like `plain`, but keeps this program's color codes. Pass untrusted text through `sanitized` first. */
export const coloured = (text: string): string =>
  text.replace(CONTROL_OR_OWN_COLOR, (_, color: string | undefined) => color ?? ' ');

const MAX_CHARS = 1_000;

/** Makes untrusted text safe to embed in one line: removes control characters and truncates it. */
export function sanitized(text: string, maxChars = MAX_CHARS): string {
  const line = plain(text.length > 2 * maxChars ? text.slice(0, 2 * maxChars) : text).replace(/[\n\t]/g, ' ');
  const letters = [...line];
  return letters.length > maxChars ? `${letters.slice(0, maxChars - 1).join('')}…` : line;
}

/** Serializes a value as JSON with terminal control characters escaped. */
export const json = (value: unknown, indent?: number): string => escaped(JSON.stringify(value, null, indent));

/** Escapes terminal control characters in serialized JSON, where they can occur only inside strings. */
export const escaped = (text: string): string =>
  text.replace(CONTROL_IN_JSON, (letter) => `\\u${letter.codePointAt(0)!.toString(16).padStart(4, '0')}`);
