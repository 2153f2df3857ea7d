import { isNumericColumn, type Question, type QuestionColumn } from '../../protocol/run-file/question.ts';
import { epsilonOf, noiseFor } from '../differential/accountant.ts';

/**
 * Maps a question to a vector of integers that can be summed over rows and sites. The layout depends only on the
 * question, so the host and all sites agree on it.
 */

/** One statistic of one column: a range of cells in the vector, with the sensitivity that calibrates its noise. */
export interface Measure {
  readonly column: string;
  readonly kind: 'count' | 'sum' | 'squares' | 'bins' | 'categories';
  /** The index of this statistic's first cell in the summed vector, and its number of cells. */
  readonly first: number;
  readonly cells: number;
  /** Fixed-point scale: a cell holds the value times this. */
  readonly scale: number;
  /** Largest change, in fixed-point steps, from adding or removing one row. A row affects only one cell. */
  readonly sensitivity: number;
}

/** Cells of a numeric column's `count` measure. */
export const COUNTED = ['inside', 'below', 'above', 'missing', 'unreadable'] as const;
/** Two extra counts after a column's listed categories: rows with an unlisted category, and rows with no value. */
export const OTHERWISE = ['other', 'missing'] as const;

/** Index of the cell that counts the sites in a sum. */
export const SITES = 0;

/**
 * Maximum bits that one row adds to a cell. With up to 2²⁴ rows, a site's totals stay below 2⁴⁸, which a pair of
 * float32 values holds exactly. Noisy questions use fewer bits: σ must stay below 2³² steps, and the noise dominates
 * the rounding error anyway.
 */
const DIGITS = { exact: 24, noisy: 16 } as const;
export const MAX_ANALYTICS_ROWS = 2 ** 24;

export const centreOf = ([low, high]: readonly [number, number]): number => low + (high - low) / 2;

export function measuresOf({ columns, differentialPrivacy }: Question): readonly Measure[] {
  const digits = differentialPrivacy === undefined ? DIGITS.exact : DIGITS.noisy;
  const measures: Measure[] = [];
  let first = SITES + 1;
  const add = (column: string, kind: Measure['kind'], cells: number, max: number): void => {
    // A power-of-two scale keeps integers, halves and quarters exact.
    const scale = kind === 'sum' || kind === 'squares' || digits === DIGITS.noisy ? scaleFor(max, digits) : 1;
    measures.push({ column, kind, first, cells, scale, sensitivity: Math.round(max * scale) });
    first += cells;
  };
  for (const [name, column] of Object.entries(columns)) {
    if (!isNumericColumn(column)) {
      add(name, 'categories', column.categories.length + OTHERWISE.length, 1);
      continue;
    }
    const [low, high] = column.range;
    // Values are centered on the middle of the range, which halves the sensitivity.
    const half = (high - low) / 2;
    add(name, 'count', COUNTED.length, 1);
    if (column.mean) add(name, 'sum', 1, half);
    if (hasDeviation(column)) add(name, 'squares', 1, half * half);
    if (column.bins !== undefined) add(name, 'bins', column.bins, 1);
  }
  return measures;
}

export const hasDeviation = (column: QuestionColumn): boolean =>
  isNumericColumn(column) && (column.deviation ?? column.mean);

const scaleFor = (max: number, digits: number): number => 2 ** (digits - Math.ceil(Math.log2(max)));

export const numbersIn = (measures: readonly Measure[]): number => {
  const last = measures.at(-1)!;
  return last.first + last.cells;
};

export interface QuestionNoise {
  /** Noise multiplier z (standard deviation / sensitivity), equal for all measures to split the budget evenly. */
  readonly noise: number;
  readonly epsilon: number;
  readonly delta: number;
}

/** The smallest noise that keeps all measures together within ε. Undefined without differential privacy. */
export function noiseOf({ differentialPrivacy }: Question, measures: readonly Measure[]): QuestionNoise | undefined {
  if (differentialPrivacy === undefined) return undefined;
  const { epsilon, delta } = differentialPrivacy;
  const noise = noiseFor(epsilon, delta, measures.length);
  return { noise, epsilon: epsilonOf({ noise, delta }, measures.length), delta };
}

/** Standard deviation of one site's noise, in fixed-point steps. Any `minSites` sites supply the full noise. */
export const siteDeviation = (noise: number, { sensitivity }: Measure, minSites: number): number =>
  Math.ceil((noise * sensitivity) / Math.sqrt(minSites));
