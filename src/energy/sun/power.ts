import { CELL_MODELS, type CellModel, cellTemperatureC } from './cell-temperature.ts';
import { inverterPower } from './inverter.ts';
import { completeIrradiance, extraterrestrialWPerM2 } from './irradiance.ts';
import { DEFAULT_LOSS_PERCENT, dcPowerW, PER_DEGREE } from './panel.ts';
import { effectiveWPerM2, onPlane, type Plane, planeOf, totalWPerM2 } from './plane.ts';
import { type Place, type SunPosition, sunPosition } from './position.ts';
import { checkMoment, checkPlace, checkSystem, type SolarSystem } from './system.ts';
import { checkWeather, type Weather } from './weather.ts';

/** Power of a solar system at one moment. */
export interface SolarPower {
  /** DC power of all arrays, after system losses. */
  readonly dcW: number;
  readonly acW: number;
  /** AC-equivalent power lost to inverter clipping. Only a DC-coupled battery could use it. */
  readonly clippedW: number;
  /** Plane-of-array irradiance of each array, before reflection losses. */
  readonly poaWPerM2: readonly number[];
}

/** A validated PV system at a location, with precomputed constants. */
export interface SolarPlant {
  readonly place: Place;
  readonly inverterW: number;
  readonly arrays: readonly {
    readonly plane: Plane;
    /** Rated DC power of the array after system losses, W. */
    readonly peakW: number;
    readonly perDegree: number;
    readonly cell: CellModel;
  }[];
}

/**
 * Validates and prepares a system for repeated calls of {@link plantPower}.
 *
 * @throws HelioError HELIO-1008 for invalid coordinates, sizes or angles, or a power that seems to be in kW
 */
export function solarPlant(place: Place, system: SolarSystem): SolarPlant {
  checkPlace(place);
  checkSystem(system);
  const lossFactor = 1 - (system.lossPercent ?? DEFAULT_LOSS_PERCENT) / 100;
  return {
    place,
    inverterW: system.inverterW,
    arrays: system.arrays.map(({ peakW, tiltDeg, azimuthDeg, horizonDeg, mounting, module }) => ({
      plane: planeOf(tiltDeg, azimuthDeg, horizonDeg),
      peakW: peakW * lossFactor,
      perDegree: PER_DEGREE[module ?? 'standard'],
      cell: CELL_MODELS[mounting],
    })),
  };
}

/**
 * Power of a prepared system at one moment.
 *
 * @param sun solar position at the plant's location and `atMs`; nearby plants can share it
 * @throws HelioError HELIO-1008 for an invalid time, HELIO-1009 for invalid weather
 */
export function plantPower(
  plant: SolarPlant,
  atMs: number,
  weather: Weather,
  sun: SunPosition = sunPosition(plant.place, atMs),
): SolarPower {
  checkMoment(atMs);
  checkWeather(weather);
  const extra = extraterrestrialWPerM2(atMs);
  const light = completeIrradiance(weather, sun, extra);
  const poaWPerM2: number[] = [];
  let dcW = 0;
  for (const { plane, peakW, perDegree, cell } of plant.arrays) {
    const onArray = onPlane(plane, sun, light, extra);
    const poa = totalWPerM2(onArray);
    const cellC = cellTemperatureC(cell, poa, weather.airC, weather.windMPerS);
    poaWPerM2.push(poa);
    dcW += dcPowerW(peakW, effectiveWPerM2(onArray), cellC, perDegree);
  }
  return { dcW, ...inverterPower(dcW, plant.inverterW), poaWPerM2 };
}

/**
 * Power of a PV system at one moment. The model chain is solar position, Hay–Davies transposition, incidence angle
 * losses, SAPM or Faiman cell temperature, and PVWatts v5.
 *
 * @param atMs Unix time, ms; use the midpoint for an hourly mean
 * @throws HelioError HELIO-1008 for an invalid location, time or system, HELIO-1009 for invalid weather
 */
export const pvPower = (place: Place, system: SolarSystem, atMs: number, weather: Weather): SolarPower =>
  plantPower(solarPlant(place, system), atMs, weather);
