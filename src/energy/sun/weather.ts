import { HelioError } from '../../util/errors.ts';
import { checkNumber } from './check.ts';

/**
 * Requires global irradiance, or both direct and diffuse; missing components are derived. NaN is rejected, never
 * treated as 0.
 */
export interface Weather {
  /** Global horizontal irradiance. */
  readonly ghiWPerM2?: number;
  /** Direct normal irradiance. */
  readonly dniWPerM2?: number;
  /** Diffuse horizontal irradiance. */
  readonly dhiWPerM2?: number;
  readonly airC: number;
  readonly windMPerS: number;
}

const IRRADIANCE = {
  min: 0,
  max: 2000,
  unit: 'W/m²',
  remedy: 'Omit unknown values. Slightly negative readings at night are a sensor offset: subtract it, or give 0.',
};
const AIR = {
  min: -90,
  max: 60,
  unit: '°C',
  remedy: 'Give the air temperature in degrees Celsius, and skip times that have none.',
};
const WIND = { min: 0, max: 120, unit: 'm/s', remedy: 'Give the wind speed in m/s, or 1 if it was not measured.' };

/** @throws HelioError HELIO-1009 naming the first invalid value */
export function checkWeather(weather: Weather): void {
  const { ghiWPerM2, dniWPerM2, dhiWPerM2, airC, windMPerS } = weather;
  if (ghiWPerM2 === undefined && (dniWPerM2 === undefined || dhiWPerM2 === undefined))
    throw new HelioError(
      'HELIO-1009',
      `The weather has ${dniWPerM2 !== undefined ? 'only dniWPerM2' : dhiWPerM2 !== undefined ? 'only dhiWPerM2' : 'no irradiance at all'}.`,
      'Give ghiWPerM2, or dniWPerM2 and dhiWPerM2. Without measurements, use clearSkyWeather().',
    );
  if (ghiWPerM2 !== undefined) checkNumber('HELIO-1009', 'ghiWPerM2', ghiWPerM2, IRRADIANCE);
  if (dniWPerM2 !== undefined) checkNumber('HELIO-1009', 'dniWPerM2', dniWPerM2, IRRADIANCE);
  if (dhiWPerM2 !== undefined) checkNumber('HELIO-1009', 'dhiWPerM2', dhiWPerM2, IRRADIANCE);
  checkNumber('HELIO-1009', 'airC', airC, AIR);
  checkNumber('HELIO-1009', 'windMPerS', windMPerS, WIND);
}
