import { exactJson, plainKey, plainNumber } from '../../util/formats/exact-json.ts';
import { type JsonRecord, parseExactRecord, parseJsonRecord } from '../../util/formats/json-records.ts';
import type { Source } from '../../util/formats/problems.ts';
import { isObject } from '../record-fields.ts';

/**
 * A JSON file that is one object of columns: `{"text": ["a", "b"]}`, or pandas' default `{"text": {"0": "a"}}`, or its
 * `split` or `index` orientation. Such a file is one record to the parser, so the limits of a record apply to all of it.
 */

/** A file of conversations that are bare lists of messages, rather than one array of records. */
export const MESSAGE_LIST = /^\s*\[\s*\{[^{}[]*?"(role|from)"\s*:\s*"(system|user|human)"/i;

const COLUMNS_START = /^\s*\{\s*(?:"\d+"\s*:\s*\{|"[^"]*"\s*:\s*(?:\{\s*"\d+"\s*:|\[\s*[^\s{\]]))/;

/** @param start the first text of a file */
export const mayHoldColumns = (start: string): boolean => COLUMNS_START.test(start) && !/\n\s*\S/.test(start);

/**
 * Yields the rows if the only record is an object of columns, and otherwise the records as they are.
 * @param isExact whether lists and objects in the cells keep their numbers and key order
 */
export function* columnRecords(records: Iterable<JsonRecord>, source: Source, isExact = false): Generator<JsonRecord> {
  let [held, count]: [JsonRecord | undefined, number] = [undefined, 0];
  for (const record of records) {
    if (held !== undefined) yield held;
    held = count++ === 0 && COLUMNS_START.test(record.json) ? record : undefined;
    if (held === undefined) yield record;
  }
  if (held === undefined) return;
  const { line, json } = held;
  const rows = rowsOf(isExact ? plainOutside(parseExactRecord(json, source), 2) : parseJsonRecord(json, source));
  if (rows === undefined) yield held;
  else for (const row of rows) yield { line, json: exactJson(plainOutside(row, 1)) };
}

/** Removes the marks from the keys and numbers of the outer `levels` of objects. */
const plainOutside = (value: unknown, levels: number): unknown =>
  levels > 0 && isObject(value)
    ? Object.fromEntries(Object.entries(value).map(([key, each]) => [plainKey(key), plainOutside(each, levels - 1)]))
    : plainNumber(value);

function rowsOf(value: unknown): readonly object[] | undefined {
  if (!isObject(value)) return undefined;
  const { columns: names, data } = value;
  if (Array.isArray(names) && Array.isArray(data) && data.every(Array.isArray))
    return data.map((cells) => Object.fromEntries(names.map((name, i) => [name, cells[i]])));
  if (Object.entries(value).every(([key, row]) => /^\d+$/.test(key) && isObject(row)))
    return Object.values(value) as object[];
  const columns = Object.entries(value) as [string, Readonly<Record<string, unknown>>][];
  // An array of objects, or of strings under "messages", is the list of messages of one record.
  const isColumn = ([name, column]: [string, unknown]): boolean =>
    Array.isArray(column)
      ? !column.some(isObject) && !(/^(?:messages|conversations?)$/i.test(name) && typeof column[0] === 'string')
      : isObject(column) && Object.keys(column).every((key) => /^\d+$/.test(key));
  if (!columns.every(isColumn)) return undefined;
  const keys = Object.keys(columns[0]![1]);
  if (columns.some(([, column]) => String(Object.keys(column)) !== String(keys))) return undefined;
  return keys.map((key) => Object.fromEntries(columns.map(([name, column]) => [name, column[key]])));
}
