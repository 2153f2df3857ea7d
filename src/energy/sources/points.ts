import { MAX_PRICE_PER_KWH } from '../../exchange/protocol/forecast.ts';
import type { Origin } from '../figure.ts';
import type { Series } from '../series.ts';

/** Values with their start times, as services and files provide them: in any order, with gaps. */
export interface Points {
  readonly stepMs: number;
  readonly points: readonly (readonly [startMs: number, value: number])[];
  readonly remark?: string;
  /** The newest observation of a service that publishes each step late; see {@link withLatestHeld}. */
  readonly latest?: readonly [startMs: number, value: number];
}

export interface Bounds {
  readonly least: number;
  readonly most: number;
}

/** Plausible carbon intensity in g/kWh. No grid exceeds the upper bound. */
export const INTENSITY: Bounds = { least: 0, most: 5_000 };
/** Prices can be negative. */
export const PRICE: Bounds = { least: -MAX_PRICE_PER_KWH, most: MAX_PRICE_PER_KWH };

const MAX_VALUES = 200_000;

/** How long after the end of its step an observation may stand in for the next one. */
export const HOLD_MS = 2 * 3_600_000;
/** A series is used for some minutes after it was read, so the step that is about to begin is filled too. */
const LOOKAHEAD_MS = 15 * 60_000;

/** Holds the latest observation's value until now. Later steps stay unknown, because it is not a forecast. */
export function withLatestHeld(given: Points, nowMs: number): Points {
  const { latest, points, stepMs, remark } = given;
  if (latest === undefined) return given;
  const [startMs, value] = latest;
  const known = new Set(points.filter(([, each]) => !Number.isNaN(each)).map(([atMs]) => atMs));
  const untilMs = Math.min(startMs + stepMs + HOLD_MS, nowMs + LOOKAHEAD_MS);
  const held: [number, number][] = [];
  for (let atMs = startMs + stepMs; atMs < untilMs; atMs += stepMs) if (!known.has(atMs)) held.push([atMs, value]);
  if (held.length === 0) return given;
  const note = `the value of ${new Date(startMs).toISOString().slice(11, 16)} UTC is held until the next arrives`;
  return { ...given, points: [...held, ...points], remark: remark === undefined ? note : `${remark}; ${note}` };
}

/**
 * Puts the points on a regular time grid from `fromMs` to `toMs`. The grid is aligned to the points, because hours in
 * some time zones do not begin at a whole UTC hour. Gaps stay NaN, and out-of-bounds values become counted gaps. If two
 * points share a step, the one listed last wins.
 */
export function seriesFrom(
  { stepMs, points, remark }: Points,
  { least, most }: Bounds,
  fromMs: number,
  toMs: number,
  origin: Origin,
): Series {
  const phaseMs = (points[0]?.[0] ?? 0) % stepMs;
  const startMs = Math.floor((fromMs - phaseMs) / stepMs) * stepMs + phaseMs;
  const count = Math.min(MAX_VALUES, Math.max(0, Math.ceil((toMs - startMs) / stepMs)));
  const values = new Float64Array(count).fill(Number.NaN);
  let refused = 0;
  for (const [atMs, value] of points) {
    const i = Math.floor((atMs - startMs) / stepMs);
    if (i < 0 || i >= count || Number.isNaN(value)) continue;
    if (value >= least && value <= most) values[i] = value;
    else refused++;
  }
  const remarks = [remark ?? [], refused === 0 ? [] : `${refused} impossible values left out`].flat();
  const method = [origin.method, ...remarks].join('; ');
  return { startMs, stepMs, values, origin: { ...origin, method } };
}
