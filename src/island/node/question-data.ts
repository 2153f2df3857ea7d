import path from 'node:path';
import { labelIndexer, labelText, MISSING } from '../../data/tables/labels.ts';
import { openTable, type TablePart } from '../../data/tables/table-parts.ts';
import { parseNumbers } from '../../formats/numbers.ts';
import { MOST_ROWS } from '../../privacy/federated-analytics/measures.ts';
import { tally, type Values } from '../../privacy/federated-analytics/tally.ts';
import { isNumbers, type Question } from '../../protocol/run-file-question.ts';
import { HelioError } from '../../util/errors.ts';

/** What a site's own rows say to a question, before noise and masks. */
export interface OwnNumbers {
  readonly rows: number;
  /** As `privacy/question/measures.ts` has them. */
  readonly numbers: Float64Array<ArrayBuffer>;
  /** What its owner should know of his data: what could not be read, or fits no category. */
  readonly notes: readonly string[];
}

/**
 * Reads the columns that a question is about, and no other value.
 *
 * @throws HelioError HELIO-1003 when a table cannot be read or used, HELIO-4012 when it lacks a column
 */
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
    if (rows > MOST_ROWS) throw tooMany(rows);
    const lacking = [...columns.keys()].filter((name) => part.column(name) === undefined);
    if (lacking.length > 0) {
      say(`${path.basename(file)} has the columns ${part.header.slice(0, 50).join(', ')}`);
      throw lacks(lacking);
    }
    notes.push(...part.notices);
    for (const [name, values] of columns) {
      const column = question.columns[name]!;
      const read = isNumbers(column) ? numbersOf(part, name, notes) : categoriesOf(part, name, column.categories);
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

/** Any spelling of a category becomes the question's own. */
function categoriesOf(part: TablePart, name: string, categories: readonly string[]): Values {
  const indexOf = labelIndexer(categories);
  return part
    .column(name)!
    .map((cell) => (indexOf(cell) === MISSING ? null : (categories[indexOf(cell)] ?? labelText(cell))));
}

/** @throws HelioError HELIO-1003 when most of a column of numbers is none: it is another column, or written in another way */
function noteOn({ columns }: Question, name: string, values: Values): readonly string[] {
  const column = columns[name]!;
  const given = values.filter((value) => value !== null);
  if (isNumbers(column)) {
    const unreadable = given.filter((value) => !Number.isFinite(value)).length;
    if (unreadable > given.length / 2)
      throw new HelioError(
        'HELIO-1003',
        `Column ${name} is to be numbers, and ${unreadable} of its ${given.length} values are none.`,
        'Write numbers like 1234.5, without units.',
      );
    return unreadable === 0
      ? []
      : [`${name}: ${unreadable} of ${given.length} values are no numbers, and count as such`];
  }
  const others = given.filter((value) => !column.categories.includes(value as string));
  return others.length === 0
    ? []
    : [
        `${name}: ${others.length} of ${given.length} values are none of ${column.categories.join(', ')}, and count as others`,
      ];
}

/** It names only what the question names: the host is told. */
const lacks = (columns: readonly string[]): HelioError =>
  new HelioError(
    'HELIO-4012',
    `The question is about ${columns.join(', ')}, and this site has no such column.`,
    'Rename the column in the table, or ask without it.',
  );

const tooMany = (rows: number): HelioError =>
  new HelioError(
    'HELIO-1003',
    `The tables have more than ${MOST_ROWS} rows: ${rows} so far.`,
    'Take part as several sites, each with a part of them.',
  );
