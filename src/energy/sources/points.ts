import { MAX_PRICE_PER_KWH } from '../../protocol/forecast.ts';
import type { Origin } from '../figure.ts';
import type { Series } from '../series.ts';

/** Values with their beginnings, as services and files give them: in any order, with gaps. */
export interface Points {
  readonly stepMs: number;
  readonly points: readonly (readonly [startMs: number, value: number])[];
  /** What whoever reads them should know of them. */
  readonly remark?: string;
  /** The newest observation of a service that publishes each step late; see {@link withLatestHeld}. */
  readonly latest?: readonly [startMs: number, value: number];
}

export interface Bounds {
  readonly least: number;
  readonly most: number;
}

/** Intensity has no negative values; more than this no grid has. */
export const INTENSITY: Bounds = { least: 0, most: 5_000 };
/** Prices do fall below zero. */
export const PRICE: Bounds = { least: -MAX_PRICE_PER_KWH, most: MAX_PRICE_PER_KWH };

const MOST_VALUES = 200_000;

/** How long after the end of its step an observation may stand in for the next one. */
export const HOLD_MS = 2 * 3_600_000;
/** A series is used for some minutes after it was read, so the step that is about to begin is filled too. */
const LOOKAHEAD_MS = 15 * 60_000;

/** Fills the steps between the latest observation and now with its value. Later steps stay unknown: it is no forecast. */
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
 * On a grid of time from `fromMs` to `toMs`, whose steps begin where those of the points do: not every zone's hours begin at a whole hour
 * UTC. A gap stays one; a value out of bounds is one, and is counted; of two for the same time the
 * later one holds.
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
  const count = Math.min(MOST_VALUES, Math.max(0, Math.ceil((toMs - startMs) / stepMs)));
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
