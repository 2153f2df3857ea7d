/**
 * Bounds the main thread's work on untrusted JSON. That work grows with the number of values rather than of bytes, and
 * most with the number of faults that a schema reports.
 */

import type { z } from 'zod';

export interface JsonLimits {
  readonly values: number;
  readonly depth: number;
  /** Of one object. Zod reports every invalid entry of a record, even with {@link FIRST_ISSUE}. */
  readonly keys: number;
}

/** The largest valid command, 500 receipts, has about 10,000 values. */
export const REQUEST_LIMITS: JsonLimits = { values: 25_000, depth: 64, keys: 2_000 };

/** A shorter text is cheap to validate, whatever it holds. */
export const SHORT_JSON_CHARS = 4_096;

/** Makes a schema stop at a value of the wrong type. `z.validate` uses the same option. */
export const FIRST_ISSUE: z.core.ParseContextInternal<z.core.$ZodIssue> = { abortEarly: true };

/** The options with which to validate a text: a short one has all of its faults reported. */
export const issuesWantedOf = ({ length }: string): typeof FIRST_ISSUE =>
  length > SHORT_JSON_CHARS ? FIRST_ISSUE : {};

const MAX_FIELD_CHARS = 200;
const [QUOTE, COMMA, COLON, BACKSLASH] = [34, 44, 58, 92];
export const opens = (code: number): boolean => code === 91 || code === 123;
export const closes = (code: number): boolean => code === 93 || code === 125;

/** The index of the quote that ends the string which begins at `start`, or the length of the text. */
export function endOfString(text: string, start: number): number {
  for (let end = text.indexOf('"', start + 1); end !== -1; end = text.indexOf('"', end + 1)) {
    let before = end - 1;
    while (text.charCodeAt(before) === BACKSLASH) before--;
    if ((end - before) % 2 === 1) return end;
  }
  return text.length;
}

export interface Excess {
  /** Such as "more than 64 levels of nesting". */
  readonly what: string;
  /** The key of the outermost object under which the limit was reached. */
  readonly field: string | undefined;
}

/**
 * Measures texts without parsing them. They share the limit of values, in which an empty array or object counts twice.
 * @returns the first limit that they exceed
 */
export function excessOf(texts: readonly string[], limits: JsonLimits): Excess | undefined {
  let values = 0;
  for (const text of texts) {
    /** The keys so far of each open array or object. */
    const keys: number[] = [];
    let [quoteAt, field]: [number, string | undefined] = [0, undefined];
    const excess = (what: string): Excess => ({ what: `more than ${what}`, field: field?.slice(0, MAX_FIELD_CHARS) });
    for (let i = 0; i < text.length; i++) {
      const code = text.charCodeAt(i);
      if (code === QUOTE) {
        quoteAt = i;
        i = endOfString(text, i);
      } else if (closes(code)) keys.pop();
      else if (code === COLON && keys.length > 0) {
        if (keys.length === 1 && quoteAt > 0) field = text.slice(quoteAt + 1, endOfString(text, quoteAt));
        // A colon without a key of its own must not read the last string again.
        quoteAt = 0;
        if (++keys[keys.length - 1]! > limits.keys) return excess(`${limits.keys} keys in one object`);
      } else if (opens(code) && keys.push(0) > limits.depth) return excess(`${limits.depth} levels of nesting`);
      else if ((code === COMMA || opens(code)) && ++values > limits.values) return excess(`${limits.values} values`);
    }
  }
  return undefined;
}
