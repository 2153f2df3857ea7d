/**
 * Runs `read-excel-file` on the files of a workbook, at a cost that is linear in their size.
 *
 * The package's entry points feed a sheet to its parser in chunks, which they halve whenever one takes 7 ms. A long cell
 * or a million rows make every chunk that slow, and reading never ends. So its two inner modules are called directly;
 * package.json pins their version. The package also pads each sheet to a rectangle, which is measured first.
 */
import { checkTableMemory, checkTableSize, type TableOptions } from './raw-table.ts';

export interface Sheet {
  readonly sheet: string;
  readonly data: readonly (readonly unknown[])[];
}

type Attributes = Record<string, string>;
type OnOpen = (tag: string, attributes: Attributes, state: unknown) => void;
type OnOther = (tagOrText: string, state: unknown) => void;
type ParseXml = (
  xml: string,
  state: unknown,
  onOpen: OnOpen,
  onClose: OnOther,
  onText: OnOther,
  /** Given for sheets only. */
  onProgress?: (isEnd: boolean) => void,
) => Promise<void>;
type ParseContents = (worker: undefined, parseXml: ParseXml, files: object, options: object) => Promise<Sheet[]>;

const innerModule = async <T>(file: string): Promise<T> =>
  (await import(new URL(`modules/${file}.js`, import.meta.resolve('read-excel-file/package.json')).href)).default;

/** The package's rows and ours are in memory at once, beside the XML. */
const WORKBOOK_COPIES = 2;
/** A stray mark in a far column leaves such a run of empty columns. It is read as one empty column. */
const MIN_GAP_COLUMNS = 64;

/** @param reading the package's options @throws HelioError if the sheets are past the limits, Error if they are damaged */
export async function parseSheets(
  files: Readonly<Record<string, Uint8Array>>,
  limits: TableOptions,
  reading: object,
): Promise<readonly Sheet[]> {
  const parseXml = await innerModule<ParseXml>('xml/parseXml');
  const parseContents = await innerModule<ParseContents>('xlsx/parseSpreadsheetContents');
  const textBytes = Object.values(files).reduce((sum, { length }) => sum + length, 0);
  let [allRows, cells, sheetChars] = [0, 0, 0];
  const bounded: ParseXml = (xml, state, onOpen, onClose, onText, onProgress) => {
    if (onProgress === undefined) return parseXml(xml, state, onOpen, onClose, onText);
    sheetChars += xml.length;
    if (sheetChars > textBytes) throw new Error('several sheets name the same file');
    const { filledRows, filled } = extentOf(xml);
    const moved = withoutGaps(filled);
    const columns = moved?.columns ?? filled.at(-1) ?? 0;
    allRows += filledRows;
    cells += filledRows * Math.max(1, columns);
    checkTableSize(columns, cells, limits.source, limits.maxCells);
    checkTableMemory(allRows, cells, limits, WORKBOOK_COPIES, textBytes);
    const trimmed = untilRow(filledRows, onOpen, onClose);
    const [open, close] = moved === undefined ? trimmed : movingCells(moved.letters, ...trimmed);
    return parseXml(xml, state, open, close, onText).then(() => onProgress(true));
  };
  return parseContents(undefined, bounded, files, reading);
}

const columnOf = (letters: string): number => [...letters].reduce((n, letter) => 26 * n + letter.charCodeAt(0) - 64, 0);
const lettersOf = (column: number): string =>
  column === 0 ? '' : lettersOf(Math.floor((column - 1) / 26)) + String.fromCharCode(65 + ((column - 1) % 26));

/** A sheet's last row with content, and its columns with content in ascending order. All count from 1. */
function extentOf(xml: string): { filledRows: number; filled: readonly number[] } {
  let [rows, filledRows] = [0, 0];
  const letters = new Set<string>();
  for (const [tag] of xml.matchAll(/<(?:\w+:)?(?:c|row)\s[^<>]*>/g)) {
    const [, column = '', row] = /\sr\s*=\s*["']([^\d"']*)([^"']*)/.exec(tag) ?? [];
    rows = Math.max(rows, Number(row) || 0);
    // A cell that only has a style has no content.
    if (column === '' || tag.endsWith('/>')) continue;
    letters.add(column);
    filledRows = rows;
  }
  return { filledRows, filled: [...letters].map(columnOf).sort((a, b) => a - b) };
}

/** Omits the rows after `lastRow`, up to which the package would pad. LibreOffice often saves an empty row 1,048,576. */
function untilRow(lastRow: number, onOpen: OnOpen, onClose: OnOther): [OnOpen, OnOther] {
  let isPast = false;
  const open: OnOpen = (tag, attributes, state) => {
    if (tag === 'row' || tag === 'c') isPast ||= Number(attributes.r?.replace(/^\D*/, '')) > lastRow;
    if (!isPast || tag !== 'row') onOpen(tag, attributes, state);
  };
  const close: OnOther = (tag, state) => {
    if (!isPast || tag !== 'row') onClose(tag, state);
  };
  return [open, close];
}

/** The new letters of each column with content; undefined if no gap is wide enough. */
function withoutGaps(filled: readonly number[]): { letters: ReadonlyMap<number, string>; columns: number } | undefined {
  // The size check refuses these.
  if (!filled.every((column) => column > 0 && Number.isSafeInteger(column))) return undefined;
  const letters = new Map<number, string>();
  let columns = 0;
  for (const [i, column] of filled.entries()) {
    const distance = column - (filled[i - 1] ?? 0);
    columns += distance > MIN_GAP_COLUMNS ? 2 : distance;
    letters.set(column, lettersOf(columns));
  }
  return columns === (filled.at(-1) ?? 0) ? undefined : { letters, columns };
}

/** Gives cells their new addresses, and omits those in columns without content. */
function movingCells(letters: ReadonlyMap<number, string>, onOpen: OnOpen, onClose: OnOther): [OnOpen, OnOther] {
  let isOmitted = false;
  const open: OnOpen = (tag, attributes, state) => {
    if (tag === 'c') {
      const [, column, row] = /^(\D*)(.*)$/s.exec(attributes.r ?? '')!;
      const moved = letters.get(columnOf(column!));
      isOmitted = moved === undefined && column !== '';
      if (moved !== undefined) attributes.r = moved + row;
    }
    if (!isOmitted) onOpen(tag, attributes, state);
  };
  const close: OnOther = (tag, state) => {
    if (!isOmitted) onClose(tag, state);
    else if (tag === 'c') isOmitted = false;
  };
  return [open, close];
}
