import { nearlyNormal } from '../../../src/energy/grid/noise.ts';
import { type Band, HOUR_MS, type Series } from '../../../src/energy/series.ts';

/** Synthetic forecasts: ground truth plus noise of realistic magnitude. */

/** Relative mean absolute error by lead time. Interpolated linearly between points, constant beyond the last. */
export interface ForecastError {
  readonly points: readonly (readonly [hoursAhead: number, meanAbsoluteShare: number])[];
  readonly source: string;
}

/** A normal error of deviation s has a mean absolute error of s × √(2/π). */
const MEAN_ABSOLUTE = Math.sqrt(2 / Math.PI);
/** Assumed day-ahead error: a standard deviation of 22.5 %. */
const DAY_AHEAD = 0.225 * MEAN_ABSOLUTE;

export const FORECAST_ERRORS = {
  /** For 15-minute steps in daylight. */
  sun: {
    points: [
      [0.25, 0.105],
      [0.5, 0.138],
      [0.75, 0.152],
      [1, 0.164],
      [24, DAY_AHEAD],
    ],
    source: 'Solcast 2022, ten cities, to one hour; a day ahead assumed as 22.5 %',
  },
  intensity: {
    points: [
      [0.5, 0.106],
      [1, 0.133],
      [24, DAY_AHEAD],
    ],
    source: 'WattTime CAISO to one hour; a day ahead assumed as 22.5 %',
  },
} as const satisfies Record<string, ForecastError>;

export function meanAbsoluteShare({ points }: ForecastError, hoursAhead: number): number {
  const after = points.findIndex(([hours]) => hours >= hoursAhead);
  if (after === -1) return points.at(-1)![1];
  if (after === 0) return points[0]![1];
  const [h0, e0] = points[after - 1]!;
  const [h1, e1] = points[after]!;
  return e0 + ((e1 - e0) * (hoursAhead - h0)) / (h1 - h0);
}

/** Hour-to-hour autocorrelation of the error. */
const AUTOCORRELATION = 0.9;
/** The z-score of the 90th percentile. */
const Z_90 = 1.2816;
const MIN_FACTOR = 0.1;

/**
 * Simulates a forecast issued at `issuedMs`, with an 80 % prediction interval. The error is multiplicative, so zero
 * values (solar power at night) stay zero.
 *
 * @param truth actual values; gaps are preserved
 * @param hours forecast horizon
 */
export function forecastFrom(
  truth: Series,
  { issuedMs, hours, error, seed }: { issuedMs: number; hours: number; error: ForecastError; seed: number },
): Band {
  const { stepMs } = truth;
  const first = Math.max(0, Math.floor((issuedMs - truth.startMs) / stepMs));
  const last = Math.min(truth.values.length, Math.ceil((issuedMs + hours * HOUR_MS - truth.startMs) / stepMs));
  const count = Math.max(0, last - first);
  const [low, mid, high] = [new Float64Array(count), new Float64Array(count), new Float64Array(count)];
  const memory = AUTOCORRELATION ** (stepMs / HOUR_MS);
  const issue = Math.floor(issuedMs / stepMs);
  let errorZ = nearlyNormal(seed, issue, -1);
  for (let i = 0; i < count; i++) {
    if (i > 0) errorZ = memory * errorZ + Math.sqrt(1 - memory * memory) * nearlyNormal(seed, issue, i);
    const aheadHours = (truth.startMs + (first + i + 0.5) * stepMs - issuedMs) / HOUR_MS;
    const deviation = meanAbsoluteShare(error, Math.max(0, aheadHours)) / MEAN_ABSOLUTE;
    const predicted = truth.values[first + i]! * Math.max(MIN_FACTOR, 1 + deviation * errorZ);
    mid[i] = predicted;
    low[i] = predicted / (1 + Z_90 * deviation);
    high[i] = predicted / Math.max(MIN_FACTOR, 1 - Z_90 * deviation);
  }
  const series = (values: Float64Array): Series => ({
    startMs: truth.startMs + first * stepMs,
    stepMs,
    values,
    origin: {
      quality: 'modelled',
      method: `${truth.origin.method}, with the forecast error of ${error.source}`,
      vintage: new Date(issuedMs).toISOString(),
    },
  });
  return { low: series(low), mid: series(mid), high: series(high) };
}
