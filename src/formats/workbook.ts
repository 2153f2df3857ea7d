import { unzipSync } from 'fflate';
import readWorkbook from 'read-excel-file/universal';
import { HelioError } from '../util/errors.ts';
import type { Cell } from './cells.ts';
import { quoted, type Source, unreadable } from './problems.ts';
import {
  checkTableSize,
  hasNames,
  isBlankRecord,
  type RawTable,
  SAMPLE_RECORDS,
  type TableOptions,
  toRawTable,
} from './raw-table.ts';

/** Excel workbooks (.xlsx). Cells have their stored values: the result of a formula, and 0.12 for 12%. */

/**
 * Reads the first sheet that has the expected columns, or else the first that is not empty.
 *
 * @throws HelioError if the archive is not a workbook, is damaged, or is past the limits
 */
export async function parseWorkbook(bytes: Uint8Array, options: TableOptions, maxBytes: number): Promise<RawTable> {
  const { source, expected = [] } = options;
  let sheets: Awaited<ReturnType<typeof readWorkbook>>;
  try {
    checkArchive(bytes, source, maxBytes);
    sheets = await readWorkbook(new Uint8Array(bytes).buffer);
  } catch (error) {
    if (error instanceof HelioError) throw error;
    throw unreadable(source, `the workbook is damaged (${(error as Error).message})`, 'Save it again, or as CSV.');
  }
  const filled = sheets
    .map(({ sheet, data }) => ({ sheet, records: data.map((row, i) => ({ line: i + 1, cells: row.map(cellOf) })) }))
    .filter(({ records }) => !records.every(isBlankRecord));
  const chosen =
    filled.find(({ records }) => records.slice(0, SAMPLE_RECORDS).some((record) => hasNames(record, expected))) ??
    filled[0];
  const table = toRawTable(chosen?.records ?? [], options);
  if (filled.length === 1) return table;
  return {
    ...table,
    notices: [`Of ${filled.length} sheets, only ${quoted(chosen!.sheet)} is read.`, ...table.notices],
  };
}

function cellOf(value: unknown): Cell {
  if (typeof value === 'number') return value;
  if (!(value instanceof Date)) return String(value ?? '').trim();
  if (Number.isNaN(value.getTime())) return '';
  // A workbook stores days as floating-point numbers, without a time zone.
  const time = new Date(Math.round(value.getTime() / 1000) * 1000);
  return time.toISOString().replace(/(?:T00:00:00)?\.000Z$/, '');
}

/** The library decompresses every sheet and pads it to a rectangle, so both sizes are checked first. */
function checkArchive(bytes: Uint8Array, source: Source, maxBytes: number): void {
  let [size, isWorkbook] = [0, false];
  unzipSync(bytes, {
    filter: ({ name, originalSize }) => {
      if (/\.(xml|rels)$/.test(name)) size += originalSize;
      isWorkbook ||= name === 'xl/workbook.xml';
      return false;
    },
  });
  if (!isWorkbook)
    throw unreadable(
      source,
      'it is a ZIP archive, but not an .xlsx workbook',
      'Unpack it, or save it as .xlsx or CSV.',
    );
  if (size > maxBytes)
    throw unreadable(source, `it holds more than ${Math.round(maxBytes / 2 ** 20)} MiB`, 'Save the sheet as CSV.');
  let cells = 0;
  for (const xml of Object.values(unzipSync(bytes, { filter: ({ name }) => name.endsWith('.xml') }))) {
    let [rows, columns] = [0, 0];
    const addresses = /<(?:\w+:)?(?:c|row)\s(?:[^<>]*?\s)?r=["']([A-Z]*)(\d+)["'][^<>]*>/g;
    for (const [tag, letters, row] of new TextDecoder().decode(xml).matchAll(addresses)) {
      rows = Math.max(rows, Number(row));
      // A cell that only has a style adds no column.
      if (!tag.endsWith('/>'))
        columns = Math.max(
          columns,
          [...letters!].reduce((n, letter) => 26 * n + letter.charCodeAt(0) - 64, 0),
        );
    }
    cells += rows * Math.max(1, columns);
    checkTableSize(columns, cells, source);
  }
}
