import type { Curve } from '../../../src/api/schemas/history.ts';
import type { StepScale } from '../../../src/api/schemas/progress.ts';
import type { Emissions } from '../../../src/energy/accounting/emissions.ts';
import {
  bytes,
  compact,
  duration,
  integer,
  percent,
  gramsCO2e as plainGrams,
  watthours,
} from '../../../src/util/format.ts';

/** The x axes that a curve can be plotted against: the resources that a run consumes. */
export const X_AXES = ['step', 'tokens', 'time', 'energy', 'carbon', 'cost'] as const;
export type XAxis = (typeof X_AXES)[number];

export interface XAxisSpec {
  readonly name: string;
  /** The axis label. */
  readonly label: string;
  readonly values: (curve: Curve) => readonly (number | null)[];
  readonly format: (value: number, curve: Curve) => string;
  /** Shown when the run has no values for this axis. */
  readonly missing: string;
}

const plain = (value: number): string =>
  Math.abs(value) >= 10_000 ? compact(value) : String(Number(value.toPrecision(3)));

/** The run's unit, capitalized for titles. */
export const UNITS = { tokens: 'Tokens', examples: 'Examples' } as const;

const xAxesIn = (unit: Curve['unit']): Readonly<Record<XAxis, XAxisSpec>> => ({
  step: {
    name: 'Steps',
    label: 'steps',
    values: ({ step, trainedStep, tokens, steps }) => trainedStep ?? spread(step, tokens, steps),
    format: integer,
    missing: 'Steps are not available yet.',
  },
  tokens: {
    name: UNITS[unit],
    label: unit,
    values: ({ tokens }) => tokens,
    format: short,
    missing: 'No data has been processed yet.',
  },
  time: { name: 'Time', label: 'elapsed time', values: ({ wallS }) => wallS, format: shortTime, missing: '' },
  energy: {
    name: 'Energy',
    label: 'cumulative energy',
    values: ({ energyWh }) => energyWh,
    format: watthours,
    missing: 'This run has no energy data over time.',
  },
  carbon: {
    name: 'Emissions',
    label: 'cumulative location-based emissions',
    values: ({ gCO2e }) => gCO2e,
    format: gramsCO2e,
    missing: 'This run has no emissions data over time.',
  },
  cost: {
    name: 'Cost',
    label: 'cumulative cost',
    values: ({ cost }) => cost,
    format: (value, { currency }) => `${plain(value)} ${currency ?? ''}`.trim(),
    missing: 'This run has no electricity price.',
  },
});
const X_AXES_BY_UNIT = { tokens: xAxesIn('tokens'), examples: xAxesIn('examples') };

/** The x axes of a run, labelled with its unit (tokens or examples). */
export const xAxesOf = ({ unit }: Pick<Curve, 'unit'>): Readonly<Record<XAxis, XAxisSpec>> => X_AXES_BY_UNIT[unit];

/** A curve's JSON counts steps per planned island. */
export const inMergedSteps = (curve: Curve, at: StepScale): Curve => ({
  ...curve,
  steps: at(curve.steps),
  step: curve.step.map(at),
});

/** Formats an axis value: 20 k, not 20.0 k. */
export function short(value: number): string {
  const [number, unit] = compact(value).split(' ');
  return unit === undefined ? number! : `${Number(number)} ${unit}`;
}

/** 8.5 W, 1.2 kW */
export const watts = (value: number): string => watthours(value).replace('Wh', 'W');

/** 0.047 g CO₂e (marginal) */
export const emissionsText = ({ gCO2e, method }: Emissions): string => `${gramsCO2e(gCO2e)} (${method})`;

/** 0.047 g CO₂e */
export function gramsCO2e(g: number): string {
  return plainGrams(g).replace(/(k?g|t)CO2e/, '$1 CO₂e');
}

/**
 * Interpolates step counts, which are recorded only at merges, in proportion to the tokens between two merges.
 * @param maxSteps the step at which the run ends
 */
export function spread(step: readonly number[], tokens: readonly number[], maxSteps: number): readonly number[] {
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
  // After the latest merge, extrapolate at the average rate, capped at one merge interval because tokens are reported
  // in bursts.
  const rate = tokens[from]! > 0 ? step[from]! / tokens[from]! : 0;
  for (let j = from + 1; j < step.length; j++)
    even[j] = Math.min(maxSteps, step[from]! + Math.min(round, rate * (tokens[j]! - tokens[from]!)));
  return even;
}

function shortTime(seconds: number): string {
  if (seconds < 90) return `${Math.round(seconds)} s`;
  if (seconds < 5_400) return `${Number((seconds / 60).toPrecision(3))} min`;
  return seconds < 172_800
    ? `${Number((seconds / 3_600).toPrecision(3))} h`
    : `${Number((seconds / 86_400).toPrecision(3))} days`;
}

/** The requested x axis if the run has values for it; otherwise steps, or time until the first merge records steps. */
export function selectXAxis(curve: Curve, asked: string | null): XAxis {
  const axes = xAxesOf(curve);
  const wanted = X_AXES.filter((one) => one === asked);
  return [...wanted, 'step' as const, 'time' as const].find((one) => canBeAxis(axes[one].values(curve))) ?? 'step';
}

/** Whether the values can serve as an axis: at least two must differ. */
export function canBeAxis(values: readonly (number | null)[]): boolean {
  let first: number | undefined;
  for (const value of values) {
    if (value === null) continue;
    if (first === undefined) first = value;
    else if (value !== first) return true;
  }
  return false;
}

/** The widest smoothing window, as a fraction of the curve's length. */
const MAX_WINDOW_SHARE = 0.15;

/**
 * Applies a centered moving average twice, so the curve has no corners and no lag. `strength` ranges from 0 (unchanged)
 * to 1.
 */
export function smooth(values: readonly (number | null)[], strength: number): readonly (number | null)[] {
  // A run that waited for islands starts with null rows, which must not count as neighbors.
  const known = values.filter((value) => value !== null);
  const half = Math.round((strength * MAX_WINDOW_SHARE * known.length) / 2);
  if (half === 0) return values;
  const smoothed = windowMean(windowMean(known, half), half);
  let next = 0;
  return values.map((value) => (value === null ? null : smoothed[next++]!));
}

function windowMean(values: readonly number[], half: number): readonly number[] {
  const sums = new Float64Array(values.length + 1);
  for (const [i, value] of values.entries()) sums[i + 1] = sums[i]! + value;
  return values.map((_, i) => {
    // Keep the window symmetric, or the ends would be biased.
    const reach = Math.min(half, i, values.length - 1 - i);
    return (sums[i + reach + 1]! - sums[i - reach]!) / (2 * reach + 1);
  });
}

/** Indices of the rows that have an x value, so that all columns stay aligned. */
export function rowsWith(x: readonly (number | null)[]): readonly number[] {
  return x.flatMap((value, i) => (value === null ? [] : [i]));
}

/**
 * The rows to plot against `x`. A step that outlasts a row repeats its predecessor's loss in every row until it ends,
 * which smoothing would draw as stairs. So only rows with new tokens, a validation, or the start or end of a pause remain.
 */
export function plottedRows(
  { tokens, validationLoss, tokensPerS }: Pick<Curve, 'tokens' | 'validationLoss' | 'tokensPerS'>,
  x: readonly (number | null)[],
): readonly number[] {
  const isIdle = (i: number): boolean => tokensPerS[i] === 0;
  return rowsWith(x).filter(
    (i) =>
      i === 0 ||
      i === x.length - 1 ||
      tokens[i] !== tokens[i - 1] ||
      validationLoss[i] !== null ||
      (isIdle(i) && !(isIdle(i - 1) && isIdle(i + 1))),
  );
}

export const pick = <T>(values: readonly T[], rows: readonly number[]): T[] => rows.map((i) => values[i]!);

export { bytes, compact, duration, integer, percent, watthours };
