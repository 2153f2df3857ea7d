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

/** Turns the totals of all sites into the counts, means and histograms that the host reports. */

/** A value with the half-width of its 95% confidence interval under the added noise; 0 without noise. */
export interface Estimate {
  /** Null if suppressed because too few rows contribute. */
  readonly value: number | null;
  readonly plusMinus: number;
}

export interface Quantile {
  readonly at: number;
  readonly value: number | null;
  /** Bin edges that enclose the true quantile: always without noise, and with 95% confidence with noise. */
  readonly from: number;
  readonly to: number;
}

export interface NumbersAnswer {
  readonly column: string;
  readonly range: readonly [number, number];
  /** Rows with a numeric value, including those outside the range. */
  readonly count: Estimate;
  readonly below: Estimate;
  readonly above: Estimate;
  readonly missing: Estimate;
  /** Rows with a non-numeric value. */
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
  /** The last entry groups all unlisted categories. */
  readonly categories: readonly {
    readonly name: string | null;
    readonly count: Estimate;
    readonly share: number | null;
  }[];
}

export interface Answer {
  readonly sites: number;
  /** Counts below this are suppressed. */
  readonly minCount: number;
  /** Row-level privacy guarantee of the whole answer. Absent without noise. */
  readonly privacy?: { readonly epsilon: number; readonly delta: number };
  readonly columns: readonly (NumbersAnswer | CategoriesAnswer)[];
}

/** Half-width of a 95% confidence interval, in standard deviations. */
const Z_95 = 1.96;

/** The totals of one measure in their original units, and the 95% noise bound of each. */
interface Totals {
  readonly cells: readonly number[];
  readonly error: number;
}

/** @param totals the sum over sites, laid out by {@link measuresOf} */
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
      error: (Z_95 * deviation * Math.sqrt(sites)) / scale,
    };
  };
  const minCount = question.minCount;
  return {
    sites,
    minCount,
    ...(added === undefined ? {} : { privacy: { epsilon: added.epsilon, delta: added.delta } }),
    columns: Object.entries(question.columns).map(([name, column]) =>
      isNumericColumn(column)
        ? numbersAnswer(name, column, minCount, (kind) => totalsOf(name, kind))
        : categoriesAnswer(name, column.categories, minCount, totalsOf(name, 'categories')),
    ),
  };
}

type NumberColumn = Extract<QuestionColumn, { readonly range: unknown }>;

function numbersAnswer(
  name: string,
  column: NumberColumn,
  minCount: number,
  totalsOf: (kind: Measure['kind']) => Totals,
): NumbersAnswer {
  const { range, bins } = column;
  const counted = totalsOf('count');
  const cell = (of: (typeof COUNTED)[number]): number => counted.cells[COUNTED.indexOf(of)]!;
  const count = cell('inside') + cell('below') + cell('above');
  const countError = counted.error * Math.sqrt(3);
  const shown = (of: (typeof COUNTED)[number]): Estimate => estimate(cell(of), counted.error, minCount);
  return {
    column: name,
    range,
    count: estimate(count, countError, minCount),
    below: shown('below'),
    above: shown('above'),
    missing: shown('missing'),
    unreadable: shown('unreadable'),
    ...(column.mean
      ? moments(
          { count, countError, isShown: count >= Math.max(minCount, 2 * countError, 1) },
          range,
          totalsOf('sum'),
          hasDeviation(column) ? totalsOf('squares') : undefined,
        )
      : {}),
    ...(bins === undefined
      ? {}
      : distribution(column, bins, minCount, totalsOf('bins'), [cell('below'), cell('above')], counted.error)),
  };
}

/** The row count, and whether it is large enough to report a mean. */
interface Rows {
  readonly count: number;
  readonly countError: number;
  readonly isShown: boolean;
}

/** Mean and standard deviation from Σ(x − c) and Σ(x − c)², with first-order error propagation. */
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

/** Histogram and quantiles. For quantiles, out-of-range values are clamped to the range. */
function distribution(
  { range, quantiles = [0.25, 0.5, 0.75] }: NumberColumn,
  bins: number,
  minCount: number,
  { cells, error }: Totals,
  [below, above]: readonly [number, number],
  beyondError: number,
): Pick<NumbersAnswer, 'histogram' | 'quantiles'> {
  const [low, high] = range;
  const edges = Array.from({ length: bins + 1 }, (_, i) => edgeOf(range, bins, i));
  const shown = withoutSmall(cells, error, minCount);
  // Noise can make a count negative.
  const [under, ...rest] = [below, ...cells, above].map((count) => Math.max(0, count));
  const total = rest.reduce((sum, count) => sum + count, under!);
  /** The value that has `rows` rows below it, interpolated linearly within its bin. */
  const valueAtRank = (rows: number): { readonly value: number; readonly bin: number } => {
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
      const first = valueAtRank(Math.max(0, target - moved)).bin;
      const last = valueAtRank(Math.min(total, target + moved)).bin;
      return {
        at,
        value: total < Math.max(1, minCount) ? null : valueAtRank(target).value,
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
  minCount: number,
  { cells, error }: Totals,
): CategoriesAnswer {
  const given = cells.slice(0, -1);
  const count = given.reduce((sum, rows) => sum + rows, 0);
  return {
    column,
    count: estimate(count, error * Math.sqrt(given.length), minCount),
    missing: estimate(cells.at(-1)!, error, minCount),
    categories: withoutSmall(given, error, minCount).map((rows, i) => ({
      name: categories[i] ?? null,
      count: rows,
      share: rows.value === null || count < 1 ? null : Math.min(1, rows.value / count),
    })),
  };
}

/** Suppresses small exact counts, which could identify individuals. Noisy counts need no suppression. */
function estimate(count: number, plusMinus: number, minCount: number): Estimate {
  const rows = Math.max(0, Math.round(count));
  return { value: plusMinus === 0 && rows > 0 && rows < minCount ? null : rows, plusMinus };
}

/** Complementary suppression: a lone hidden count follows from the total, so the next smallest is hidden too. */
function withoutSmall(counts: readonly number[], error: number, minCount: number): readonly Estimate[] {
  const shown = counts.map((count) => estimate(count, error, minCount));
  if (shown.filter(({ value }) => value === null).length !== 1) return shown;
  const others = shown.flatMap(({ value }) => (value === null || value === 0 ? [] : [value]));
  const next = shown.findIndex(({ value }) => value === Math.min(...others));
  return shown.map((each, i) => (i === next ? { ...each, value: null } : each));
}
