/** `heliotrope/sun`: solar position, irradiance and PV power models. Pure, with no dependencies. */
export { HelioError } from '../../util/errors.ts';
export { pressurePa, relativeAirMass } from './air.ts';
export { CELL_MODELS, type CellModel, cellTemperatureC, FAIMAN } from './cell-temperature.ts';
export { DEFAULT_LINKE_TURBIDITY, haurwitzWPerM2, type Irradiance, ineichenPerez } from './clear-sky.ts';
export { clearSkyWeather } from './clear-sky-weather.ts';
export { exportWithin, type InverterPower, inverterPower } from './inverter.ts';
export { completeIrradiance, erbsDiffuseShare, extraterrestrialWPerM2 } from './irradiance.ts';
export { combinedLossPercent, DEFAULT_LOSS_PERCENT, dcPowerW, LOSSES_PERCENT, PER_DEGREE } from './panel.ts';
export {
  ALBEDO,
  ashraeIncidenceFactor,
  effectiveWPerM2,
  glassIncidenceFactor,
  horizonAtDeg,
  onPlane,
  type Plane,
  type PlaneIrradiance,
  planeOf,
  skyViewShare,
  totalWPerM2,
} from './plane.ts';
export { type Place, type SunPosition, sunPosition } from './position.ts';
export { plantPower, pvPower, type SolarPlant, type SolarPower, solarPlant } from './power.ts';
export {
  checkPlace,
  checkSystem,
  MODULES,
  MOUNTINGS,
  type Module,
  type Mounting,
  type SolarArray,
  type SolarSystem,
} from './system.ts';
export { type SunTimes, sunTimes } from './times.ts';
export { checkWeather, type Weather } from './weather.ts';
