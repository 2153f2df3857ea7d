import { isNumericColumn, type Question, type QuestionColumn } from '../../protocol/run-file/question.ts';
import { epsilonOf, noiseFor } from '../differential/accountant.ts';

/**
 * A question as whole numbers that can be added up: each row adds to them, each site to those of the others, and the answer is read off the totals. All of it follows from
 * the question, so host and sites agree on what each number means.
 */

/** Numbers of one column that one row changes together, and by how much at most: the unit in which noise is measured. */
export interface Measure {
  readonly column: string;
  readonly kind: 'count' | 'sum' | 'squares' | 'bins' | 'categories';
  /** Its place among all numbers, and how many it has. */
  readonly first: number;
  readonly cells: number;
  /** Steps from 0 to 1: a whole number is so many times what it stands for. */
  readonly scale: number;
  /** Steps by which a row that is added or taken out moves it: in one of its cells. */
  readonly sensitivity: number;
}

/** Cells of the count of a column of numbers. */
export const COUNTED = ['inside', 'below', 'above', 'missing', 'unreadable'] as const;
/** Behind a column's categories. */
export const OTHERWISE = ['other', 'missing'] as const;

/** The first number of all says how many sites are in a sum. */
export const SITES = 0;

/**
 * Binary digits of what a row adds at most. A table has up to 2²⁴ rows, so the numbers of a site stay below 2⁴⁸, which two numbers of single precision hold exactly. Noise
 * is drawn in steps below 2³², and hides more than its own rounding: there are fewer digits beside it.
 */
const DIGITS = { exact: 24, noisy: 16 } as const;
export const MOST_ROWS = 2 ** 24;

export const centreOf = ([low, high]: readonly [number, number]): number => low + (high - low) / 2;

export function measuresOf({ columns, differentialPrivacy }: Question): readonly Measure[] {
  const digits = differentialPrivacy === undefined ? DIGITS.exact : DIGITS.noisy;
  const measures: Measure[] = [];
  let first = SITES + 1;
  const add = (column: string, kind: Measure['kind'], cells: number, most: number): void => {
    // A power of two: what is a whole number in a table, or halves or quarters, stays exact.
    const scale = kind === 'sum' || kind === 'squares' || digits === DIGITS.noisy ? scaleFor(most, digits) : 1;
    measures.push({ column, kind, first, cells, scale, sensitivity: Math.round(most * scale) });
    first += cells;
  };
  for (const [name, column] of Object.entries(columns)) {
    if (!isNumericColumn(column)) {
      add(name, 'categories', column.categories.length + OTHERWISE.length, 1);
      continue;
    }
    const [low, high] = column.range;
    // Measured from the middle of the range a value is at most half of it.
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

const scaleFor = (most: number, digits: number): number => 2 ** (digits - Math.ceil(Math.log2(most)));

export const numbersIn = (measures: readonly Measure[]): number => {
  const last = measures.at(-1)!;
  return last.first + last.cells;
};

/** How much noise a question has, and what it promises by that. */
export interface QuestionNoise {
  /** z: the standard deviation of a measure's noise over its sensitivity, the same for all: ε is shared out evenly. */
  readonly noise: number;
  readonly epsilon: number;
  readonly delta: number;
}

/** The least noise with which all measures together stay within ε; undefined where there is none. */
export function noiseOf({ differentialPrivacy }: Question, measures: readonly Measure[]): QuestionNoise | undefined {
  if (differentialPrivacy === undefined) return undefined;
  const { epsilon, delta } = differentialPrivacy;
  const noise = noiseFor(epsilon, delta, measures.length);
  return { noise, epsilon: epsilonOf({ noise, delta }, measures.length), delta };
}

/** Of the noise that one site adds, in steps: as many sites as a sum has at least make all of it together. */
export const siteDeviation = (noise: number, { sensitivity }: Measure, minSites: number): number =>
  Math.ceil((noise * sensitivity) / Math.sqrt(minSites));
