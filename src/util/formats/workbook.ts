import { strFromU8, strToU8, unzipSync } from 'fflate';
import { HelioError } from '../errors.ts';
import type { Cell } from './cells.ts';
import { quoted, type Source, unreadable } from './problems.ts';
import { hasNames, isBlankRecord, type RawTable, SAMPLE_RECORDS, type TableOptions, toRawTable } from './raw-table.ts';
import { parseSheets, type Sheet } from './sheet-parser.ts';

/** Excel workbooks (.xlsx). A formula gives its stored result. A percentage gives text such as 12%, as in a CSV export. */

type Memory = Pick<TableOptions, 'memoryBytes' | 'heldBytes' | 'maxCells'>;
type Files = Record<string, Uint8Array>;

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
  let sheets: readonly Sheet[];
  try {
    const files = unpacked(bytes, source, maxBytes);
    addPercentSigns(files);
    sheets = await parseSheets(files, { ...memory, source }, { parseNumber, trim });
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
function addPercentSigns(files: Files): void {
  const styles = strFromU8(files['xl/styles.xml'] ?? new Uint8Array());
  const tags = (xml: string, name: string): readonly string[] =>
    xml.match(new RegExp(`<(?:\\w+:)?${name}\\b[^<>]*>`, 'g')) ?? [];
  // 9 and 10 are built in (ECMA-376, part 1, 18.8.30). A quoted or escaped % does not scale the value.
  const formats = new Set<string | undefined>(['9', '10']);
  for (const tag of tags(styles, 'numFmt'))
    if (/%/.test(attribute(tag, 'formatCode')?.replace(/&quot;.*?&quot;|"[^"]*"|[\\_*]./g, '') ?? ''))
      formats.add(attribute(tag, 'numFmtId'));
  const isPercent = tags(styles.split('cellXfs')[1] ?? '', 'xf').map((tag) => formats.has(attribute(tag, 'numFmtId')));
  if (!isPercent.includes(true)) return;
  const cell = /(<(?:\w+:)?c\s[^<>]*(?<!\/)>)\s*(?:<(?:\w+:)?f\b[^<>]*(?:\/>|>[^<]*<\/[^<>]*>)\s*)?<(?:\w+:)?v>[^<]+/g;
  for (const name of Object.keys(files).filter((name) => name.includes('/worksheets/')))
    files[name] = strToU8(
      strFromU8(files[name]!).replace(cell, (all, tag: string) =>
        isPercent[Number(attribute(tag, 's') ?? 0)] && (attribute(tag, 't') ?? 'n') === 'n' ? `${all}%` : all,
      ),
    );
}

function cellOf(value: unknown): Cell {
  if (typeof value === 'number') return value;
  if (!(value instanceof Date)) return String(value ?? '').trim();
  if (Number.isNaN(value.getTime())) return '';
  // A workbook stores days as floating-point numbers, without a time zone.
  const time = new Date(Math.round(value.getTime() / 1000) * 1000);
  return time.toISOString().replace(/(?:T00:00:00)?\.000Z$/, '');
}

const isXml = (name: string): boolean => /\.(xml|rels)$/.test(name);

/** The archive's XML files. Their size is checked before any is decompressed. */
function unpacked(bytes: Uint8Array, source: Source, maxBytes: number): Files {
  let [size, isWorkbook] = [0, false];
  unzipSync(bytes, {
    filter: ({ name, size: packedSize, originalSize }) => {
      if (isXml(name)) size += Math.max(packedSize, originalSize);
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
  return unzipSync(bytes, { filter: ({ name }) => isXml(name) });
}
