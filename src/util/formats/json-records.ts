import { orUndefined } from '../attempt.ts';
import { closes, endOfString, opens } from '../bounded-json.ts';
import { HelioError } from '../errors.ts';
import { EXACT, markedNumber } from './exact-json.ts';
import type { Source } from './problems.ts';

/**
 * JSON records within limits. JSON.parse does the parsing; this file only finds where records end, so that an array
 * larger than memory can be streamed, and checks the limits before anything is allocated.
 */

export const JSON_LIMITS = {
  /** Maximum characters in one record. */
  recordLength: 2 ** 26,
  depth: 100,
  /** Maximum JSON values in one record. */
  values: 1_000_000,
} as const;

const [QUOTE, COMMA, BACKSLASH, NEWLINE, SPACE] = [34, 44, 92, 10, 32];

const tooDeep = ({ name, code }: Source): HelioError =>
  new HelioError(
    code,
    `${name} is nested more than ${JSON_LIMITS.depth} levels deep.`,
    'Flatten or remove the record.',
  );

/**
 * Parses one record. `NaN`, which Python and pandas write for a missing value, is read as null, and a comma
 * before a closing bracket is skipped.
 *
 * @param source names the file and the line
 * @returns undefined if the text is not JSON
 * @throws HelioError past {@link JSON_LIMITS}
 */
export function parseJsonRecord(text: string, source: Source, reviver?: Parameters<typeof JSON.parse>[1]): unknown {
  return parseOrUndefined(repairedJson(text, source, false), reviver);
}

/** Like {@link parseJsonRecord}, but marks the numbers and keys that JavaScript would change (`exact-json.ts`). */
export const parseExactRecord = (text: string, source: Source): unknown =>
  parseOrUndefined(repairedJson(text, source, true));

/** Like {@link parseExactRecord}, for strict JSON. Undefined for any other text, and past {@link JSON_LIMITS}. */
export const parseExactJson = (text: string): unknown =>
  parseOrUndefined(text) === undefined
    ? undefined
    : orUndefined(() => parseExactRecord(text, { name: 'JSON', code: 'HELIO-1003' }));

/** Whether {@link parseExactRecord} marks anything. */
export const needsExactParse = (text: string, source: Source): boolean =>
  repairedJson(text, source, true).includes(EXACT);

function parseOrUndefined(json: string, reviver?: Parameters<typeof JSON.parse>[1]): unknown {
  try {
    return JSON.parse(json, reviver);
  } catch {
    return undefined;
  }
}

const NUMBER = /-?(?:0|[1-9]\d*)(?:\.\d+)?(?:[eE][+-]?\d+)?/y;
const INTEGER_KEY = /"\d+"\s*:/y;

function matchAt(pattern: RegExp, text: string, at: number): string | undefined {
  pattern.lastIndex = at;
  return pattern.exec(text)?.[0];
}

function repairedJson(text: string, source: Source, isExact: boolean): string {
  let [depth, values, copied, repaired] = [0, 0, 0, ''];
  let last = -1;
  const replace = (at: number, length: number, by: string): void => {
    repaired += text.slice(copied, at) + by;
    copied = at + length;
  };
  for (let i = 0; i < text.length; i++) {
    const code = text.charCodeAt(i);
    if (code <= SPACE) continue;
    if (closes(code) && text.charCodeAt(last) === COMMA) replace(last, 1, '');
    const previous = last;
    last = i;
    const number = isExact ? matchAt(NUMBER, text, i) : undefined;
    if (isExact && code === QUOTE && matchAt(INTEGER_KEY, text, i) !== undefined) replace(i + 1, 0, EXACT);
    if (number !== undefined) {
      const marked = markedNumber(number);
      if (marked !== undefined) replace(i, number.length, marked);
      i += number.length - 1;
    } else if (code === QUOTE) i = endOfString(text, i);
    else if (closes(code)) depth--;
    else if (opens(code) && ++depth > JSON_LIMITS.depth) throw tooDeep(source);
    else if ((code === COMMA || opens(code)) && ++values > JSON_LIMITS.values)
      throw new HelioError(
        source.code,
        `${source.name} has more than ${JSON_LIMITS.values.toLocaleString('en-US')} values.`,
        'Split or remove the record.',
      );
    else if (text.startsWith('NaN', i) && /[:,[]/.test(text[previous] ?? '')) replace(i, 3, 'null');
  }
  return repaired + text.slice(copied);
}

/** How a comment or a Markdown code fence begins. */
export const COMMENT = /^(#|\/\/|```)/;

export interface JsonRecord {
  /** The line on which the record begins, from 1. */
  readonly line: number;
  /** The record's JSON text, not parsed yet, with line breaks removed. */
  readonly json: string;
}

/** The start of `{"data": [{…}, …]}`, up to the array. A list of messages under such a key is one conversation. */
export const WRAPPER =
  /^\s*\{\s*(?:"version"\s*:\s*(?:"[^"\\]*"|[\d.]+)\s*,\s*)?"(?:data|records|rows|items|examples|train)"\s*:(?=\s*\[\s*\{(?![^{}[]*"(?:role|from)"\s*:))/;

/**
 * Splits a stream of JSON values into records, however they are indented.
 *
 * @param chunks text with LF line ends
 * @param unwrapsArrays whether the elements of a top-level array are the records, rather than the array. The array
 *   may stand in a {@link WRAPPER} that is within the first chunk.
 * @param onComment called for each comment between records, which is skipped up to the end of its line
 * @throws HelioError with the line of a record that is cut off or past {@link JSON_LIMITS}
 */
export function* splitJsonRecords(
  chunks: Iterable<string>,
  source: Source,
  unwrapsArrays: boolean,
  onComment: () => void = () => {},
): Generator<JsonRecord> {
  let [line, firstLine, depth, pending] = [1, 0, 0, ''];
  let [inArray, inString, isEscaped, inComment] = [false, false, false, false];
  let wrapper: 'unknown' | 'none' | 'open' | 'read' | 'closed' = unwrapsArrays ? 'unknown' : 'none';
  const here = (at: number): Source => ({ ...source, name: `${source.name}:${at}` });
  const invalid = (at: number, what: string, remedy = 'Correct or remove the record.'): HelioError =>
    new HelioError(source.code, `${here(at).name} ${what}.`, remedy);
  for (const chunk of chunks) {
    let start = 0;
    const skipped: number = wrapper === 'unknown' ? (WRAPPER.exec(chunk)?.[0].length ?? 0) : 0;
    if (wrapper === 'unknown') wrapper = skipped > 0 ? 'open' : 'none';
    for (let i = 0; i < chunk.length; i++) {
      const code = chunk.charCodeAt(i);
      if (code === NEWLINE) {
        if (inString) throw invalid(line, 'is not JSON: a string does not end on its line');
        line++;
        inComment = false;
        continue;
      }
      if (firstLine === 0) {
        if (i < skipped || inComment || code <= SPACE || code === COMMA || code === 0xfeff) continue;
        // Detect a comment by its first character, as the chunk may end there. `/*` is not accepted: it can span lines.
        inComment = '#/`'.includes(chunk[i]!) && chunk[i + 1] !== '*';
        if (inComment) {
          onComment();
          continue;
        }
        if (wrapper === 'read' && chunk[i] === '}') {
          wrapper = 'closed';
          continue;
        }
        if (wrapper === 'read' || wrapper === 'closed')
          throw invalid(line, 'has more data after the array of records', 'Keep only the array to train on.');
        if (unwrapsArrays && chunk[i] === (inArray ? ']' : '[')) {
          inArray = !inArray;
          if (wrapper === 'open' && !inArray) wrapper = 'read';
          continue;
        }
        if (!opens(code) && code !== QUOTE) throw invalid(line, 'is not JSON: a record must begin with "{"');
        [firstLine, start] = [line, i];
      }
      if (isEscaped) isEscaped = false;
      else if (code === QUOTE) inString = !inString;
      else if (inString) isEscaped = code === BACKSLASH;
      else if (closes(code)) depth--;
      else if (opens(code) && ++depth > JSON_LIMITS.depth) throw tooDeep(here(firstLine));
      if (inString || depth > 0) continue;
      yield { line: firstLine, json: (pending + chunk.slice(start, i + 1)).replace(/\n[ \t]*/g, ' ') };
      [firstLine, pending] = [0, ''];
    }
    if (firstLine !== 0) pending += chunk.slice(start);
    if (pending.length > JSON_LIMITS.recordLength)
      throw invalid(firstLine, `begins a record of more than ${JSON_LIMITS.recordLength / 2 ** 20} MiB`);
  }
  if (firstLine !== 0) throw invalid(firstLine, 'is not JSON: the record that begins here never ends');
  if (inArray) throw invalid(line, 'is not JSON: the array has no closing "]"', 'The file is cut off: copy it again.');
}
