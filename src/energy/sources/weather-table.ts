import type { Weather } from '../sun/index.ts';

export interface WeatherTable {
  readonly stepMs: number;
  /** Weather by step start, Unix ms. Steps with missing data are absent. */
  readonly steps: ReadonlyMap<number, Weather>;
  readonly remarks: readonly string[];
}

export interface WeatherRow {
  readonly startMs: number;
  readonly ghiWPerM2: number;
  /** Derived from global irradiance if omitted. */
  readonly dniWPerM2?: number;
  readonly dhiWPerM2?: number;
  readonly airC: number;
  readonly windMPerS: number;
}

/** Extraterrestrial irradiance is at most 1,412 W/m²; reflection from cloud edges can add to it. */
const MAX_W_PER_M2 = 1_500;

/**
 * Builds a table from rows. Negative irradiance is clamped to 0, and incomplete or implausible rows become gaps.
 * Clamped and implausible rows are counted in `remarks`.
 */
export function weatherTable(rows: Iterable<WeatherRow>, stepMs: number): WeatherTable {
  const steps = new Map<number, Weather>();
  let clamped = 0;
  let refused = 0;
  for (const { startMs, airC, windMPerS, ...irradiance } of rows) {
    const sun = Object.values(irradiance);
    if ([airC, windMPerS, ...sun].some(Number.isNaN)) continue;
    if (Math.max(...sun) > MAX_W_PER_M2 || airC < -90 || airC > 60 || windMPerS < 0 || windMPerS > 120) {
      refused++;
      continue;
    }
    if (Math.min(...sun) < 0) clamped++;
    const { ghiWPerM2, dniWPerM2, dhiWPerM2 } = irradiance;
    steps.set(startMs, {
      ghiWPerM2: Math.max(0, ghiWPerM2),
      ...(dniWPerM2 === undefined ? {} : { dniWPerM2: Math.max(0, dniWPerM2) }),
      ...(dhiWPerM2 === undefined ? {} : { dhiWPerM2: Math.max(0, dhiWPerM2) }),
      airC,
      windMPerS,
    });
  }
  const remarks = [
    clamped === 0 ? [] : `${clamped} negative irradiances taken as 0`,
    refused === 0 ? [] : `${refused} impossible values left out`,
  ].flat();
  return { stepMs, steps, remarks };
}

/** Weather at `atMs`; undefined in a gap. */
export function weatherIn({ stepMs, steps }: WeatherTable, atMs: number): Weather | undefined {
  const [first] = steps.keys();
  const phaseMs = (first ?? 0) % stepMs;
  return steps.get(Math.floor((atMs - phaseMs) / stepMs) * stepMs + phaseMs);
}
