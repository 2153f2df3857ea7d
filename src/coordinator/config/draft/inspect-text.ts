/** Tells from the first bytes of a text or JSON file how a run would read it. */

import { ReadingReport } from '../../../data/reading-report.ts';
import { isObject, type JsonObject } from '../../../data/record-fields.ts';
import { columnRecords } from '../../../data/text/column-json.ts';
import { MESSAGE_LIST } from '../../../data/text/normalize-file.ts';
import { documentOf, layoutOfColumns } from '../../../data/text/records.ts';
import { orUndefined } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import { parseJsonRecord, splitJsonRecords } from '../../../util/formats/json-records.ts';
import { numberReadings } from '../../../util/formats/numbers.ts';
import { chunkDecoder, detectEncoding } from '../../../util/formats/text-encoding.ts';

export type TextContent =
  /** `field` is set where the text is not in a field that is read by default. */
  | { readonly kind: 'text' | 'conversations'; readonly field?: string; readonly hasPrompts?: boolean }
  | { readonly kind: 'unusable'; readonly reason: string };

/** A shorter string in a record is more likely a name or an identifier than the text. */
const MIN_TEXT_LENGTH = 40;
/** Placeholder file name. Reader errors begin with it, and `init` shows the real file name instead. */
const SOURCE = { name: 'it', code: 'HELIO-1003' } as const;

const unusable = (reason: string): TextContent => ({ kind: 'unusable', reason });

function explained(inspect: () => TextContent): TextContent {
  try {
    return inspect();
  } catch (error) {
    if (!(error instanceof HelioError)) throw error;
    return unusable(error.what.replace(/^it(:\d+)? |\.$/g, ''));
  }
}

const decoded = (head: Uint8Array, isCut: boolean): string =>
  chunkDecoder(detectEncoding(head, SOURCE, isCut), SOURCE)(head).replace(/\r\n?/g, '\n');

/** @param isCut whether the file goes on after `head` */
export const inspectText = (head: Uint8Array, isCut: boolean): TextContent =>
  explained(() => (decoded(head, isCut).trim() === '' && !isCut ? unusable('is empty') : { kind: 'text' }));

/** A table's header is among its first lines, below a title at most. */
const HEADER_LINES = 5;
/** A cell of this many words is a sentence. */
const SENTENCE = /(\S+ +){4}\S/;

/**
 * Whether a text file begins like a table that a spreadsheet saved as `.txt`. Unless the user has asked for a table, most
 * lines must have a number in one column, and no sentence.
 */
export function isTabSeparated(head: Uint8Array, wantsTable = false): boolean {
  // The last line may be incomplete.
  const lines = orUndefined(() => decoded(head, true).split('\n').slice(0, -1)) ?? [];
  const rows = lines.filter((line) => line.trim() !== '').map((line) => line.split('\t'));
  const isNumber = (cell: unknown): boolean => numberReadings(cell) !== undefined;
  const headers = rows.slice(0, HEADER_LINES).filter((row) => row.filter((cell) => cell.trim() !== '').length > 1);
  if (wantsTable) return headers.length > 0;
  const header = headers.find((row) => !row.some(isNumber));
  const plain = rows.filter((row) => !row.some((cell) => SENTENCE.test(cell)));
  return header?.some((_, column) => 2 * plain.filter((row) => isNumber(row[column])).length > rows.length) ?? false;
}

/** Classifies a JSON file by its first record with training text. @param isCut whether the file goes on after `head` */
export const inspectRecords = (head: Uint8Array, isCut: boolean): TextContent =>
  explained(() => {
    const text = decoded(head, isCut);
    for (const { json } of columnRecords(splitJsonRecords([text], SOURCE, !MESSAGE_LIST.test(text)), SOURCE)) {
      const record = parseJsonRecord(json, SOURCE);
      // An array of strings is more often a list of names than a corpus.
      if (typeof record === 'string' && record.length < MIN_TEXT_LENGTH) return NO_TEXT;
      const field =
        isObject(record) && layoutOfColumns(Object.keys(record)) === undefined ? guessField(record) : undefined;
      // A file that is one indented object holds settings, even if one of them is long.
      if (field === null || (field !== undefined && /^\s*\{\s*\n/.test(text) && !/\n\}\s*\{/.test(text)))
        return NO_TEXT;
      const document = documentOf(json, SOURCE.name, field, { report: new ReadingReport() });
      if (document === undefined) continue;
      return {
        kind: document.conversation === undefined ? 'text' : 'conversations',
        ...(field === undefined ? {} : { field }),
        ...(document.conversation === undefined &&
          (document.prompt ?? document.rejected) !== undefined && { hasPrompts: true }),
      };
    }
    return unusable('is empty');
  });

const NO_TEXT = unusable('has no field with text or messages');

/** Guesses the text field. Undefined if the reader decides by itself; null if no field looks like text. */
function guessField(record: JsonObject): string | null | undefined {
  const fields = Object.entries(record);
  const isString = (name: string): boolean => typeof record[name] === 'string';
  if ((isString('input') && isString('output')) || 'rejected' in record) return undefined;
  const chat = fields.find(
    ([, value]) => Array.isArray(value) && typeof (value[0]?.role ?? value[0]?.from) === 'string',
  );
  if (chat !== undefined) return chat[0];
  const strings = fields.flatMap(([field, value]) => (typeof value === 'string' ? [{ field, value }] : []));
  const [longest] = strings.sort((a, b) => b.value.length - a.value.length);
  return longest !== undefined && (fields.length === 1 || longest.value.length >= MIN_TEXT_LENGTH)
    ? longest.field
    : null;
}
