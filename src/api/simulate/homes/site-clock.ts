import { HelioError } from '../../../util/errors.ts';

/** The accelerated clock of simulated homes, shared by all processes of a run. */
export interface SiteClock {
  readonly realStartMs: number;
  readonly siteStartMs: number;
  readonly speed: number;
}

const MAX_SPEED = 100_000;

/** @throws HelioError HELIO-1006 if the speed is invalid */
export function parseSpeed(text: string): number {
  const speed = Number(/^(\d+(?:\.\d+)?)x?$/.exec(text)?.[1] ?? Number.NaN);
  if (!(speed >= 1 && speed <= MAX_SPEED))
    throw new HelioError(
      'HELIO-1006',
      `--speed ${text} is not a valid speed.`,
      `Use a multiple of real time from 1 to ${MAX_SPEED}: at 1440x, a day takes one minute.`,
    );
  return speed;
}

export const siteMs = ({ realStartMs, siteStartMs, speed }: SiteClock, realMs: number): number =>
  siteStartMs + Math.max(0, realMs - realStartMs) * speed;

export const writeClock = ({ realStartMs, siteStartMs, speed }: SiteClock): string =>
  `${realStartMs}:${siteStartMs}:${speed}`;

/** @throws HelioError HELIO-1006 */
export function readClock(text: string): SiteClock {
  const [realStartMs, siteStartMs, speed] = text.split(':').map(Number);
  if (![realStartMs, siteStartMs, speed].every((value) => Number.isFinite(value)) || speed! < 1)
    throw new HelioError(
      'HELIO-1006',
      `--site-clock ${text} is not a valid clock.`,
      '`heliotrope train --homes` sets this option itself.',
    );
  return { realStartMs: realStartMs!, siteStartMs: siteStartMs!, speed: speed! };
}
