import type { Origin } from '../figure.ts';
import { type Band, HOUR_MS, type Series } from '../series.ts';
import {
  clearSkyWeather,
  plantPower,
  type SolarPlant,
  type SolarSystem,
  solarPlant,
  sunPosition,
  type Weather,
} from '../sun/index.ts';
import type { Site } from './site-schema.ts';

/** Typical ratio of array power to inverter power (the PVWatts default). */
const DC_TO_AC = 1.2;
/** Lower bound of the default inverter size, for very small balcony systems. */
const MIN_INVERTER_W = 50;

/** The inverter's maximum AC power, as given or by default. */
export function inverterPowerW({ arrays, inverterW }: NonNullable<Site['solar']>): number {
  return inverterW ?? Math.max(MIN_INVERTER_W, arrays.reduce((sum, array) => sum + array.peakW, 0) / DC_TO_AC);
}

/** @returns undefined for a site without panels */
function solarSystemOf({ solar }: Site): SolarSystem | undefined {
  if (solar === undefined) return undefined;
  const { arrays, lossPercent, exportLimitW } = solar;
  return {
    arrays: arrays.map(({ module, horizonDeg, ...array }) => ({
      ...array,
      ...(module === undefined ? {} : { module }),
      ...(horizonDeg === undefined ? {} : { horizonDeg }),
    })),
    inverterW: inverterPowerW(solar),
    ...(lossPercent === undefined ? {} : { lossPercent }),
    ...(exportLimitW === undefined ? {} : { exportLimitW }),
  };
}

/** Weather at a given time; undefined if unknown. */
export type WeatherAt = (atMs: number) => Weather | undefined;

const AIR_C = 15;
const WIND_M_PER_S = 2;

/** The fraction of clear-sky irradiance: from the site file, or 0.7 if the file names a weather service. */
export const assumedCloudFactor = ({ weather }: Site): number =>
  weather.kind === 'clear-sky' ? weather.cloudFactor : 0.7;

const DAY_MS = 24 * HOUR_MS;

/** The last mean solar midnight, to the hour. */
export function solarDayStartMs({ location }: Site, atMs: number): number {
  const offsetMs = Math.round(location.longitudeDeg / 15) * HOUR_MS;
  return Math.floor((atMs + offsetMs) / DAY_MS) * DAY_MS - offsetMs;
}

/**
 * A pessimistic share of the solar power that a constant cloud factor predicts: the sine of the sun's elevation at noon.
 * One factor for the whole year errs most in winter, when a low sun meets more cloud, haze and shade.
 */
export function dullShareOf({ location }: Site, dayStartMs: number): number {
  const { apparentZenithDeg } = sunPosition(location, dayStartMs + DAY_MS / 2);
  return Math.max(0, Math.cos((apparentZenithDeg * Math.PI) / 180));
}

/** Clear-sky weather scaled by a constant cloud factor. */
export function assumedWeather({ location }: Site, cloudFactor: number): WeatherAt {
  return (atMs) => clearSkyWeather(location, atMs, AIR_C, WIND_M_PER_S, cloudFactor);
}

export const plantOf = (site: Site): SolarPlant | undefined => {
  const system = solarSystemOf(site);
  return system === undefined ? undefined : solarPlant(site.location, system);
};

/** @returns AC power, W; undefined where there is no weather */
export function modelledPvW(plant: SolarPlant, weatherAt: WeatherAt, atMs: number): number | undefined {
  const weather = weatherAt(atMs);
  return weather === undefined ? undefined : plantPower(plant, atMs, weather).acW;
}

/** Assumed relative error of a day-ahead solar forecast. */
export const DAY_AHEAD_ERROR = 0.25;
/** The z-score of the 90th percentile. */
const NORMAL_90 = 1.2816;

/** PV forecast in 15-minute steps; its prediction interval widens with lead time. `origin` is the weather's source. */
export function pvForecast(
  plant: SolarPlant,
  weatherAt: WeatherAt,
  fromMs: number,
  hours: number,
  origin: Origin,
): Band {
  const stepMs = HOUR_MS / 4;
  const startMs = Math.floor(fromMs / stepMs) * stepMs;
  const mid = new Float64Array(Math.ceil((hours * HOUR_MS) / stepMs));
  for (let i = 0; i < mid.length; i++)
    mid[i] = modelledPvW(plant, weatherAt, startMs + (i + 0.5) * stepMs) ?? Number.NaN;
  const band = (sign: 1 | -1): Series => ({
    startMs,
    stepMs,
    origin,
    values: mid.map((w, i) => Math.max(0, w * (1 + sign * NORMAL_90 * errorAfter(i / 4)))),
  });
  return { low: band(-1), mid: { startMs, stepMs, origin, values: mid }, high: band(1) };
}

/** Relative forecast error by lead time: 10 % at first (measured on Solcast data, ten cities), 25 % at six hours. */
const errorAfter = (hours: number): number => 0.1 + (DAY_AHEAD_ERROR - 0.1) * Math.min(1, hours / 6);
