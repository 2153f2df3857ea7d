import { CsvError, parse } from 'csv-parse/sync';
import { HelioError } from '../errors.ts';
import { isMissingNumber } from './cells.ts';
import { numberReadings } from './numbers.ts';
import { type Source, TABLE_LIMITS, unreadable } from './problems.ts';
import {
  checkTableMemory,
  checkTableSize,
  hasNames,
  isBlankRecord,
  type RawTable,
  SAMPLE_RECORDS,
  type TableOptions,
  type TableRecord,
  toRawTable,
} from './raw-table.ts';
import { refuseStrayQuotes } from './stray-quotes.ts';

/** CSV (RFC 4180) and its relatives with semicolons, tabs, bars or runs of spaces. */

/** Candidate separators. Ties go to the earlier one, because commas and spaces often occur inside cells. */
const SEPARATORS = ['\t', ';', '|', ','] as const;
/** For one column whose cells have commas without quotes. Text never holds this character. */
const NO_SEPARATOR = '\0';
const SAMPLE_CHARACTERS = 2 ** 16;

/** @throws HelioError for a line past the limits, an unclosed quote, or what {@link toRawTable} refuses */
export function parseDelimited(input: string, options: TableOptions): RawTable {
  // Blank out marker lines such as code fences, which keeps line numbers right. Also drop a DOS Ctrl-Z at the end.
  let text = (input.endsWith('\x1a') ? input.slice(0, -1) : input).replace(/\r\n?/g, '\n');
  if (/^\s*```/.test(text)) text = text.replace(/^```.*$/gm, '');
  // Remove the ASCII table borders that the MySQL and SQLite shells print.
  if (text.startsWith('+-')) text = text.replace(/^\+-[-+]*$/gm, '');
  const declared = /^"?sep=(.)"?[,;\t]*$/im.exec(text.slice(0, 16));
  if (declared?.index === 0) text = text.slice(declared[0].length);
  text = text.replace(/^#TYPE .*/, '');
  checkLineLengths(text, options.source);
  const read = (standard: string): RawTable => {
    const separator = declared?.index === 0 ? declared[1]! : (options.separator ?? detectSeparator(standard, options));
    checkSize(standard, separator, options);
    const records = recordsOf(standard, separator, options.source);
    if (options.acceptsStrayQuotes !== true) refuseStrayQuotes(records, separator, options.source);
    for (const { cells } of records) for (let i = 0; i < cells.length; i++) cells[i] = cells[i]!.trim();
    return toRawTable(records, options, separator);
  };
  const sample = text.slice(0, SAMPLE_CHARACTERS).trim();
  const quotedCells = /(?:^|[,;\t|]) ?"/m.test(sample) ? 0 : (sample.match(SINGLE_QUOTED)?.length ?? 0);
  if (quotedCells === 0) return read(text);
  if (quotedCells >= sample.split('\n').length - 1 || /^'[^'\n]+'[,;\t|].*'$/.test(sample.split('\n', 1)[0]!))
    return read(withDoubleQuotes(text));
  try {
    return read(text);
  } catch (error) {
    // Some programs quote only the cells that contain the separator.
    if (!(error instanceof HelioError)) throw error;
    return read(withDoubleQuotes(text));
  }
}

/** A cell in single quotes, as SQL shells and Weka write it. A quote inside is doubled or escaped. */
const SINGLE_QUOTED = /(?<=^|[,;\t|] ?)'((?:\\.|''|[^'\\\n]){0,4096}?)'(?= ?(?:[,;\t|]|$))/gm;

const withDoubleQuotes = (text: string): string =>
  text.replace(SINGLE_QUOTED, (_, cell: string) => `"${cell.replace(/[\\']'/g, "'").replaceAll('"', '""')}"`);

/** @throws HelioError if a line is longer than the limit */
function checkLineLengths(text: string, source: Source): void {
  for (let start = 0, line = 1; start < text.length; line++) {
    const end = text.indexOf('\n', start);
    if ((end === -1 ? text.length : end) - start > TABLE_LIMITS.lineBytes) throw lineTooLong(source, `line ${line}`);
    start = end === -1 ? text.length : end + 1;
  }
}

export const lineTooLong = (source: Source, line: string): Error =>
  unreadable(
    source,
    `${line} is longer than ${TABLE_LIMITS.lineBytes / 2 ** 20} MiB`,
    'A table has one row in each line.',
  );

/** Counts lines and cells before any is allocated. */
function checkSize(text: string, separator: string, options: TableOptions): void {
  const [quote, lineEnd, between] = ['"', '\n', separator].map((character) => character.charCodeAt(0));
  let [rows, cells, isQuoted, previous] = [0, 0, false, lineEnd];
  for (let i = 0; i < text.length && cells <= TABLE_LIMITS.cells; i++) {
    const code = text.charCodeAt(i);
    if (code === quote) isQuoted = !isQuoted;
    else if (code === lineEnd) {
      rows++;
      cells++;
      // A stray quote must not make the separator count skip the rest of the file.
      isQuoted = false;
    } else if (code === between && !isQuoted && (separator !== ' ' || previous !== between)) cells++;
    previous = code;
  }
  checkTableSize(0, cells, options.source, options.maxCells);
  checkTableMemory(rows, cells, options);
}

/** The separator that gives the most records the same number of cells. */
function detectSeparator(text: string, { source, expected = [] }: TableOptions): string {
  const end = text.indexOf('\n', SAMPLE_CHARACTERS);
  const sample = end === -1 ? text : text.slice(0, end);
  const score = (separator: string): number => {
    if (!sample.includes(separator)) return 0;
    const records = recordsOf(sample, separator, source, true)
      .map(({ line, cells }) => ({ line, cells: cells.map((cell) => cell.trim()) }))
      .filter((record) => !isBlankRecord(record));
    // R's write.table gives the header no cell for the row names.
    if (separator === ' ' && sample[0] === '"' && /^\d+$/.test(String(records[1]?.cells[0]))) records.shift();
    const counts = new Map<number, number>();
    for (const { cells } of records)
      if (cells.length > 1) counts.set(cells.length, (counts.get(cells.length) ?? 0) + 1);
    const share = Math.max(0, ...counts.values()) / Math.max(1, records.length);
    return share + (records.some((record) => record.cells.length > 1 && hasNames(record, expected)) ? 1 : 0);
  };
  const scores = SEPARATORS.map(score);
  const best = Math.max(...scores);
  // A table of one column may have spaces in its cells.
  const isOneColumn =
    expected.length === 1 && hasNames({ line: 1, cells: [sample.trimStart().split('\n', 1)[0]!] }, expected);
  // In a one-column export with decimal commas (1,5), the comma is not a separator.
  const isNumber = (line: string): boolean => isMissingNumber(line) || numberReadings(line) !== undefined;
  if (isOneColumn && /^[^"\n]*,/m.test(sample) && sample.trim().split('\n').slice(1).every(isNumber)) return ';';
  if (isOneColumn && best <= 1) return /^[^"\n]*,/m.test(text) ? NO_SEPARATOR : ',';
  if (best <= 0.5 && !isOneColumn && score(' ') >= 0.9) return ' ';
  if (best > 0.5 && best <= 1 && sample.includes('\t') && SEPARATORS[scores.indexOf(best)] === '\t') {
    // Columns that are aligned with spaces and a tab: the cells between the tabs are lists of numbers.
    if (/^ *[\d.-]+ {2,}[\d.-]+ +[\d.-]/m.test(sample) && score(' ') >= best) return ' ';
  }
  return best === 0 ? ',' : SEPARATORS[scores.indexOf(best)]!;
}

interface TextRecord extends TableRecord {
  readonly cells: string[];
}

/** The cells are not trimmed. @param isSample whether to stop early, and to return what was read before an error */
function recordsOf(text: string, separator: string, source: Source, isSample = false): readonly TextRecord[] {
  const records: TextRecord[] = [];
  let [line, cellCount] = [1, 0];
  const add = (cells: string[], { lines }: { readonly lines: number }): null => {
    cellCount += cells.length;
    checkTableSize(isSample ? 0 : cells.length, cellCount, source);
    records.push({ line, cells });
    line = lines + 1;
    return null;
  };
  const stackTraceLimit = Error.stackTraceLimit;
  // csv-parse creates an Error for each record whose length differs from the first, such as all rows below a title.
  Error.stackTraceLimit = 0;
  try {
    parse(separator === ' ' ? singleSpaced(text) : text, {
      delimiter: separator,
      record_delimiter: '\n',
      relax_column_count: true,
      relax_quotes: true,
      // Allows a space between a separator and a quote.
      ltrim: separator !== '\t' && separator !== ' ' && text.includes(' "'),
      rtrim: separator !== '\t' && separator !== ' ' && text.includes(`" ${separator}`),
      max_record_size: TABLE_LIMITS.lineBytes,
      // Stop splitting a line one cell past the column limit, which is enough to refuse it.
      ignore_last_delimiters: TABLE_LIMITS.columns + 1,
      ...(isSample ? { to_line: SAMPLE_RECORDS } : {}),
      on_record: add,
    });
  } catch (error) {
    if (!(error instanceof CsvError)) throw error;
    if (!isSample && error.code === 'CSV_MAX_RECORD_SIZE')
      throw unreadable(
        source,
        `the row that begins in line ${line} is longer than ${TABLE_LIMITS.lineBytes / 2 ** 20} MiB, or has a quote that is not closed`,
        'Shorten the cell, or close its quote.',
      );
    if (!isSample)
      throw unreadable(
        source,
        `the row that begins in line ${line} has a quote that is not closed at the end of its cell`,
        'Put quotes around the whole cell, and double the quotes inside it.',
      );
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
  return records;
}

/** One space between the cells of aligned columns. Quoted cells stay as they are. */
const singleSpaced = (text: string): string =>
  text.replace(/"[^"\n]*"|[ \t]+/g, (match) => (match[0] === '"' ? match : ' ')).replace(/^ | $/gm, '');
