import { parse } from 'csv-parse/sync';
import { HelioError } from '../../util/errors.ts';
import { count } from '../../util/format.ts';
import type { Source } from '../../util/formats/problems.ts';
import { refuseStrayQuotes } from '../../util/formats/stray-quotes.ts';
import { tableMemoryBytes } from '../../util/formats/table-file.ts';
import type { JsonObject } from '../record-fields.ts';
import { CHOSEN, fieldsNamed, MESSAGES, NAMES, REFERENCES, TEXT } from './field-names.ts';

/**
 * The rows of a CSV file or a workbook as records. Unlike the reader of numeric tables in `formats/`, it keeps every
 * cell as written and drops no row as a total or a note: a space changes the tokens, and a dropped item a score.
 */

export interface FileRecord {
  /** The file, and the record's first line or its row. */
  readonly where: string;
  readonly fields: JsonObject;
}

export interface FileRecords {
  readonly records: readonly FileRecord[];
  /** Set for CSV and workbooks, where every value is text. */
  readonly isTable?: boolean;
  readonly delimiter?: string;
  /** Notices about rows and values that were skipped or guessed. */
  readonly notices: readonly string[];
}

interface Row {
  readonly line: number;
  readonly cells: readonly string[];
}

const DELIMITERS = [',', '\t', ';', '|'];
const KNOWN_COLUMNS = [...TEXT, ...MESSAGES, ...NAMES.prompts, ...NAMES.completions, ...CHOSEN];
/** The header may follow this many lines of titles. */
const MAX_TITLE_LINES = 20;
const CSV_REMEDY = 'Give every row as many cells as the header, and quote cells that contain the separator.';

const invalid = ({ name, code }: Source, line: number, what: string, remedy: string): HelioError =>
  new HelioError(code, `${name}:${line}: ${what}.`, remedy);
const isFilled = (cell: string): boolean => cell.trim() !== '';
const hasKnownColumn = (cells: readonly string[], named: readonly string[] = []): boolean =>
  fieldsNamed(cells).has([...KNOWN_COLUMNS, ...named]);

/**
 * CSV with a header row, separated by commas, tabs, semicolons or bars.
 *
 * @param keepsPadding whether a space after each separator stays in the cells, even if the header has such spaces
 * @param named column names from the run file, which help to find the header
 * @throws HelioError with the source's code
 */
export function csvRecords(
  content: string,
  source: Source,
  keepsPadding = false,
  named: readonly string[] = [],
): FileRecords {
  const unfenced = content.startsWith('```') ? content.trimEnd().replace(/^```.*|```$/g, '') : content;
  // Excel reads a first line such as `sep=;`, so some programs write one.
  const text = unfenced.replace(/\r\n?/g, '\n').replace(/^"?sep=[,;\t|]"?(?=\n)/i, '');
  const top = text.trimStart().split('\n', MAX_TITLE_LINES);
  const header = top.find((line) => hasKnownColumn(line.split(/[,\t;|"]/), named)) ?? top[0]!;
  const delimiter = DELIMITERS.toSorted((a, b) => header.split(b).length - header.split(a).length)[0]!;
  let parsed: readonly { readonly record: readonly string[]; readonly info: { readonly lines: number } }[];
  try {
    parsed = parse(text, {
      delimiter,
      ltrim:
        !keepsPadding &&
        delimiter !== '\t' &&
        header
          .split(delimiter)
          .slice(1)
          .some((name) => /^ \S/.test(name)),
      info: true,
      relax_quotes: true,
      relax_column_count: true,
      skip_empty_lines: true,
    }) as never;
  } catch (error) {
    throw invalid(source, (error as { lines?: number }).lines ?? 1, (error as Error).message, CSV_REMEDY);
  }
  // The parser counts up to the last line of a row.
  const rows = parsed.map(({ record, info }) => ({
    line: info.lines - record.join('').split('\n').length + 1,
    cells: record,
  }));
  refuseStrayQuotes(rows, delimiter, source);
  return { ...recordsOfRows(rows, source, named), delimiter };
}

/** Reads the first sheet that has a known column, or else the first that is not empty. */
export async function workbookRecords(
  bytes: Uint8Array,
  source: Source,
  maxBytes: number,
  named: readonly string[] = [],
): Promise<FileRecords> {
  const { readSheets } = await import('../../util/formats/workbook.ts');
  // Excel shows 15 digits, so that a formula's 0.1 + 0.2 is 0.3.
  const textOf = (cell: string | number): string =>
    typeof cell === 'number'
      ? String(Number.isInteger(cell) ? cell : Number(cell.toPrecision(15)))
      : cell.replace(/(?:\r|_x000D_)\n?/g, '\n');
  const read = await readSheets(bytes, source, maxBytes, false, { memoryBytes: tableMemoryBytes() });
  const sheets = read.map(({ sheet, records }) => ({
    sheet,
    rows: records.map(({ line, cells }) => ({ line, cells: cells.map(textOf) })),
  }));
  const chosen =
    sheets.find(({ rows }) => rows.slice(0, MAX_TITLE_LINES).some(({ cells }) => hasKnownColumn(cells, named))) ??
    sheets[0];
  const table = recordsOfRows(chosen?.rows ?? [], source, named);
  if (sheets.length <= 1) return table;
  const notice = `${source.name}: of ${sheets.length} sheets, only ${JSON.stringify(chosen!.sheet)} is read.`;
  return { ...table, notices: [notice, ...table.notices] };
}

function recordsOfRows(all: readonly Row[], source: Source, named: readonly string[]): FileRecords {
  // Spreadsheets write cleared rows as separators alone.
  const rows = all.filter(({ cells }) => cells.some(isFilled));
  const start = headerIndex(rows.slice(0, MAX_TITLE_LINES), named);
  const names = rows[start]?.cells.map((name) => name.trim()) ?? [];
  const seen = new Set<string>();
  const repeated = names.find((name) => name !== '' && (seen.has(name) || !seen.add(name)));
  if (repeated !== undefined)
    throw invalid(source, rows[start]!.line, `two columns are named ${repeated}`, 'Rename one.');
  const width = names.findLastIndex(isFilled) + 1;
  // Columns without a name share one field, which holds the last of them.
  const columns = [...new Map(names.map((name, i) => [name, i]))];
  const records = rows.slice(start + 1).map(({ line, cells }) => {
    if (cells.length < width || cells.slice(names.length).some(isFilled))
      throw invalid(
        source,
        line,
        `the row has ${count(cells.length, 'cell')}, but the header has ${names.length}`,
        CSV_REMEDY,
      );
    return {
      where: `${source.name}:${line}`,
      fields: Object.fromEntries(columns.map(([name, i]) => [name, cells[i] ?? ''])),
    };
  });
  const notices = start === 0 ? [] : [`${source.name}: skipped ${count(start, 'line')} above the header.`];
  return { records, isTable: true, notices };
}

/**
 * The first row with a known column name. A cell of data may be such a word too, so a row that is no wider than the
 * first counts only if it has a name from the run file, names nothing but known columns, or follows a blank line.
 */
function headerIndex(top: readonly Row[], named: readonly string[]): number {
  const filledAt = (index: number): readonly string[] => top[index]!.cells.filter(isFilled);
  const isHeader = ({ cells, line }: Row, i: number): boolean => {
    if (!hasKnownColumn(cells, named)) return false;
    if (i === 0 || filledAt(i).length > filledAt(0).length || fieldsNamed(cells).has(named)) return true;
    const above = top[i - 1]!;
    const isAfterGap = line > above.line + above.cells.join('').split('\n').length;
    const areAllKnown = filledAt(i).every((cell) => hasKnownColumn([cell], REFERENCES));
    return isAfterGap || (areAllKnown && filledAt(i).length > 1);
  };
  return Math.max(0, top.findIndex(isHeader));
}
