import type { Origin } from '../figure.ts';
import { HOUR_MS, type Series } from '../series.ts';
import { clearSkyWeather, type Place, type Weather } from '../sun/index.ts';
import { noise, normalCdf, seedOf } from './noise.ts';

/** Parameters of the seeded synthetic weather model. All values are assumptions. */

interface ClimateFigures {
  /** Annual mean clear-sky index: global irradiance ÷ clear-sky irradiance. */
  readonly cloudFactor: number;
  /** Hour-to-hour autocorrelation of cloud cover. */
  readonly persistence: number;
  /** Offset from the latitude's mean air temperature. */
  readonly warmerC: number;
  /** Scale factor for the latitude's seasonal temperature swing. */
  readonly seasons: number;
  /** Amplitude of the daily temperature cycle. */
  readonly dayC: number;
  readonly windMPerS: number;
}

export const CLIMATES = {
  arid: { cloudFactor: 0.9, persistence: 0.97, warmerC: 3, seasons: 1, dayC: 7, windMPerS: 3.5 },
  mediterranean: { cloudFactor: 0.82, persistence: 0.96, warmerC: 1, seasons: 0.8, dayC: 5, windMPerS: 3 },
  continental: { cloudFactor: 0.7, persistence: 0.95, warmerC: 0, seasons: 1.2, dayC: 5, windMPerS: 3 },
  oceanic: { cloudFactor: 0.62, persistence: 0.94, warmerC: 3, seasons: 0.7, dayC: 3, windMPerS: 4 },
  tropical: { cloudFactor: 0.7, persistence: 0.85, warmerC: 0, seasons: 0.6, dayC: 4, windMPerS: 2.5 },
} as const satisfies Record<string, ClimateFigures>;
export type Climate = keyof typeof CLIMATES;

/** Clear-sky index under the thickest cloud. */
const DARKEST = 0.12;
const DAY_HOURS = 24;
const YEAR_HOURS = 8766;
/** Temperature peaks in late July (northern hemisphere), at 14:30 solar time. */
const WARMEST_DAY = 205;
const WARMEST_HOUR = 14.5;

/** The clear-sky index at a quantile of cloud cover (0 is clear), in a climate whose index has the given mean. */
export function cloudFactorAt(mean: number, quantile: number): number {
  if (mean <= DARKEST) return mean;
  // For uniform u, u^p has mean 1/(p+1). Choose p to match the climate's mean.
  return 1 - (1 - DARKEST) * quantile ** ((1 - DARKEST) / (1 - mean) - 1);
}

export interface SkyOptions {
  readonly climate: Climate;
  readonly seed: number;
}

/** Hourly weather without solar geometry. Pass its values to clearSkyWeather() to get irradiance. */
export interface Sky {
  /** Clear-sky index, 0.12 to 1. */
  readonly cloudFactor: Series;
  readonly airC: Series;
  readonly windMPerS: Series;
}

/**
 * Synthetic cloud cover, air temperature and wind. A value depends only on the location, the options and the hour.
 *
 * @returns whole hours covering `fromMs` to `toMs`
 */
export function syntheticSky(place: Place, { climate, seed }: SkyOptions, fromMs: number, toMs: number): Sky {
  const figures: ClimateFigures = CLIMATES[climate];
  const firstHour = Math.floor(fromMs / HOUR_MS);
  const hours = Math.max(0, Math.ceil(toMs / HOUR_MS) - firstHour);
  const own = seedOf(`${place.latitudeDeg.toFixed(3)} ${place.longitudeDeg.toFixed(3)}`, seed);
  const clouds = noise(own, 1, figures.persistence, firstHour, hours);
  const warmth = noise(own, 2, 0.985, firstHour, hours);
  const gusts = noise(own, 3, 0.9, firstHour, hours);

  const latitude = Math.abs(place.latitudeDeg);
  const meanC = 27.5 - 0.0085 * latitude * latitude + figures.warmerC - 0.0065 * place.altitudeM;
  const seasonC = 0.2 * latitude * figures.seasons * (place.latitudeDeg < 0 ? -1 : 1);
  for (let i = 0; i < hours; i++) {
    const middle = firstHour + i + 0.5;
    const factor = cloudFactorAt(figures.cloudFactor, normalCdf(clouds[i]!));
    const season = Math.cos((2 * Math.PI * (middle - WARMEST_DAY * DAY_HOURS)) / YEAR_HOURS);
    const day = Math.cos((2 * Math.PI * (middle + place.longitudeDeg / 15 - WARMEST_HOUR)) / DAY_HOURS);
    clouds[i] = factor;
    // Clouds damp the daily temperature cycle.
    warmth[i] = meanC + seasonC * season + figures.dayC * day * (0.4 + 0.6 * factor) + 3 * warmth[i]!;
    // Rayleigh distribution with the climate's mean wind speed.
    const calm = Math.max(1e-9, 1 - normalCdf(gusts[i]!));
    gusts[i] = figures.windMPerS * (2 / Math.sqrt(Math.PI)) * Math.sqrt(-Math.log(calm));
  }
  const origin: Origin = { quality: 'modelled', method: `synthetic ${climate} weather, seed ${seed}` };
  const series = (values: Float64Array): Series => ({
    startMs: firstHour * HOUR_MS,
    stepMs: HOUR_MS,
    values,
    origin,
  });
  return { cloudFactor: series(clouds), airC: series(warmth), windMPerS: series(gusts) };
}

/** Weather at `atMs`; undefined if `sky` does not cover that time. */
export function weatherUnder(sky: Sky, place: Place, atMs: number): Weather | undefined {
  const { startMs, stepMs } = sky.cloudFactor;
  const i = Math.floor((atMs - startMs) / stepMs);
  const factor = sky.cloudFactor.values[i];
  if (factor === undefined || Number.isNaN(factor)) return undefined;
  return clearSkyWeather(place, atMs, sky.airC.values[i]!, sky.windMPerS.values[i]!, factor);
}
