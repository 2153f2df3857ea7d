import { cosDeg } from './angles.ts';
import { checkNumber } from './check.ts';
import { ineichenPerez } from './clear-sky.ts';
import { erbsDiffuseShare, extraterrestrialWPerM2 } from './irradiance.ts';
import { type Place, sunPosition } from './position.ts';
import { checkMoment, checkPlace } from './system.ts';
import { checkWeather, type Weather } from './weather.ts';

/**
 * Fallback weather: Ineichen–Perez clear-sky irradiance at Linke turbidity 3, scaled by `cloudFactor`. As the factor
 * falls, the diffuse fraction moves from its clear-sky value toward that of the Erbs model.
 *
 * @param cloudFactor global irradiance ÷ clear-sky irradiance, 0 to 1; 0.7 is the annual mean in Central Europe
 */
export function clearSkyWeather(
  place: Place,
  atMs: number,
  airC: number,
  windMPerS: number,
  cloudFactor: number,
): Weather {
  checkPlace(place);
  checkMoment(atMs);
  checkNumber('HELIO-1009', 'cloudFactor', cloudFactor, {
    min: 0,
    max: 1,
    unit: '(a share)',
    remedy: 'Give a share of clear-sky irradiance: 1 without clouds, 0.7 as an annual mean, 0.2 in rain.',
  });
  const { apparentZenithDeg } = sunPosition(place, atMs);
  const extra = extraterrestrialWPerM2(atMs);
  const clear = ineichenPerez(apparentZenithDeg, place.altitudeM, extra);
  const ghi = clear.ghiWPerM2 * cloudFactor;
  const clearShare = clear.ghiWPerM2 === 0 ? 1 : clear.dhiWPerM2 / clear.ghiWPerM2;
  const cloudy = Math.max(0, erbsDiffuseShare(ghi, apparentZenithDeg, extra) - clearShare);
  const dhi = ghi * (clearShare + (1 - cloudFactor) * cloudy);
  const weather = {
    ghiWPerM2: ghi,
    dniWPerM2: ghi === 0 ? 0 : (ghi - dhi) / cosDeg(apparentZenithDeg),
    dhiWPerM2: dhi,
    airC,
    windMPerS,
  };
  checkWeather(weather);
  return weather;
}
