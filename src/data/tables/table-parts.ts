import { closeSync, openSync, readSync } from 'node:fs';
import { HelioError } from '../../util/errors.ts';
import { columnFinder } from '../../util/formats/cells.ts';
import { type Source, unreadable } from '../../util/formats/problems.ts';
import {
  checkTableMemory,
  checkTableSize,
  columnCells,
  type RawTable,
  type TableOptions,
  tableBytesOf,
} from '../../util/formats/raw-table.ts';
import { readTableFile, tableMemoryBytes } from '../../util/formats/table-file.ts';
import { binaryFormatOf } from '../../util/formats/text-encoding.ts';
import { parquetRows, parquetShape, timeUnits } from '../parquet.ts';
import type { TableLayout, TimeUnit } from './layout.ts';

/** One file of a table, in any format, as columns of cells that are not yet interpreted. */
export interface TablePart
  extends Pick<
    RawTable,
    'header' | 'unnamed' | 'separator' | 'decimalMark' | 'dateOrder' | 'notices' | 'isWorkbook' | 'blankRows'
  > {
  readonly file: string;
  readonly source: Source;
  readonly rowCount: number;
  /** The unit of a Parquet column of durations or times of day. */
  timeUnit?(name: string): TimeUnit | undefined;
  /** The cells of a column, whose name may differ in case and spacing; undefined if there is none. */
  column(name: string): readonly unknown[] | undefined;
  /** "people.csv, line 7", for the row with this index. */
  where(row: number): string;
}

const MAX_PARQUET_BYTES = 2 ** 34;

/**
 * @param expected column names that help to find the header
 * @param trained the layout of a run, if these are its training files
 * @throws HelioError HELIO-1003 if a file is unreadable, or none has a row
 */
export async function openTable(
  files: readonly string[],
  expected: readonly string[],
  trained?: TableLayout,
): Promise<readonly TablePart[]> {
  const parts: TablePart[] = [];
  let cells = 0;
  for (const file of files) {
    const source = { name: `The table ${file}`, code: 'HELIO-1003' } as const;
    const options = {
      source,
      expected,
      acceptsStrayQuotes: trained !== undefined && trained.format?.strict !== true,
      memoryBytes: tableMemoryBytes(),
      heldBytes: tableBytesOf(rowsIn(parts), cells),
    };
    const part = await (isParquet(file) ? parquetPart(file, options) : spreadsheetPart(file, options));
    cells += part.rowCount * part.header.length;
    checkTableSize(part.header.length, cells, source);
    if (part.rowCount > 0) parts.push(part);
  }
  if (parts.length === 0) throw unusable(files.join(', '), 'it has no rows', 'Export it again.');
  return parts;
}

const rowsIn = (parts: readonly TablePart[]): number => parts.reduce((sum, { rowCount }) => sum + rowCount, 0);

async function spreadsheetPart(file: string, options: TableOptions): Promise<TablePart> {
  const { source } = options;
  const { rows, preamble: _, isJson, ...table } = await readTableFile(file, options);
  const find = columnFinder(table.header);
  return {
    ...table,
    file,
    source,
    rowCount: rows.length,
    column: (name) => (find(name) === -1 ? undefined : columnCells({ rows }, find(name))),
    where: (row) => `${file}, ${isJson ? 'row' : 'line'} ${rows[row]!.line}`,
  };
}

function isParquet(file: string): boolean {
  if (/\.parquet$/i.test(file)) return true;
  let descriptor: number | undefined;
  try {
    descriptor = openSync(file, 'r');
    const start = new Uint8Array(8);
    readSync(descriptor, start, 0, start.length, 0);
    return binaryFormatOf(start) === 'Parquet';
  } catch {
    // The reader of the other formats reports why the file cannot be opened.
    return false;
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}

async function parquetPart(file: string, options: TableOptions): Promise<TablePart> {
  const { source } = options;
  try {
    const { columns: header, rowCount } = await parquetShape(file);
    checkTableSize(header.length, header.length * rowCount, source);
    checkTableMemory(rowCount, header.length * rowCount, options);
    const rows = await parquetRows(file, MAX_PARQUET_BYTES);
    const [find, units] = [columnFinder(header), await timeUnits(file)];
    const column = (name: string | undefined) => (name === undefined ? undefined : rows.map((row) => row[name]));
    return {
      file,
      source,
      header,
      unnamed: [],
      notices: [],
      timeUnit: (name) => units.get(header[find(name)]!),
      rowCount: rows.length,
      column: (name) => column(header[find(name)]),
      where: (row) => `${file}, row ${row + 1}`,
    };
  } catch (error) {
    if (error instanceof HelioError) throw error;
    throw unreadable(source, (error as Error).message.replace(/\.$/, ''), 'Check its path, or export it again.');
  }
}

/** @throws HelioError HELIO-1003 if the file has no such column */
export function requireColumn(part: TablePart, name: string): readonly unknown[] {
  const cells = part.column(name);
  if (cells !== undefined) return cells;
  throw new HelioError(
    'HELIO-1003',
    `The table ${part.file} has no column ${name}, which the run reads; it has ${listed(part.header, 20)}.`,
    'Add the column to the file, or rename the column that holds these values.',
  );
}

export const fileNotices = (parts: readonly TablePart[]): readonly string[] =>
  parts.flatMap(({ file, notices }) => notices.map((notice) => (parts.length > 1 ? `${file}: ${notice}` : notice)));

export const unusable = (files: string, detail: string, remedy: string): HelioError =>
  new HelioError('HELIO-1003', `The table ${files} cannot be used: ${detail}.`, remedy);

/** @example listed(['a', 'b', 'c'], 2) // "a, b and 1 more" */
export function listed(items: readonly string[], max = 8): string {
  const shown = items.slice(0, max).map((item) => (item.length > 100 ? `${item.slice(0, 100)}…` : item));
  return `${shown.join(', ')}${items.length > max ? ` and ${(items.length - max).toLocaleString('en-US')} more` : ''}`;
}
