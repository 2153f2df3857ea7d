import { type Cell, columnFinder, foldName, isMissingNumber } from './cells.ts';
import { type DateOrder, evidentDateOrder, isDate } from './dates.ts';
import { multiIndexHeader } from './header-rows.ts';
import { type DecimalMark, decimalMarkOf, numberReadings } from './numbers.ts';
import { counted, quoted, type Source, TABLE_LIMITS, unreadable } from './problems.ts';
import { isLabeledTotal, totalRows } from './totals.ts';

/** Finds the table among the records of a file or sheet: its header, its rows, and what only surrounds it. */

/** One line of a text table, or one row of a sheet. */
export interface TableRecord {
  /** The record's first line in the file, from 1. */
  readonly line: number;
  readonly cells: readonly Cell[];
}

export interface RawTable {
  /** Distinct names. A column without a name is `columnN`, counted from 1, and is listed in `unnamed`. */
  readonly header: readonly string[];
  /** Names that were made up for blank cells of the header. */
  readonly unnamed: readonly string[];
  /** The data rows. Each has as many cells as the header. */
  readonly rows: readonly TableRecord[];
  /** Records above the header, such as a title or export details. */
  readonly preamble: readonly TableRecord[];
  readonly separator?: string | undefined;
  /** Set for a JSON table, where `line` is the row number instead of the line number. */
  readonly isJson?: true;
  /** Set for a workbook, which stores the cell 12% as 0.12. */
  readonly isWorkbook?: true;
  /** For each skipped blank row within the table, the index of the row that follows it. */
  readonly blankRows?: readonly number[];
  /** The decimal mark and date order that the unambiguous values use. */
  readonly decimalMark?: DecimalMark | undefined;
  readonly dateOrder?: DateOrder | undefined;
  /** Notices about rows that were skipped, and about assumptions. */
  readonly notices: readonly string[];
}

export interface TableOptions {
  readonly source: Source;
  /** Columns that the caller needs. They help to find the header; the caller checks that they exist. */
  readonly expected?: readonly string[] | undefined;
  /** Whether the file has a header. Detected by default. */
  readonly hasHeader?: boolean | undefined;
  /** Whether a row may hold only its first cell, as in a list of names. It is then neither a note nor cut off. */
  readonly isSparse?: boolean | undefined;
  /** Whether rows between two stray quotes become one cell, as they did when a stored run began. */
  readonly acceptsStrayQuotes?: boolean | undefined;
  /** The separator of a text table. Detected by default. */
  readonly separator?: string | undefined;
  /** Memory that the cells may take. `table-file.ts` sets it from the size of the JavaScript heap. */
  readonly memoryBytes?: number | undefined;
  /** The part of `memoryBytes` that earlier files of the same table take. */
  readonly heldBytes?: number | undefined;
  /** Maximum rows times columns, if the caller allows fewer than {@link TABLE_LIMITS}. */
  readonly maxCells?: number | undefined;
}

/** The header and the separator are found from this many records, and about this many cells, at the start. */
export const SAMPLE_RECORDS = 200;
const SAMPLE_CELLS = 50_000;
const MAX_PREAMBLE_RECORDS = 60;
const TOTAL = /^(?:(?:grand |sub)?totals?|sum|summe|gesamt(?:summe|ergebnis)?|totale|totaal|合计|合計):?$/;
const NOTE = /^(?:(?:sources?|notes?|quelle|hinweis|fuente|fonte|bron) ?:|[*†©])/;

const filledCount = ({ cells }: TableRecord): number => cells.reduce<number>((n, cell) => (cell === '' ? n : n + 1), 0);
export const isBlankRecord = ({ cells }: TableRecord): boolean => cells.every((cell) => cell === '');
const isValue = (cell: Cell | undefined): boolean => numberReadings(cell) !== undefined || isDate(cell);
const isWord = (cell: Cell | undefined): boolean => !isValue(cell) && !isMissingNumber(cell);

/** Whether a record has all the given column names. */
export function hasNames({ cells }: TableRecord, names: readonly string[]): boolean {
  const find = columnFinder([...new Set(cells.map(String))]);
  return names.length > 0 && names.every((name) => find(name) !== -1);
}

/** The common properties of the rows at the end of the sample, which are data. */
interface Body {
  /** Columns with any content. */
  readonly used: readonly number[];
  /** Columns of numbers or dates. */
  readonly typed: readonly number[];
}

function bodyOf(sample: readonly TableRecord[]): Body {
  const rows = sample.slice(Math.max(Math.floor(sample.length / 2), sample.length - 20));
  const width = Math.max(...rows.map(({ cells }) => cells.length));
  const [used, typed]: [number[], number[]] = [[], []];
  for (let i = 0; i < width; i++) {
    const cells = rows.map((row) => row.cells[i] ?? '').filter((cell) => cell !== '');
    if (cells.length > 0) used.push(i);
    if (typed.length < 100 && cells.filter(isValue).length > cells.filter(isWord).length) typed.push(i);
  }
  return { used, typed };
}

/** Whether a record has words, and no values, where the rows have numbers or dates. */
const isHeading = ({ cells }: TableRecord, { typed }: Body): boolean =>
  typed.some((i) => isWord(cells[i])) && !typed.some((i) => isValue(cells[i]));

/** The index in the sample of the header, or of the first row if there is no header. */
function findStart(sample: readonly TableRecord[], body: Body, expected: readonly string[]): number {
  const top = sample.slice(0, MAX_PREAMBLE_RECORDS);
  const isWide = (record: TableRecord): boolean =>
    filledCount(record) > body.used.length / 2 ||
    // Also accept a header whose first cell is blank because the first column is a row index.
    (record.cells[0] === '' && filledCount(record) === body.used.length - 1 && filledCount(record) > 0);
  const named = top.findIndex((record) => isWide(record) && hasNames(record, expected));
  if (named !== -1) return named;
  let start = Math.max(0, top.findIndex(isWide));
  for (let i = start + 1; i < top.length && i < sample.length - 1; i++) {
    const [current, record] = [top[start]!, top[i]!];
    if (!isWide(record) || !isHeading(record, body) || filledCount(record) < body.used.length - 1) continue;
    const isAfterGap = record.line > top[i - 1]!.line + 1 && filledCount(record) >= filledCount(current);
    // Prefer a later row as header if it follows a blank line (after metadata), a comment or a row of group names.
    const distinct = ({ cells }: TableRecord): number => new Set(cells.filter((cell) => cell !== '')).size;
    const isFuller = i === start + 1 && (distinct(record) > distinct(current) || /^#./.test(String(current.cells[0])));
    const isBelowDetails = top.slice(start, i).every(({ cells }) => String(cells[0]).endsWith(':'));
    if (isAfterGap || isFuller || isBelowDetails) start = i;
  }
  return start;
}

/** Whether the first record is a row of data, as in the `.data` files of the UCI repository. */
function looksLikeData([first, ...rest]: readonly TableRecord[], { used, typed }: Body): boolean {
  const { cells } = first!;
  if (!typed.some((i) => isValue(cells[i])) || typed.some((i) => isWord(cells[i]))) return false;
  // pandas names columns 0, 1, 2; wide tables name them after years or wavelengths.
  const numbers = typed.map((i) => Number(cells[i]));
  const step = numbers[1]! - numbers[0]!;
  const isSeries = numbers.length > 2 || (numbers[0] === 0 && step === 1);
  if (isSeries && step > 0 && numbers.every((n, i) => n === numbers[0]! + i * step)) return false;
  const words = used.slice(0, 100).filter((i) => isWord(cells[i]));
  const isUnordered =
    numbers.length > 2 && [1, -1].every((sign) => numbers.some((n, i) => sign * (n - numbers[i - 1]!) <= 0));
  return words.length === 0 || isUnordered || words.some((i) => rest.some((row) => row.cells[i] === cells[i]));
}

/** Whether the record below the header gives units, such as "kg" or "[mg]". */
function isUnitsRow(record: TableRecord, body: Body): boolean {
  if (record.cells.every((cell) => cell === '' || cell === '-' || /^:?-{3,}:?$/.test(String(cell)))) return true;
  if (!isHeading(record, body)) return false;
  const words = body.typed.filter((i) => isWord(record.cells[i])).map((i) => String(record.cells[i]));
  // A cell such as "about 60" is a mistyped number, not a label, and the caller reports it.
  if (words.some((word) => /(?:^|[^\p{L}\d^])\d/u.test(word) && !/^[[(]|\//.test(word))) return false;
  return words.length > 1 || words.length === filledCount(record) || /^[[(]/.test(words[0]!);
}

/** Removes totals and notes from the end of `rows`. */
function dropFooter(rows: TableRecord[], width: number, body: Body, isSparse: boolean, notices: string[]): void {
  // Without other cells, only its punctuation and digits tell a note from a name.
  const prose = isSparse ? /[:#*†©]|\d{4}/ : /[\s:#]/;
  for (let dropped = 0; dropped < MAX_PREAMBLE_RECORDS && rows.length > 1 && width > 1; dropped++) {
    const last = rows.at(-1)!;
    const at = last.cells.findIndex((cell) => cell !== '');
    const label = last.cells[at]!;
    const word = foldName(String(label));
    const isTotal =
      // In a short table, a last row labeled "average" is more likely a category than a summary row.
      (TOTAL.test(word) || (rows.length > 20 && /^(?:average|mean|mittelwert|durchschnitt|moyenne):?$/.test(word))) &&
      last.cells.every((cell, i) => i === at || !isWord(cell)) &&
      !rows.some((row) => row !== last && row.cells[at] === label);
    const isApart = last.line > rows.at(-2)!.line + 1;
    const isNote =
      // A note that was typed into the file may contain the separator.
      (last.cells.length < width && NOTE.test(word)) ||
      (filledCount(last) === 1 &&
        isWord(label) &&
        (body.typed.includes(at) || ((isApart || last.cells.length === 1) && prose.test(String(label)))));
    if (!isTotal && !isNote) return;
    rows.pop();
    notices.push(
      `Skipped line ${last.line}, ${isTotal ? 'a row of totals' : 'a note below the table'} (${quoted(label)}).`,
    );
  }
}

/** @throws HelioError if there is no record, a row has another length than the header, or two columns have one name */
export function toRawTable(all: readonly TableRecord[], options: TableOptions, separator?: string): RawTable {
  const { source, expected = [], isSparse = false } = options;
  const records = all.filter((record) => !isBlankRecord(record));
  if (records.length === 0) throw unreadable(source, 'it is empty', 'Export it again.');
  const body = bodyOf(records.slice(0, SAMPLE_RECORDS));
  const notices: string[] = [];
  if (options.hasHeader !== false) joinHeaderRows(records, body, expected, notices);
  const sample = records.slice(0, SAMPLE_RECORDS);
  const start = findStart(sample, body, expected);
  const first = records[start]!;
  const isByPosition = expected.some((name) => /^column\d+$/.test(name)) && !isHeading(first, body);
  const hasHeader =
    options.hasHeader ?? (hasNames(first, expected) || !(isByPosition || looksLikeData(sample.slice(start), body)));
  if (start > 0) notices.push(`Skipped ${counted(start, 'line')} above the table, which begins in line ${first.line}.`);
  let names = first.cells.map((cell) => (hasHeader ? String(cell) : ''));
  if (!hasHeader) notices.push(`Found no header: the columns are named column1 to column${names.length}.`);

  let rows = records.slice(hasHeader ? start + 1 : start);
  if (hasHeader && rows.length > 1 && isUnitsRow(rows[0]!, body))
    notices.push(`Skipped line ${rows.shift()!.line}, which has units or a second header.`);
  dropFooter(rows, names.length, body, isSparse, notices);
  if (hasHeader && names.length > 1) {
    const count = rows.length;
    rows = rows.filter(({ cells }) => !first.cells.every((name, i) => cells[i] === name));
    if (rows.length < count) notices.push(`Skipped ${counted(count - rows.length, 'repetition')} of the header.`);
  }
  const totals = new Set(totalRows(rows));
  if (totals.size > 0) {
    const [{ line }] = [...totals] as [TableRecord];
    notices.push(`Skipped ${counted(totals.size, 'row')} of totals or subtotals (first: line ${line}).`);
    rows = rows.filter((row) => !totals.has(row));
  }
  const doubtful = rows.filter(isLabeledTotal);
  if (doubtful.length > 0)
    notices.push(
      `Kept ${counted(doubtful.length, 'row')} labeled like totals whose numbers are not all sums (first: line ${doubtful[0]!.line}). Remove them if they are not data.`,
    );
  const above = records[start - 1];
  if (hasHeader && above?.line === first.line - 1) names = withGroupNames(names, above, notices);
  if (hasHeader && hasRowNames(rows, names.length, separator)) names = ['', ...names];
  if (hasHeader && !isSparse) rows = withOmittedCells(rows, names, body, expected, notices);

  // Rows may be far shorter than the header, so only columns that are used are counted, and then filled in.
  const filled = filledColumns(rows);
  const used = names.flatMap((name, i) => (name !== '' || filled.has(i) ? [i] : []));
  checkTableSize(0, rows.length * used.length, source, options.maxCells);
  const copies = copiedColumns(names, rows, isSparse ? '' : undefined, notices);
  const kept = used.filter((i) => !copies.has(i));
  const needed = (kept.at(-1) ?? 0) + 1;
  for (const { line, cells } of rows) {
    const isShort = !isSparse && cells.length < needed;
    if (!isShort && cells.findLastIndex((cell) => cell !== '') < names.length) continue;
    throw unreadable(
      source,
      `line ${line} has ${counted(cells.length, 'cell')}, but line ${first.line} has ${names.length}`,
      isShort
        ? 'Complete or remove the line; the file may be cut off.'
        : `Put quotes around cells that contain the separator ${quoted(separator)}.`,
    );
  }
  rows = rows.map((row) =>
    row.cells.length === kept.length && needed === kept.length
      ? row
      : { ...row, cells: kept.map((i) => row.cells[i] ?? '') },
  );
  const header = kept.map((at, i) => names[at] || `column${i + 1}`);
  checkDistinct(header, source);
  return {
    header,
    unnamed: hasHeader ? header.filter((_, i) => names[kept[i]!] === '') : [],
    rows,
    blankRows: blankRowsOf(all, rows, first.line),
    preamble: records.slice(0, start),
    separator,
    decimalMark: firstEvidence(rows, header.length, decimalMarkOf),
    dateOrder: firstEvidence(rows, header.length, evidentDateOrder),
    notices,
  };
}

function filledColumns(rows: readonly TableRecord[]): ReadonlySet<number> {
  const filled = new Set<number>();
  for (const { cells } of rows) for (let i = 0; i < cells.length; i++) if (cells[i] !== '') filled.add(i);
  return filled;
}

/** Evidence from the first rows, or else from rows throughout: in a sorted table the first ones may all be ambiguous. */
function firstEvidence<T>(
  rows: readonly TableRecord[],
  width: number,
  evidenceIn: (cells: readonly Cell[]) => T | undefined,
): T | undefined {
  const size = Math.ceil(SAMPLE_CELLS / width);
  const within = (some: readonly TableRecord[]): T | undefined => evidenceIn(some.flatMap((row) => row.cells));
  const step = Math.ceil(rows.length / size);
  return within(rows.slice(0, size)) ?? (step > 1 ? within(rows.filter((_, i) => i % step === 0)) : undefined);
}

/** Replaces a header of several rows at the start of `records` by one row. */
function joinHeaderRows(records: TableRecord[], body: Body, expected: readonly string[], notices: string[]): void {
  if (records.length < 4) return;
  const find = columnFinder(expected);
  const cells = records.slice(0, 3).map((record) => record.cells);
  const header = multiIndexHeader(cells, isHeading(records[1]!, body), (name) => find(name) !== -1);
  if (header === undefined) return;
  const { line } = records[header.rowCount - 1]!;
  notices.push(`Joined the header in lines ${records[0]!.line} to ${line} into one name for each column.`);
  records.splice(0, header.rowCount, { line, cells: header.names });
}

function blankRowsOf(all: readonly TableRecord[], rows: readonly TableRecord[], headerLine: number): readonly number[] {
  const blanks: number[] = [];
  let next = 0;
  for (const record of all) {
    if (record.line <= headerLine || !isBlankRecord(record)) continue;
    while (next < rows.length && rows[next]!.line < record.line) next++;
    if (next < rows.length) blanks.push(next);
  }
  // Python's csv module on Windows can write an empty line after every row.
  return rows.length > 2 && blanks.length === rows.length && blanks.every((row, i) => row === i) ? [] : blanks;
}

/** Some exports omit empty cells at the end of their rows. One short row among many is damage, and stays short. */
function withOmittedCells(
  rows: TableRecord[],
  names: readonly string[],
  { typed }: Body,
  expected: readonly string[],
  notices: string[],
): TableRecord[] {
  const width = names.findLastIndex((name) => name !== '') + 1;
  const short = rows.filter(({ cells }) => cells.length < width);
  if (short.length < 2) return rows;
  const length = short.reduce((min, { cells }) => Math.min(min, cells.length), width);
  const isRegular = short.length >= rows.length / 2 && short.every(({ cells }) => cells.length === length);
  // An export that trims trailing empty cells has no row ending in one, and no word shifted into a numeric column.
  const isTrimmed =
    short.length >= rows.length / 10 &&
    rows.every(({ cells }) => cells.at(-1) !== '') &&
    short.every(({ cells }) => !typed.some((i) => isWord(cells[i])));
  const omitted = names.slice(length, width);
  const isNeeded = expected.some((name) => hasNames({ line: 0, cells: omitted }, [name]));
  if (!(isRegular || isTrimmed) || length < width / 2 || isNeeded) return rows;
  const column = quoted(isRegular ? omitted[0] : omitted.at(-1));
  notices.push(`${counted(short.length, 'row')} end before column ${column}; the remaining cells count as empty.`);
  return rows.map((row) => padded(row, width));
}

const padded = (row: TableRecord, width: number): TableRecord =>
  row.cells.length < width ? { ...row, cells: Array.from({ length: width }, (_, i) => row.cells[i] ?? '') } : row;

/** Whether rows begin with R row names: write.table gives each row a distinct name, and the header no cell for it. */
const hasRowNames = (rows: readonly TableRecord[], width: number, separator: string | undefined): boolean =>
  rows.length > 1 &&
  rows.every(({ cells }) => cells.length === width + 1) &&
  rows.some(({ cells }) => cells[width] !== '') &&
  (separator === ' ' || separator === '\t'
    ? rows.every(({ cells }) => /^\d+$/.test(String(cells[0]))) &&
      new Set(rows.map(({ cells }) => cells[0])).size === rows.length
    : // Unquoted decimal commas add a cell, too, so only 1, 2, 3 and so on are accepted.
      rows.every(({ cells }, i) => String(cells[0]) === String(i + 1)));

/** In a header of two lines, a name that repeats gets its group in front. A merged cell spans the blanks after it. */
function withGroupNames(names: string[], { cells, line }: TableRecord, notices: string[]): string[] {
  const uses = Map.groupBy(names, (name) => name);
  let group = '';
  const full = names.map((name, i) => {
    group = String(cells[i] ?? '') || group;
    return name !== '' && group !== '' && uses.get(name)!.length > 1 ? `${group} ${name}` : name;
  });
  if (new Set(full).size === uses.size) return names;
  const example = full.find((name, i) => name !== names[i]);
  notices.push(`Repeated column names begin with their group in line ${line}, as in ${quoted(example)}.`);
  return full;
}

/**
 * The columns that repeat the name and all cells of an earlier one, as the key of an SQL join does.
 * @param omitted what a cell beyond the end of its row counts as
 */
function copiedColumns(
  names: readonly string[],
  rows: readonly TableRecord[],
  omitted: Cell | undefined,
  notices: string[],
): ReadonlySet<number> {
  const firsts = new Map<string, number>();
  const copies = new Set<number>();
  for (const [i, name] of names.entries()) {
    const first = firsts.get(name);
    if (first === undefined) firsts.set(name, i);
    else if (name !== '' && rows.every(({ cells }) => (cells[i] ?? omitted) === (cells[first] ?? omitted)))
      copies.add(i);
  }
  const [example] = copies;
  if (example !== undefined)
    notices.push(`Skipped ${counted(copies.size, 'repeated column')} with the same cells (${quoted(names[example])}).`);
  return copies;
}

function checkDistinct(header: readonly string[], source: Source): void {
  const seen = new Set<string>();
  for (const name of header) {
    if (seen.has(name)) throw unreadable(source, `it has two columns ${quoted(name)}`, 'Rename or remove one of them.');
    seen.add(name);
  }
}

/** @throws HelioError if a table of this size is past {@link TABLE_LIMITS} */
export function checkTableSize(
  columns: number,
  cells: number,
  source: Source,
  maxCells: number = TABLE_LIMITS.cells,
): void {
  if (columns > TABLE_LIMITS.columns)
    throw unreadable(source, `it has more than ${counted(TABLE_LIMITS.columns, 'column')}`, 'Remove some columns.');
  if (cells > maxCells)
    throw unreadable(source, `it has more than ${counted(maxCells, 'cell')}`, 'Remove some rows or columns.');
}

export const columnCells = ({ rows }: Pick<RawTable, 'rows'>, index: number): readonly Cell[] =>
  rows.map(({ cells }) => cells[index]!);

/** Measured on Node 24: a short string and its slot, and a row's record and array. */
const BYTES_PER_CELL = 32;
const BYTES_PER_ROW = 160;

/** Fraction of the heap that cells may use. The rest holds the file's text and the columns being converted. */
const HEAP_SHARE = 0.6;
/** The program's own code and data. */
const PROGRAM_BYTES = 48 * 2 ** 20;

/** The memory that cells may take in a heap of this size. */
export const cellBudgetOf = (heapBytes: number): number =>
  HEAP_SHARE * Math.max(heapBytes - PROGRAM_BYTES, heapBytes / 4);

export const tableBytesOf = (rows: number, cells: number): number => rows * BYTES_PER_ROW + cells * BYTES_PER_CELL;

/**
 * @param copies how many times the parser holds the table at once
 * @param textBytes text that the parser holds as well, if it is larger than that of a CSV file
 * @throws HelioError if the table would exhaust the heap, which would end the process without a message
 */
export function checkTableMemory(rows: number, cells: number, options: TableOptions, copies = 1, textBytes = 0): void {
  const { source, memoryBytes = Infinity, heldBytes = 0 } = options;
  const bytes = heldBytes + textBytes + copies * tableBytesOf(rows, cells);
  if (bytes <= memoryBytes) return;
  const megabytes = (some: number): number => Math.ceil(some / 2 ** 20);
  throw unreadable(
    source,
    `its ${counted(rows, 'line')}${heldBytes > 0 ? ' and the earlier files' : ''} need about ${megabytes(bytes)} MiB of memory`,
    `Use fewer rows or columns, or allow more memory: NODE_OPTIONS=--max-old-space-size=${megabytes(2 * bytes + PROGRAM_BYTES)}.`,
  );
}
