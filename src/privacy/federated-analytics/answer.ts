import { isNumericColumn, type Question, type QuestionColumn } from '../../protocol/run-file/question.ts';
import {
  COUNTED,
  centreOf,
  hasDeviation,
  type Measure,
  measuresOf,
  noiseOf,
  SITES,
  siteDeviation,
} from './measures.ts';
import { edgeOf } from './tally.ts';

/** What a question's host learns: the totals of all sites, read as counts, means and bins. */

/** A number, and by how much noise has moved it at most, in 95 of 100 cases: 0 without noise. */
export interface Estimate {
  /** Null where too few rows have one to show it. */
  readonly value: number | null;
  readonly plusMinus: number;
}

export interface Quantile {
  readonly at: number;
  readonly value: number | null;
  /** Where it lies for certain, or with noise in 95 of 100 cases: at the ends of bins. */
  readonly from: number;
  readonly to: number;
}

export interface NumbersAnswer {
  readonly column: string;
  readonly range: readonly [number, number];
  /** Rows that have a number, also beyond the range. */
  readonly count: Estimate;
  readonly below: Estimate;
  readonly above: Estimate;
  readonly missing: Estimate;
  /** Rows with something that is no number. */
  readonly unreadable: Estimate;
  readonly mean?: Estimate;
  readonly deviation?: Estimate;
  readonly quantiles?: readonly Quantile[];
  readonly histogram?: readonly { readonly from: number; readonly to: number; readonly count: Estimate }[];
}

export interface CategoriesAnswer {
  readonly column: string;
  /** Rows that have a value. */
  readonly count: Estimate;
  readonly missing: Estimate;
  /** The last one is all others together. */
  readonly categories: readonly {
    readonly name: string | null;
    readonly count: Estimate;
    readonly share: number | null;
  }[];
}

export interface Answer {
  readonly sites: number;
  /** Counts below this are not shown. */
  readonly minCount: number;
  /** What all of it together says about any one row at most; left out where there is no noise. */
  readonly privacy?: { readonly epsilon: number; readonly delta: number };
  readonly columns: readonly (NumbersAnswer | CategoriesAnswer)[];
}

/** Standard deviations that a number is away from its mean in 5 of 100 cases. */
const OF_95 = 1.96;

/** The totals of one measure, in their own units, and how far noise has moved each. */
interface Totals {
  readonly cells: readonly number[];
  readonly error: number;
}

/** @param totals of the sites that are in the sum, number by number as {@link measuresOf} has them */
export function answerOf(question: Question, totals: Float64Array): Answer {
  const measures = measuresOf(question);
  const added = noiseOf(question, measures);
  const sites = totals[SITES]!;
  const totalsOf = (column: string, kind: Measure['kind']): Totals => {
    const measure = measures.find((each) => each.column === column && each.kind === kind)!;
    const { first, cells, scale } = measure;
    const deviation = added === undefined ? 0 : siteDeviation(added.noise, measure, question.minSites);
    return {
      cells: Array.from(totals.subarray(first, first + cells), (steps) => steps / scale),
      error: (OF_95 * deviation * Math.sqrt(sites)) / scale,
    };
  };
  const least = question.minCount;
  return {
    sites,
    minCount: least,
    ...(added === undefined ? {} : { privacy: { epsilon: added.epsilon, delta: added.delta } }),
    columns: Object.entries(question.columns).map(([name, column]) =>
      isNumericColumn(column)
        ? numbersAnswer(name, column, least, (kind) => totalsOf(name, kind))
        : categoriesAnswer(name, column.categories, least, totalsOf(name, 'categories')),
    ),
  };
}

type NumberColumn = Extract<QuestionColumn, { readonly range: unknown }>;

function numbersAnswer(
  name: string,
  column: NumberColumn,
  least: number,
  totalsOf: (kind: Measure['kind']) => Totals,
): NumbersAnswer {
  const { range, bins } = column;
  const counted = totalsOf('count');
  const cell = (of: (typeof COUNTED)[number]): number => counted.cells[COUNTED.indexOf(of)]!;
  const count = cell('inside') + cell('below') + cell('above');
  const countError = counted.error * Math.sqrt(3);
  const shown = (of: (typeof COUNTED)[number]): Estimate => estimate(cell(of), counted.error, least);
  return {
    column: name,
    range,
    count: estimate(count, countError, least),
    below: shown('below'),
    above: shown('above'),
    missing: shown('missing'),
    unreadable: shown('unreadable'),
    ...(column.mean
      ? moments(
          { count, countError, isShown: count >= Math.max(least, 2 * countError, 1) },
          range,
          totalsOf('sum'),
          hasDeviation(column) ? totalsOf('squares') : undefined,
        )
      : {}),
    ...(bins === undefined
      ? {}
      : distribution(column, bins, least, totalsOf('bins'), [cell('below'), cell('above')], counted.error)),
  };
}

/** Of how many rows, and whether they are enough for a mean of them. */
interface Rows {
  readonly count: number;
  readonly countError: number;
  readonly isShown: boolean;
}

/** Mean and standard deviation from Σ(x − c) and Σ(x − c)², whose errors are carried on to the first order. */
function moments(
  { count, countError, isShown }: Rows,
  range: readonly [number, number],
  sum: Totals,
  squares: Totals | undefined,
): Pick<NumbersAnswer, 'mean' | 'deviation'> {
  const [low, high] = range;
  const hidden = { value: null, plusMinus: 0 };
  if (!isShown) return { mean: hidden, ...(squares === undefined ? {} : { deviation: hidden }) };
  const fromCentre = sum.cells[0]! / count;
  const meanError = Math.hypot(sum.error, fromCentre * countError) / count;
  const mean = {
    value: Math.max(low, Math.min(high, centreOf(range) + fromCentre)),
    plusMinus: Math.min(high - low, meanError),
  };
  if (squares === undefined) return { mean };
  const ofSquares = squares.cells[0]! / count;
  const variance = ofSquares - fromCentre * fromCentre;
  const error = Math.hypot(Math.hypot(squares.error, ofSquares * countError) / count, 2 * fromCentre * meanError);
  const root = (value: number): number => Math.sqrt(Math.max(0, value) * (count > 1 ? count / (count - 1) : 1));
  const value = root(variance);
  const plusMinus = Math.max(root(variance + error) - value, value - root(variance - error));
  return { mean, deviation: { value, plusMinus: Math.min(high - low, plusMinus) } };
}

/** Histogram and quantiles. What lies beyond the range counts for these at its ends. */
function distribution(
  { range, quantiles = [0.25, 0.5, 0.75] }: NumberColumn,
  bins: number,
  least: number,
  { cells, error }: Totals,
  [below, above]: readonly [number, number],
  beyondError: number,
): Pick<NumbersAnswer, 'histogram' | 'quantiles'> {
  const [low, high] = range;
  const edges = Array.from({ length: bins + 1 }, (_, i) => edgeOf(range, bins, i));
  const shown = withoutSmall(cells, error, least);
  // Noise may make a count negative; a distribution has none.
  const [under, ...rest] = [below, ...cells, above].map((count) => Math.max(0, count));
  const total = rest.reduce((sum, count) => sum + count, under!);
  /** Where so many rows are below: within a bin as if they lay evenly in it. */
  const placeOf = (rows: number): { readonly value: number; readonly bin: number } => {
    let sum = under!;
    if (rows <= sum && sum > 0) return { value: low, bin: -1 };
    for (let bin = 0; bin < bins; bin++) {
      const count = rest[bin]!;
      if (count > 0 && rows <= sum + count)
        return { value: edges[bin]! + ((edges[bin + 1]! - edges[bin]!) * Math.max(0, rows - sum)) / count, bin };
      sum += count;
    }
    return { value: high, bin: bins };
  };
  const moved = Math.hypot(error * Math.sqrt(bins), beyondError * Math.SQRT2);
  return {
    quantiles: quantiles.map((at) => {
      const target = at * total;
      const first = placeOf(Math.max(0, target - moved)).bin;
      const last = placeOf(Math.min(total, target + moved)).bin;
      return {
        at,
        value: total < Math.max(1, least) ? null : placeOf(target).value,
        from: edges[Math.max(0, first)]!,
        to: edges[Math.min(bins, last + 1)]!,
      };
    }),
    histogram: shown.map((count, bin) => ({ from: edges[bin]!, to: edges[bin + 1]!, count })),
  };
}

function categoriesAnswer(
  column: string,
  categories: readonly string[],
  least: number,
  { cells, error }: Totals,
): CategoriesAnswer {
  const given = cells.slice(0, -1);
  const count = given.reduce((sum, rows) => sum + rows, 0);
  return {
    column,
    count: estimate(count, error * Math.sqrt(given.length), least),
    missing: estimate(cells.at(-1)!, error, least),
    categories: withoutSmall(given, error, least).map((rows, i) => ({
      name: categories[i] ?? null,
      count: rows,
      share: rows.value === null || count < 1 ? null : Math.min(1, rows.value / count),
    })),
  };
}

/** A count: small ones are not shown, as they are of few people; with noise there is nothing to hide. */
function estimate(count: number, plusMinus: number, least: number): Estimate {
  const rows = Math.max(0, Math.round(count));
  return { value: plusMinus === 0 && rows > 0 && rows < least ? null : rows, plusMinus };
}

/** Of counts that add up to one that is shown, a single hidden one would follow from the others: the next larger one is hidden as well. */
function withoutSmall(counts: readonly number[], error: number, least: number): readonly Estimate[] {
  const shown = counts.map((count) => estimate(count, error, least));
  if (shown.filter(({ value }) => value === null).length !== 1) return shown;
  const others = shown.flatMap(({ value }) => (value === null || value === 0 ? [] : [value]));
  const next = shown.findIndex(({ value }) => value === Math.min(...others));
  return shown.map((each, i) => (i === next ? { ...each, value: null } : each));
}
