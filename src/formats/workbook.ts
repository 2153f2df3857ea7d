import { strFromU8, strToU8, unzipSync, zipSync } from 'fflate';
import readWorkbook from 'read-excel-file/universal';
import { HelioError } from '../util/errors.ts';
import type { Cell } from './cells.ts';
import { quoted, type Source, unreadable } from './problems.ts';
import {
  checkTableMemory,
  checkTableSize,
  hasNames,
  isBlankRecord,
  type RawTable,
  SAMPLE_RECORDS,
  type TableOptions,
  toRawTable,
} from './raw-table.ts';

/** Excel workbooks (.xlsx). A formula gives its stored result. A percentage gives text such as 12%, as in a CSV export. */

type Memory = Pick<TableOptions, 'memoryBytes' | 'heldBytes'>;

/** The library's rows and ours are in memory at once, beside the XML. */
const WORKBOOK_COPIES = 2;

/**
 * Reads the first sheet that has the expected columns, or else the first that is not empty.
 *
 * @throws HelioError if the archive is not a workbook, is damaged, or is past the limits
 */
export async function parseWorkbook(bytes: Uint8Array, options: TableOptions, maxBytes: number): Promise<RawTable> {
  const { source, expected = [] } = options;
  const filled = await readSheets(bytes, source, maxBytes, true, options);
  const chosen =
    filled.find(({ records }) => records.slice(0, SAMPLE_RECORDS).some((record) => hasNames(record, expected))) ??
    filled[0];
  const table = { ...toRawTable(chosen?.records ?? [], options), isWorkbook: true } as const;
  if (filled.length === 1) return table;
  return {
    ...table,
    notices: [`Of ${filled.length} sheets, only ${quoted(chosen!.sheet)} is read.`, ...table.notices],
  };
}

/**
 * The rows of every sheet that is not empty.
 *
 * @param trim whether to remove the spaces around each cell's text
 * @throws HelioError as {@link parseWorkbook}
 */
export async function readSheets(
  bytes: Uint8Array,
  source: Source,
  maxBytes: number,
  trim = true,
  memory: Memory = {},
) {
  let sheets: readonly { readonly sheet: string; readonly data: readonly (readonly unknown[])[] }[];
  try {
    checkArchive(bytes, { ...memory, source }, maxBytes);
    sheets = await readWorkbook(new Uint8Array(withPercentSigns(bytes)).buffer, { parseNumber, trim });
  } catch (error) {
    if (error instanceof HelioError) throw error;
    throw unreadable(source, `the workbook is damaged (${(error as Error).message})`, 'Save it again, or as CSV.');
  }
  const read = (value: unknown): Cell => (typeof value === 'string' && !trim ? value : cellOf(value));
  return sheets
    .map(({ sheet, data }) => ({ sheet, records: data.map((row, i) => ({ line: i + 1, cells: row.map(read) })) }))
    .filter(({ records }) => !records.every(isBlankRecord));
}

function parseNumber(text: string): Cell {
  if (text.endsWith('%')) return `${Number((100 * Number(text.slice(0, -1))).toPrecision(15))}%`;
  if (Number.isNaN(Number(text))) throw new Error(`${quoted(text)} is stored as a number`);
  return Number(text);
}

const attribute = (tag: string, name: string): string | undefined =>
  new RegExp(`\\s${name}=(?:"([^"]*)"|'([^']*)')`).exec(tag)?.slice(1).join('');

/** The library does not expose number formats, so this appends % to the values of cells that are formatted so. */
function withPercentSigns(bytes: Uint8Array): Uint8Array {
  const [stylesFile] = Object.values(unzipSync(bytes, { filter: ({ name }) => name === 'xl/styles.xml' }));
  const styles = strFromU8(stylesFile ?? new Uint8Array());
  const tags = (xml: string, name: string): readonly string[] =>
    xml.match(new RegExp(`<(?:\\w+:)?${name}\\b[^<>]*>`, 'g')) ?? [];
  // 9 and 10 are built in (ECMA-376, part 1, 18.8.30). A quoted or escaped % does not scale the value.
  const formats = new Set<string | undefined>(['9', '10']);
  for (const tag of tags(styles, 'numFmt'))
    if (/%/.test(attribute(tag, 'formatCode')?.replace(/&quot;.*?&quot;|"[^"]*"|[\\_*]./g, '') ?? ''))
      formats.add(attribute(tag, 'numFmtId'));
  const isPercent = tags(styles.split('cellXfs')[1] ?? '', 'xf').map((tag) => formats.has(attribute(tag, 'numFmtId')));
  if (!isPercent.includes(true)) return bytes;
  const files = unzipSync(bytes, { filter: ({ name }) => /\.(xml|rels)$/.test(name) });
  const cell = /(<(?:\w+:)?c\s[^<>]*(?<!\/)>)\s*(?:<(?:\w+:)?f\b[^<>]*(?:\/>|>[^<]*<\/[^<>]*>)\s*)?<(?:\w+:)?v>[^<]+/g;
  for (const name of Object.keys(files).filter((name) => name.includes('/worksheets/')))
    files[name] = strToU8(
      strFromU8(files[name]!).replace(cell, (all, tag: string) =>
        isPercent[Number(attribute(tag, 's') ?? 0)] && (attribute(tag, 't') ?? 'n') === 'n' ? `${all}%` : all,
      ),
    );
  return zipSync(files, { level: 0 });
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
function checkArchive(bytes: Uint8Array, options: TableOptions, maxBytes: number): void {
  const { source } = options;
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
  let [allRows, cells] = [0, 0];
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
    allRows += rows;
    checkTableSize(columns, cells, source);
  }
  checkTableMemory(allRows, cells, options, WORKBOOK_COPIES, size);
}
