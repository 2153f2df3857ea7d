import { HelioError } from '../src/util/errors.ts';

/** One reading of a meter's cumulative energy counter. */
export interface CounterReading {
  readonly atMs: number;
  readonly wh: number;
}

/** Tolerance for readings that are taken slightly early or late. */
const SLACK_WH = 10;
const SLACK_SHARE = 0.1;

/**
 * Energy between two counter readings, Wh. Throws if the counter went backwards (reset or replaced) or rose faster than
 * the device can draw. The caller should then use the model for that interval.
 *
 * @param maxW maximum power of the metered device, W
 * @throws HelioError HELIO-1012
 */
export function energyBetween(earlier: CounterReading, later: CounterReading, maxW: number): number {
  if (!Number.isFinite(earlier.wh) || !Number.isFinite(later.wh))
    throw refused(`The meter reported ${earlier.wh} Wh and then ${later.wh} Wh.`, 'Omit missing readings.');
  const elapsedMs = later.atMs - earlier.atMs;
  if (!(elapsedMs > 0))
    throw refused(
      `The meter's second reading is ${elapsedMs} ms after its first.`,
      'Pass readings in chronological order. If the clock was set back, start a new interval.',
    );
  const wh = later.wh - earlier.wh;
  if (wh < 0)
    throw refused(
      `The meter went backwards, from ${earlier.wh} to ${later.wh} Wh.`,
      'The counter was reset or replaced. This interval is modelled, and counting continues from the new reading.',
    );
  const maxWh = (maxW * elapsedMs) / 3_600_000;
  if (wh > maxWh * (1 + SLACK_SHARE) + SLACK_WH)
    throw refused(
      `The meter jumped by ${wh} Wh in ${elapsedMs / 1000} s, but ${maxW} W allows at most ${maxWh.toFixed(1)} Wh.`,
      'Check its unit (kWh for Wh?) and what it measures; the interval is modelled until then.',
    );
  return wh;
}

const refused = (what: string, remedy: string): HelioError => new HelioError('HELIO-1012', what, remedy);
