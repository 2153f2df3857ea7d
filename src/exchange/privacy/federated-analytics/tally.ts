import { isNumericColumn, type Question } from '../../protocol/run-file/question.ts';
import { DiscreteGaussian } from '../differential/discrete-gaussian.ts';
import { COUNTED, centreOf, type Measure, measuresOf, noiseOf, numbersIn, SITES, siteDeviation } from './measures.ts';

/** One column's values. Null is a missing value; in a numeric column, NaN is a non-numeric one. */
export type Values = readonly (number | string | null)[];

type NumberColumn = Extract<Question['columns'][string], { readonly range: unknown }>;

/** A site's totals without noise, laid out by {@link measuresOf}. All are integers below 2⁴⁸. */
export function tally(question: Question, columns: ReadonlyMap<string, Values>): Float64Array<ArrayBuffer> {
  const measures = measuresOf(question);
  const numbers = new Float64Array(numbersIn(measures));
  numbers[SITES] = 1;
  for (const measure of measures) {
    const column = question.columns[measure.column]!;
    const values = columns.get(measure.column)!;
    const cells = numbers.subarray(measure.first, measure.first + measure.cells);
    if (isNumericColumn(column)) addNumbers(cells, measure, column, values as readonly (number | null)[]);
    else addCategories(cells, measure, column.categories, values as readonly (string | null)[]);
  }
  return numbers;
}

function addNumbers(
  cells: Float64Array,
  { kind, scale }: Measure,
  column: NumberColumn,
  values: readonly (number | null)[],
): void {
  const { range, bins = 0 } = column;
  const [low, high] = range;
  const centre = centreOf(range);
  for (const value of values) {
    if (kind === 'count') {
      cells[cellOf(value, range)]! += scale;
      continue;
    }
    if (value === null || !Number.isFinite(value)) continue;
    if (kind === 'bins') {
      if (value >= low && value <= high) cells[binOf(value, range, bins)]! += scale;
      continue;
    }
    const from = Math.max(low, Math.min(high, value)) - centre;
    // Rounding each row separately bounds its effect by the sensitivity, and makes the sum independent of row order.
    cells[0]! += Math.round((kind === 'sum' ? from : from * from) * scale);
  }
}

/** The value's index in {@link COUNTED}. */
function cellOf(value: number | null, [low, high]: readonly [number, number]): number {
  const cell = (name: (typeof COUNTED)[number]): number => COUNTED.indexOf(name);
  if (value === null) return cell('missing');
  if (!Number.isFinite(value)) return cell('unreadable');
  return cell(value < low ? 'below' : value > high ? 'above' : 'inside');
}

/** Lower edge of a bin. */
export const edgeOf = ([low, high]: readonly [number, number], bins: number, bin: number): number =>
  bin === bins ? high : low + ((high - low) * bin) / bins;

/** The bin that contains a value. Bins are half-open, except that the last includes its upper edge. */
function binOf(value: number, range: readonly [number, number], bins: number): number {
  const [low, high] = range;
  const near = Math.min(bins - 1, Math.floor(((value - low) / (high - low)) * bins));
  // Floating-point division may round the value into the neighboring histogram bin, so check the edges.
  if (value < edgeOf(range, bins, near)) return near - 1;
  return near < bins - 1 && value >= edgeOf(range, bins, near + 1) ? near + 1 : near;
}

function addCategories(
  cells: Float64Array,
  { scale }: Measure,
  categories: readonly string[],
  values: readonly (string | null)[],
): void {
  const places = new Map(categories.map((name, place) => [name, place]));
  const [other, missing] = [categories.length, categories.length + 1];
  for (const value of values) cells[value === null ? missing : (places.get(value) ?? other)]! += scale;
}

/**
 * Adds a site's share of the noise to its totals, before masking. Call it once per question and reuse the result, so
 * that a repeated request reveals nothing new.
 *
 * @param random returns cryptographically secure random bytes
 */
export function withNoise(
  question: Question,
  numbers: Float64Array,
  random: (bytes: number) => Uint8Array,
): Float64Array<ArrayBuffer> {
  const measures = measuresOf(question);
  const noisy = Float64Array.from(numbers);
  const added = noiseOf(question, measures);
  if (added === undefined) return noisy;
  for (const measure of measures) {
    const gaussian = new DiscreteGaussian(siteDeviation(added.noise, measure, question.minSites), random(32));
    for (let i = 0; i < measure.cells; i++) noisy[measure.first + i]! += gaussian.next();
  }
  return noisy;
}
