import type { Column, TableLayout } from '../src/data/tables/layout.ts';
import { isBlank, isDate, numberOf, type Row, unusable } from '../src/data/tables/reader-v1.ts';
import { HelioError } from '../src/util/errors.ts';

const MAX_CATEGORIES = 256;

/**
 * Infers each column's type from all rows.
 *
 * @param targets names of the columns to predict
 * @throws HelioError HELIO-1003 if a column is missing, or is neither numeric nor categorical
 */
export function layOut(
  rows: readonly Row[],
  targets: readonly string[],
  task: 'classification' | 'regression',
  source: string,
): TableLayout {
  const names = Object.keys(rows[0]!);
  const missing = targets.find((target) => !names.includes(target));
  if (missing !== undefined)
    throw unusable(source, `it has no column ${missing} to predict; it has ${names.slice(0, 20).join(', ')}`);
  if (task === 'classification' && targets.length > 1)
    throw unusable(source, `a classification needs one target column, but got ${targets.join(', ')}`);
  const features = names.filter((name) => !targets.includes(name));
  if (features.length === 0) throw unusable(source, `it has no column besides ${targets.join(', ')}`);
  for (const name of names) checkValues(rows, name, source);
  for (const target of targets) checkVaries(rows, target, source);
  return {
    features: features.map((name) => columnOf(rows, name, source)),
    targets: targets.map((name) =>
      task === 'classification' ? classesOf(rows, name, source) : ({ name, kind: 'number' } as const),
    ),
  };
}

/** @throws HelioError HELIO-1003 for lists or records, which Parquet allows, and for numbers with a decimal comma */
function checkValues(rows: readonly Row[], name: string, source: string): void {
  const nested = rows.findIndex((row) => typeof row[name] === 'object' && row[name] !== null && !isDate(row[name]));
  if (nested !== -1) throw unusable(source, `column ${name} holds a list or record in row ${nested + 1}`);
  const given = rows.map((row) => row[name]).filter((value) => !isBlank(value));
  const commas = given.filter((value) => typeof value === 'string' && /^[+-]?[\d.]*,\d+$/.test(value));
  if (commas.length > given.length / 2)
    throw unusable(source, `column ${name} has commas in its numbers (${String(commas[0])}); write them like 1234.5`);
}

/** @throws HelioError HELIO-1003 if the target is constant */
function checkVaries(rows: readonly Row[], target: string, source: string): void {
  const first = String(rows[0]![target]);
  if (rows.length > 1 && rows.every((row) => String(row[target]) === first))
    throw unusable(source, `the target column ${target} is ${JSON.stringify(first)} in every row`);
}

/**
 * A column that is mostly numbers is numeric: any other value in it is a mistake, which {@link toExamples} reports with
 * its row.
 */
function columnOf(rows: readonly Row[], name: string, source: string): Column {
  const given = rows.map((row) => row[name]).filter((value) => !isBlank(value));
  const numbers = given.filter((value) => Number.isFinite(numberOf(value)));
  return numbers.length > given.length / 2 ? { name, kind: 'number' } : categoriesOf(rows, name, source);
}

/** @throws HelioError HELIO-1003 if the column has too many distinct numbers to be classes */
function classesOf(rows: readonly Row[], name: string, source: string): Column {
  const numbers = new Set(rows.map((row) => numberOf(row[name])).filter(Number.isFinite));
  if (numbers.size <= MAX_CATEGORIES) return categoriesOf(rows, name, source);
  throw new HelioError(
    'HELIO-1003',
    `The target column ${name} of the table ${source} has ${numbers.size} different numbers, but at most ${MAX_CATEGORIES} classes are supported.`,
    'To predict a number, set model.task: regression.',
  );
}

function categoriesOf(rows: readonly Row[], name: string, source: string): Column {
  const given = rows.map((row) => row[name]).filter((value) => !isBlank(value));
  const values = [...new Set(given.map(String))].sort((a, b) => numberOf(a) - numberOf(b) || (a < b ? -1 : 1));
  if (values.length <= MAX_CATEGORIES) return { name, kind: 'category', values };
  throw unusable(
    source,
    `column ${name} has ${values.length} different values, but a categorical column may have at most ${MAX_CATEGORIES}`,
  );
}
