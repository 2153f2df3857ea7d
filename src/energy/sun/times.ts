import { DAY_MS, type Place, RISE_ELEVATION_DEG, sunPosition } from './position.ts';
import { checkMoment, checkPlace } from './system.ts';

/** Events of one solar day, from twelve hours before solar noon to twelve hours after. */
export interface SunTimes {
  /** Sunrise over a flat horizon; null if there is none that day. */
  readonly riseMs: number | null;
  /** Solar noon. */
  readonly noonMs: number;
  readonly setMs: number | null;
  /** Polar day (`up`) or polar night (`down`). */
  readonly always: 'up' | 'down' | null;
}

/**
 * Sunrise, solar noon and sunset of the solar day nearest to `atMs`. Needs no time zone.
 *
 * @throws HelioError HELIO-1008 for an invalid location or time
 */
export function sunTimes(place: Place, atMs: number): SunTimes {
  checkPlace(place);
  checkMoment(atMs);
  let noonMs = atMs;
  for (let i = 0; i < 3; i++) noonMs -= (sunPosition(place, noonMs).hourAngleDeg / 360) * DAY_MS;
  noonMs = Math.round(noonMs);
  const isUp = (ms: number): boolean => 90 - sunPosition(place, ms).zenithDeg >= RISE_ELEVATION_DEG;
  const upAtNoon = isUp(noonMs);
  const crossing = (midnightMs: number): number | null =>
    isUp(midnightMs) === upAtNoon ? null : between(midnightMs, noonMs, isUp);
  const riseMs = upAtNoon ? crossing(noonMs - DAY_MS / 2) : null;
  const setMs = upAtNoon ? crossing(noonMs + DAY_MS / 2) : null;
  return { riseMs, noonMs, setMs, always: upAtNoon ? (riseMs === null && setMs === null ? 'up' : null) : 'down' };
}

/** Finds the horizon crossing by bisection, to 50 ms. */
function between(downMs: number, upMs: number, isUp: (ms: number) => boolean): number {
  let [down, up] = [downMs, upMs];
  for (let i = 0; i < 20; i++) {
    const middle = (down + up) / 2;
    if (isUp(middle)) up = middle;
    else down = middle;
  }
  return Math.round(up);
}
