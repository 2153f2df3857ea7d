import { type Cell, columnFinder, foldName } from './cells.ts';
import { isDate } from './dates.ts';
import { numberReadings } from './numbers.ts';
import { counted, type Source, unreadable } from './problems.ts';
import { isBlankRecord, type RawTable } from './raw-table.ts';

/**
 * A table in JSON: an array of objects or of arrays, JSON Lines, parallel arrays, or any `orient` of pandas that has column names.
 * Each may stand under a key of an outer object, as in API responses. Nested objects give dotted column names.
 */

const MAX_JSON_DEPTH = 64;
const MAX_JSON_CELLS = 2 ** 24;

type JsonObject = Readonly<Record<string, unknown>>;

const isObject = (value: unknown): value is JsonObject =>
  typeof value === 'object' && value !== null && !Array.isArray(value);
const isPrimitive = (value: unknown): boolean => typeof value !== 'object' || value === null;

/**
 * @returns a table whose `line`s count rows, not lines. Its preamble has the outer object's simple values.
 * @throws HelioError for invalid JSON, JSON past the limits, or JSON that holds no table
 */
export function parseJsonTable(text: string, source: Source, expected: readonly string[] = []): RawTable {
  if (text.trim() === '') throw unreadable(source, 'it is empty', 'Export it again.');
  const standard = standardJson(text);
  checkDepth(standard, source);
  const root = parseJsonOrLines(standard, source);
  // JSON Lines with one row is a bare object. With `expected` columns, it cannot be mistaken for an API's error reply.
  const isRow = isObject(root) && expected.length > 0 && hasColumns(root, expected);
  const objects = objectsOf(root) ?? (isRow ? [root] : undefined);
  if (objects === undefined)
    throw unreadable(source, 'its JSON does not hold exactly one table', 'Give an array with one object for each row.');
  const flat = objects.map((object) => new Map(flatten(object, '')));
  // Keys that differ only in spelling are one column, unless an object has both.
  const clashes = new Set(flat.flatMap((row) => duplicates([...row.keys()].map(foldName))));
  const idOf = (key: string): string => (clashes.has(foldName(key)) ? key : foldName(key));
  const columns = new Map<string, { readonly name: string; readonly index: number }>();
  for (const row of flat)
    for (const name of row.keys()) if (!columns.has(idOf(name))) columns.set(idOf(name), { name, index: columns.size });
  if (columns.size * flat.length > MAX_JSON_CELLS)
    throw unreadable(source, `it has more than ${counted(MAX_JSON_CELLS, 'cell')}`, 'Remove some rows or keys.');
  const rows = flat.map((row, i) => {
    const cells = new Array<Cell>(columns.size).fill('');
    for (const [name, cell] of row) cells[columns.get(idOf(name))!.index] = cell;
    return { line: i + 1, cells };
  });
  const details = isObject(root) ? Object.entries(root).filter(([, value]) => isPrimitive(value)) : [];
  return {
    header: [...columns.values()].map(({ name }) => name),
    unnamed: [],
    rows: rows.filter((row) => !isBlankRecord(row)),
    blankRows: rows.filter(isBlankRecord).map(({ line }, i) => line - 1 - i),
    preamble: details.map(([key, value]) => ({ line: 0, cells: [key, String(value)] })),
    isJson: true,
    notices: isReordered(standard, objects)
      ? ['Rows are sorted by their index, which is not their order in the file.']
      : [],
  };
}

/** Whether `JSON.parse` reordered rows by sorting integer keys (a shuffled pandas index). Old runs rely on that. */
function isReordered(text: string, objects: readonly JsonObject[]): boolean {
  const positions = new Map(objects.map(({ index }, row) => [index, row]));
  let row = 0;
  for (const [, key] of text.matchAll(/"(\d+)"\s*:/g)) {
    if (row === objects.length || !positions.has(key)) return false;
    if (positions.get(key) !== row++) return true;
  }
  return false;
}

function hasColumns(object: JsonObject, names: readonly string[]): boolean {
  const find = columnFinder(flatten(object, '').map(([name]) => name));
  return names.every((name) => find(name) !== -1);
}

function duplicates(names: readonly string[]): readonly string[] {
  const seen = new Set<string>();
  return names.filter((name) => seen.has(name) || !seen.add(name));
}

/** Removes comments, trailing commas and a code fence. NaN and Infinity, which Python writes, become null. */
function standardJson(text: string): string {
  const token = /"|\/\/.*|^(?:```|[ \t]*#).*|,(?=\s*[\]}])|NaN|-?Infinity/gm;
  let [result, copied] = ['', 0];
  for (let match = token.exec(text); match !== null; match = token.exec(text)) {
    if (match[0] === '"') {
      // Scan for the string's end by hand: a regular expression would overflow the stack on a long string.
      let end = token.lastIndex;
      while (end < text.length && text[end] !== '"') end += text[end] === '\\' ? 2 : 1;
      token.lastIndex = end + 1;
    } else {
      result += text.slice(copied, match.index) + (/^[NI-]/.test(match[0]) ? 'null' : '');
      copied = token.lastIndex;
    }
  }
  return result + text.slice(copied);
}

function checkDepth(text: string, source: Source): void {
  let [depth, line, isInString] = [0, 1, false];
  for (let i = 0; i < text.length; i++) {
    const character = text[i];
    if (character === '\n') line++;
    else if (character === '"') isInString = !isInString;
    else if (isInString) i += character === '\\' ? 1 : 0;
    else if (character === ']' || character === '}') depth--;
    else if ((character === '[' || character === '{') && ++depth > MAX_JSON_DEPTH)
      throw unreadable(
        source,
        `line ${line} has values nested more than ${MAX_JSON_DEPTH} levels deep`,
        'Give an array with one object for each row.',
      );
  }
}

function parseJsonOrLines(standard: string, source: Source): unknown {
  try {
    return JSON.parse(standard);
  } catch (error) {
    try {
      const lines = standard.split(/[\r\n]+/).filter((line) => line.trim() !== '');
      return lines.map((line): unknown => JSON.parse(line));
    } catch {
      throw unreadable(source, `it is not valid JSON (${(error as Error).message})`, 'Correct it, or export it again.');
    }
  }
}

const startsWithDigit = (key: string): boolean => /^\d/.test(key);

const isMatrix = (value: unknown): value is readonly (readonly unknown[])[] =>
  Array.isArray(value) &&
  value.length > 0 &&
  value.every((row) => Array.isArray(row) && row.length === value[0].length && row.every(isPrimitive));

/** The first row may hold the names. Otherwise pairs such as [time, value] are `index` and `value`. */
function matrixObjects(rows: readonly (readonly unknown[])[]): readonly JsonObject[] {
  const first = rows[0]!;
  const isName = (cell: unknown): boolean => typeof cell === 'string' && !isDate(cell) && !numberReadings(cell);
  const hasHeader = first.every(isName) && new Set(first).size === first.length;
  const names = hasHeader ? first : first.length === 2 ? ['index', 'value'] : first.map((_, i) => `column${i + 1}`);
  return rows.slice(hasHeader ? 1 : 0).map((row) => Object.fromEntries(row.map((cell, i) => [names[i], cell])));
}

/** One object for each row, or undefined. The index of a pandas object becomes the column `index`. */
function objectsOf(value: unknown): readonly JsonObject[] | undefined {
  if (isMatrix(value)) return matrixObjects(value);
  if (Array.isArray(value))
    return value.every((row) => isObject(row) || row === null) ? value.map((row) => row ?? {}) : undefined;
  if (!isObject(value)) return undefined;
  const { columns, data, index, schema } = value;
  if (isObject(schema) && Array.isArray(data)) return objectsOf(data);
  if (Array.isArray(columns) && Array.isArray(data) && data.every(Array.isArray))
    // The first row names all columns. The others are padded once the table's size has been checked.
    return data.map((cells, i) => ({
      ...(Array.isArray(index) ? { index: index[i] } : {}),
      ...Object.fromEntries(
        columns.slice(0, i === 0 ? undefined : cells.length).map((name, j) => [String(name), cells[j]]),
      ),
    }));
  const entries = Object.entries(value);
  if (entries.length === 0) return undefined;
  if (entries.every(([key]) => startsWithDigit(key)))
    return entries.map(([key, row]) => ({ index: key, ...(isObject(row) ? row : { value: row }) }));
  const isColumn = (column: unknown): boolean =>
    Array.isArray(column)
      ? column.every(isPrimitive)
      : isObject(column) && Object.entries(column).every(([key, cell]) => startsWithDigit(key) && isPrimitive(cell));
  // A column-oriented JSON object may also hold scalar metadata, such as a unit; skip that.
  const nested = entries.filter(([, each]) => !isPrimitive(each));
  if ((nested.length > 1 || nested.length === entries.length) && nested.every(([, column]) => isColumn(column))) {
    const rows = new Map<string, [string, unknown][]>();
    for (const [name, column] of nested)
      for (const [key, cell] of Object.entries(column as JsonObject)) {
        if (!rows.has(key)) rows.set(key, Array.isArray(column) ? [] : [['index', key]]);
        rows.get(key)!.push([name, cell]);
      }
    return [...rows.values()].map((row) => Object.fromEntries(row));
  }
  const tables = entries
    .map(([, each]) => ({ each, rows: objectsOf(each) ?? [] }))
    .filter(({ rows }) => rows.length > 0);
  // If there is an array of objects, it is the table; an array of arrays beside it is metadata.
  const inner = tables.length > 1 ? tables.filter(({ each }) => !isMatrix(each)) : tables;
  // An API response may have arrays of links or errors beside the table in `data`.
  return inner.length === 1 ? inner[0]!.rows : Array.isArray(data) && data.length > 0 ? objectsOf(data) : undefined;
}

const flatten = (object: JsonObject, prefix: string): readonly (readonly [string, Cell])[] =>
  Object.entries(object).flatMap(([key, value]) =>
    isObject(value) ? flatten(value, `${prefix}${key}.`) : [[prefix + key, cellOf(value)] as const],
  );

function cellOf(value: unknown): Cell {
  if (typeof value === 'number') return value;
  return typeof value === 'string' ? value.trim() : value === null || value === undefined ? '' : JSON.stringify(value);
}
