import path from 'node:path';
import { labelIndexer, labelText, MISSING } from '../../../data/tables/labels.ts';
import { openTable, type TablePart } from '../../../data/tables/table-parts.ts';
import { MAX_ANALYTICS_ROWS } from '../../../exchange/privacy/federated-analytics/measures.ts';
import { tally, type Values } from '../../../exchange/privacy/federated-analytics/tally.ts';
import { isNumericColumn, type Question } from '../../../exchange/protocol/run-file/question.ts';
import { HelioError } from '../../../util/errors.ts';
import { parseNumbers } from '../../../util/formats/numbers.ts';

/** A site's local statistics for a federated analytics query, before noise and masking. */
export interface OwnNumbers {
  readonly rows: number;
  /** The site's local statistics, in the layout defined by the query's measures. */
  readonly numbers: Float64Array<ArrayBuffer>;
  /** Warnings for the site's owner about values that are unreadable or match no category. */
  readonly notes: readonly string[];
}

/** Computes statistics of the query's columns. Throws HELIO-1003 for a bad table, HELIO-4012 for a missing column. */
export async function ownNumbers(
  question: Question,
  files: readonly string[],
  say: (sentence: string) => void,
): Promise<OwnNumbers> {
  const columns = new Map<string, (number | string | null)[]>(Object.keys(question.columns).map((name) => [name, []]));
  const notes: string[] = [];
  let rows = 0;
  for (const file of files) {
    const [part] = (await openTable([file], [...columns.keys()])) as [TablePart];
    rows += part.rowCount;
    if (rows > MAX_ANALYTICS_ROWS) throw tooMany(rows);
    const lacking = [...columns.keys()].filter((name) => part.column(name) === undefined);
    if (lacking.length > 0) {
      say(`${path.basename(file)} has the columns ${part.header.slice(0, 50).join(', ')}`);
      throw lacks(lacking);
    }
    notes.push(...part.notices);
    for (const [name, values] of columns) {
      const column = question.columns[name]!;
      const read = isNumericColumn(column) ? numbersOf(part, name, notes) : categoriesOf(part, name, column.categories);
      for (const value of read) values.push(value);
    }
  }
  notes.push(...[...columns].flatMap(([name, values]) => noteOn(question, name, values)));
  return { rows, numbers: tally(question, columns), notes };
}

function numbersOf(part: TablePart, name: string, notes: string[]): Values {
  const cells = part.column(name)!.map((cell) => (cell instanceof Date ? cell.getTime() : cell));
  const { values, invalid, notices } = parseNumbers(cells, { source: part.source, column: name, table: part });
  notes.push(...notices);
  const unreadable = new Set(invalid);
  return Array.from(values, (value, row) => (Number.isNaN(value) && !unreadable.has(row) ? null : value));
}

/** Normalizes each category to the query's spelling. */
function categoriesOf(part: TablePart, name: string, categories: readonly string[]): Values {
  const indexOf = labelIndexer(categories);
  return part
    .column(name)!
    .map((cell) => (indexOf(cell) === MISSING ? null : (categories[indexOf(cell)] ?? labelText(cell))));
}

/** @throws HelioError HELIO-1003 if most of a numeric column is not numbers, which suggests a wrong column or format */
function noteOn({ columns }: Question, name: string, values: Values): readonly string[] {
  const column = columns[name]!;
  const given = values.filter((value) => value !== null);
  if (isNumericColumn(column)) {
    const unreadable = given.filter((value) => !Number.isFinite(value)).length;
    if (unreadable > given.length / 2)
      throw new HelioError(
        'HELIO-1003',
        `Column ${name} must be numeric, but ${unreadable} of its ${given.length} values are not numbers.`,
        'Write numbers like 1234.5, without units.',
      );
    return unreadable === 0
      ? []
      : [`${name}: ${unreadable} of ${given.length} values are not numbers, and are counted as invalid`];
  }
  const others = given.filter((value) => !column.categories.includes(value as string));
  return others.length === 0
    ? []
    : [
        `${name}: ${others.length} of ${given.length} values are not among ${column.categories.join(', ')}, and are counted as other`,
      ];
}

/** This error is sent to the host, so it names only columns from the query. */
const lacks = (columns: readonly string[]): HelioError =>
  new HelioError(
    'HELIO-4012',
    `The question uses ${columns.join(', ')}, but this site has no such column.`,
    'Rename the column in the table, or remove it from the question.',
  );

const tooMany = (rows: number): HelioError =>
  new HelioError(
    'HELIO-1003',
    `The tables have more than ${MAX_ANALYTICS_ROWS} rows: ${rows} so far.`,
    'Split the data and join as several sites.',
  );
