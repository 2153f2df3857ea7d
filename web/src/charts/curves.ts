import type { Curve } from '../../../src/report/api/history.ts';
import {
  bytes,
  compact,
  duration,
  integer,
  percent,
  gramsCO2e as plainGrams,
  watthours,
} from '../../../src/util/format.ts';

/** What a loss may be drawn against: all that a run spends. */
export const EFFORTS = ['step', 'tokens', 'time', 'energy', 'carbon', 'cost'] as const;
export type Effort = (typeof EFFORTS)[number];

export interface EffortOf {
  readonly name: string;
  /** Below the axis. */
  readonly label: string;
  readonly values: (curve: Curve) => readonly (number | null)[];
  readonly format: (value: number, curve: Curve) => string;
  /** Why it may be missing. */
  readonly missing: string;
}

const plain = (value: number): string =>
  Math.abs(value) >= 10_000 ? compact(value) : String(Number(value.toPrecision(3)));

/** What a run counts, at the beginning of a title. */
export const UNITS = { tokens: 'Tokens', examples: 'Examples' } as const;

const effortsIn = (unit: Curve['unit']): Readonly<Record<Effort, EffortOf>> => ({
  step: {
    name: 'Steps',
    label: 'steps of each island',
    values: ({ step, tokens, steps }) => spread(step, tokens, steps),
    format: integer,
    missing: 'Steps are counted from the first merge on.',
  },
  tokens: {
    name: UNITS[unit],
    label: unit,
    values: ({ tokens }) => tokens,
    format: short,
    missing: 'Nothing was read yet.',
  },
  time: { name: 'Time', label: 'time since the start', values: ({ wallS }) => wallS, format: shortTime, missing: '' },
  energy: {
    name: 'Energy',
    label: 'energy since the start',
    values: ({ energyWh }) => energyWh,
    format: watthours,
    missing: 'Nobody measured or estimated the energy of this run over time.',
  },
  carbon: {
    name: 'Carbon',
    label: 'emissions since the start',
    values: ({ gCO2e }) => gCO2e,
    format: gramsCO2e,
    missing: 'Nobody knows the emissions of this run over time.',
  },
  cost: {
    name: 'Cost',
    label: 'cost since the start',
    values: ({ cost }) => cost,
    format: (value, { currency }) => `${plain(value)} ${currency ?? ''}`.trim(),
    missing: 'No island of this run says what its power costs.',
  },
});
const EFFORTS_IN = { tokens: effortsIn('tokens'), examples: effortsIn('examples') } as const;
/** All that a run's loss can be drawn against, in its own words. */
export const effortsOf = ({ unit }: Pick<Curve, 'unit'>): Readonly<Record<Effort, EffortOf>> => EFFORTS_IN[unit];

/** On an axis: 20 k and not 20.0 k. */
export function short(value: number): string {
  const [number, unit] = compact(value).split(' ');
  return unit === undefined ? number! : `${Number(number)} ${unit}`;
}

/** 8.5 W, 1.2 kW */
export const watts = (value: number): string => watthours(value).replace('Wh', 'W');

/** 0.047 g CO₂e */
export function gramsCO2e(g: number): string {
  return plainGrams(g).replace(/(k?g|t)CO2e/, '$1 CO₂e');
}

/** Steps are counted when the model is merged: between two merges they grow as the tokens do. @param most at which the run ends */
export function spread(step: readonly number[], tokens: readonly number[], most: number): readonly number[] {
  const even = [...step];
  let [from, round] = [0, 0];
  for (let i = 1; i < step.length; i++) {
    if (step[i] === step[i - 1]) continue;
    const [grown, read] = [step[i]! - step[from]!, tokens[i]! - tokens[from]!];
    if (read > 0)
      for (let j = from + 1; j < i; j++) even[j] = step[from]! + (grown * (tokens[j]! - tokens[from]!)) / read;
    from = i;
    round = grown;
  }
  // After the newest merge they go on as they did on the whole, and by no more than the merge before: tokens are told in lumps.
  const rate = tokens[from]! > 0 ? step[from]! / tokens[from]! : 0;
  for (let j = from + 1; j < step.length; j++)
    even[j] = Math.min(most, step[from]! + Math.min(round, rate * (tokens[j]! - tokens[from]!)));
  return even;
}

export function shortTime(seconds: number): string {
  if (seconds < 90) return `${Math.round(seconds)} s`;
  if (seconds < 5_400) return `${Number((seconds / 60).toPrecision(3))} min`;
  return seconds < 172_800
    ? `${Number((seconds / 3_600).toPrecision(3))} h`
    : `${Number((seconds / 86_400).toPrecision(3))} days`;
}

/** What the reader wants to see a curve against, if that is known of this run: steps, and time before the first merge counts them. */
export function effortFor(curve: Curve, asked: string | null): Effort {
  const efforts = effortsOf(curve);
  const wanted = EFFORTS.filter((one) => one === asked);
  return [...wanted, 'step' as const, 'time' as const].find((one) => isKnown(efforts[one].values(curve))) ?? 'step';
}

/** Whether there is something to draw against: two different values at least. */
export function isKnown(values: readonly (number | null)[]): boolean {
  let first: number | undefined;
  for (const value of values) {
    if (value === null) continue;
    if (first === undefined) first = value;
    else if (value !== first) return true;
  }
  return false;
}

/** The widest window of smoothing, as a share of the curve. */
const WIDEST = 0.15;

/** Mean over a window around each value, twice, so that the curve has no corners and does not lag; `strength` from 0 (as it is) to 1. */
export function smooth(values: readonly (number | null)[], strength: number): readonly (number | null)[] {
  // A run that waited for its islands begins with rows without a value: they are no neighbours.
  const known = values.filter((value) => value !== null);
  const half = Math.round((strength * WIDEST * known.length) / 2);
  if (half === 0) return values;
  const smoothed = windowMean(windowMean(known, half), half);
  let next = 0;
  return values.map((value) => (value === null ? null : smoothed[next++]!));
}

function windowMean(values: readonly number[], half: number): readonly number[] {
  const sums = new Float64Array(values.length + 1);
  for (const [i, value] of values.entries()) sums[i + 1] = sums[i]! + value;
  return values.map((_, i) => {
    // As far to the one side as to the other: else the ends would lean.
    const reach = Math.min(half, i, values.length - 1 - i);
    return (sums[i + reach + 1]! - sums[i - reach]!) / (2 * reach + 1);
  });
}

/** Rows of which the x is known, so that every column fits the others. */
export function rowsWith(x: readonly (number | null)[]): readonly number[] {
  return x.flatMap((value, i) => (value === null ? [] : [i]));
}

export const pick = <T>(values: readonly T[], rows: readonly number[]): T[] => rows.map((i) => values[i]!);

export { bytes, compact, duration, integer, percent, watthours };
