import type { Curve, EnergyCurve } from '../../../api/schemas/history.ts';
import { unitOf } from '../../../exchange/protocol/run-file/job.ts';
import { costName } from '../../api/run-totals.ts';
import { siteClockOf } from '../../run-folder/stored-homes.ts';
import { joinPoints, type Point, type ResolutionS, RUN_RESOLUTIONS } from '../../store/downsample.ts';
import { reportedValidationsOf } from './quality.ts';
import type { RunSource } from './run-source.ts';
import { isSingleMachine } from './single-machine.ts';

/** The run's curves in columns. Any cumulative column can be the x-axis. */
export async function curveOf(source: RunSource, points: number): Promise<Curve> {
  // Costs in different currencies are not added. The curve uses the currency that covers the most energy.
  const [cost] = [...(source.now().energy?.cost ?? [])].sort((a, b) => b.wh - a.wh);
  const currency = cost?.currency ?? null;
  const costs = currency === null ? 'cost' : costName(currency);
  const names = ['runStep', 'tokens', 'wallS', 'energyWh', 'attributionalG', 'sentBytes', 'loss', 'islandStep'];
  const all = await runSeries(source, [...names, 'training', 'agreement', 'correlation', 'outerStep', costs], points);
  const rows = await withoutUndoneSteps(source, all);
  const means = (name: string): (number | null)[] =>
    rows.map(({ points: { [name]: point } }) => (point === undefined ? null : point[3] / point[0]));
  const loss = rows.map((row) => row.points.loss);
  const tokens = sums(rows, 'tokens', 0);
  const merged = sums(rows, 'runStep', 0);
  // After a rollback, the island's count includes steps that were undone.
  const hasOwnSteps =
    isSingleMachine(source) && rows.length === all.length && rows.some((row) => row.points.islandStep !== undefined);
  // The island's count falls back to the merged step while it restarts.
  const trained = hasOwnSteps ? runningMax(sums(rows, 'islandStep', 0)) : undefined;
  const placed = placeValidations(trained ?? merged, tokens, await reportedValidationsOf(source));
  return {
    steps: source.job.stop.steps,
    atS: rows.map(({ atS }) => atS),
    step: trained === undefined ? placed.step : merged,
    ...(trained && { trainedStep: placed.step }),
    tokens,
    wallS: sums(rows, 'wallS', 0),
    energyWh: sums(rows, 'energyWh', null),
    gCO2e: sums(rows, 'attributionalG', null),
    cost: currency === null ? rows.map(() => null) : sums(rows, costs, null),
    sentBytes: sums(rows, 'sentBytes', 0),
    loss: means('loss'),
    lossLow: loss.map((point) => point?.[1] ?? null),
    lossHigh: loss.map((point) => point?.[2] ?? null),
    validationLoss: placed.loss,
    tokensPerS: throughputOf(growth(rows, 'tokens'), growth(rows, 'wallS'), means('training')),
    agreement: means('agreement'),
    correlation: means('correlation'),
    outerStep: means('outerStep'),
    unit: unitOf(source.job),
    currency,
  };
}

function runningMax(values: readonly number[]): number[] {
  let max = 0;
  return values.map((value) => {
    max = Math.max(max, value);
    return max;
  });
}

/**
 * Puts each validation into the row in which the run reached its step. Training goes on during a validation, so the
 * result arrives steps later. A row that has passed that step is given the step of its validation.
 */
export function placeValidations(
  steps: readonly number[],
  tokens: readonly number[],
  validations: readonly { readonly step: number; readonly loss: number }[],
): { readonly step: number[]; readonly loss: (number | null)[] } {
  const step = [...steps];
  const loss: (number | null)[] = steps.map(() => null);
  const last = steps.length - 1;
  let row = 0;
  for (const validation of last < 0 ? [] : validations) {
    while (row < last && steps[row]! < validation.step) row++;
    // The initial model is validated when the islands have loaded it, just before the first tokens.
    while (validation.step === 0 && row + 1 < last && steps[row + 1] === 0 && tokens[row + 1] === 0) row++;
    loss[row] = validation.loss;
    if (row < last) step[row] = validation.step;
  }
  return { step, loss };
}

/** Drops the rows of steps that a rollback has discarded, so that the step never decreases along a curve. */
async function withoutUndoneSteps({ history }: RunSource, rows: readonly SeriesRow[]): Promise<readonly SeriesRow[]> {
  const rollbacks = await history.records({ kinds: ['rollback'] });
  const steps = sums(rows, 'runStep', 0);
  return rows.filter((row, i) =>
    rollbacks.every(({ atS, record }) => record.kind !== 'rollback' || row.atS > atS || steps[i]! <= record.toStep),
  );
}

/**
 * Tokens per second in each row. Islands report whole steps, which may take longer than a row, so each report is spread
 * over the rows since the one before. Rows without a training island have 0, and those after the last report null.
 * @param training the number of training islands in each row
 */
export function throughputOf(
  tokens: readonly number[],
  seconds: readonly number[],
  training: readonly (number | null)[],
): (number | null)[] {
  const rates: (number | null)[] = tokens.map(() => null);
  let [from, pendingTokens, pendingS] = [0, 0, 0];
  for (const [i, added] of tokens.entries()) {
    pendingTokens += added;
    pendingS += seconds[i]!;
    if (pendingS <= 0 || (pendingTokens === 0 && training[i] !== 0)) continue;
    rates.fill(pendingTokens / pendingS, from, i + 1);
    [from, pendingTokens, pendingS] = [i + 1, 0, 0];
  }
  return rates;
}

export async function energyCurveOf(source: RunSource, points: number): Promise<EnergyCurve> {
  const names = ['sunWh', 'batteryWh', 'gridWh', 'unallocatedWh', 'attributionalG', 'counterfactualG'];
  const rows = await runSeries(source, names, points);
  const clock = siteClockOf(source);
  return {
    startS: clock(source.now().startedAtS ?? rows[0]?.atS ?? 0),
    atS: rows.map(({ atS }) => clock(atS)),
    wh: {
      sun: growth(rows, 'sunWh'),
      battery: growth(rows, 'batteryWh'),
      grid: growth(rows, 'gridWh'),
      unallocated: growth(rows, 'unallocatedWh'),
    },
    attributionalG: growth(rows, 'attributionalG'),
    counterfactualG: growth(rows, 'counterfactualG'),
  };
}

// Reads a run's time series in a bounded number of rows. All curves are drawn from it.

/** A time bucket: its start, and the values in it. */
export interface SeriesRow {
  readonly atS: number;
  readonly points: Readonly<Record<string, Point>>;
}

/**
 * The series at the finest stored resolution that fits, oldest first.
 * @param maxRows rows cover equal spans of hosted time, so a month-long pause does not distort the curve
 */
export async function runSeries(
  source: RunSource,
  names: readonly string[],
  maxRows: number,
): Promise<readonly SeriesRow[]> {
  const { wallS } = source.now();
  const coarse = RUN_RESOLUTIONS.findLastIndex(({ resolutionS }) => (2 * wallS) / resolutionS >= maxRows);
  let rows: SeriesRow[] = [];
  let untilS = Number.MAX_SAFE_INTEGER;
  // Older data, as from before a long pause, exists only at coarser resolutions.
  for (const { resolutionS } of RUN_RESOLUTIONS.slice(Math.max(0, coarse))) {
    const older = await rowsOf(source, [...new Set([...names, 'wallS'])], resolutionS, untilS);
    rows = [...older, ...rows];
    untilS = rows[0]?.atS ?? untilS;
  }
  return rows.length <= maxRows ? rows : downsample(rows, wallS / maxRows, maxRows);
}

async function rowsOf(
  { history }: RunSource,
  names: readonly string[],
  resolutionS: ResolutionS,
  untilS: number,
): Promise<SeriesRow[]> {
  const rows = new Map<number, Record<string, Point>>();
  const found = await history.series({ names, islands: [''], fromS: 0, toS: untilS, resolutionS });
  for (const { name, atS, count, min, max, sum, last } of found) {
    if (atS + resolutionS > untilS) continue;
    const points = rows.get(atS) ?? {};
    points[name] = [count, min, max, sum, last];
    rows.set(atS, points);
  }
  return [...rows].sort(([a], [b]) => a - b).map(([atS, points]) => ({ atS, points }));
}

function downsample(rows: readonly SeriesRow[], eachS: number, maxRows: number): readonly SeriesRow[] {
  const joined: SeriesRow[] = [];
  let bucket = -1;
  for (const [i, wallS] of sums(rows, 'wallS', 0).entries()) {
    const own = Math.min(maxRows - 1, Math.floor(wallS / eachS));
    const { atS, points } = rows[i]!;
    if (own > bucket) joined.push({ atS, points });
    else joined.push({ atS, points: joinPoints(joined.pop()!.points, points) });
    bucket = Math.max(bucket, own);
  }
  return joined;
}

/** Values of a cumulative series, carried forward over gaps. `missing` is used before the first value. */
export function sums<T>(rows: readonly SeriesRow[], name: string, missing: T): (number | T)[] {
  let last: number | T = missing;
  return rows.map(({ points }) => {
    last = points[name]?.[4] ?? last;
    return last;
  });
}

/** The increase of a cumulative series in each row. */
export function growth(rows: readonly SeriesRow[], name: string): number[] {
  const values = sums(rows, name, 0);
  return values.map((value, i) => value - (values[i - 1] ?? 0));
}
