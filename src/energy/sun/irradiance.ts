import { cosDeg } from './angles.ts';
import { DARK, type Irradiance } from './clear-sky.ts';
import { DAY_MS, type SunPosition } from './position.ts';
import type { Weather } from './weather.ts';

/** Extraterrestrial normal irradiance, W/m². Spencer (1971), with a solar constant of 1366.1 W/m². */
export function extraterrestrialWPerM2(atMs: number): number {
  const at = new Date(atMs);
  const day = Math.floor((atMs - Date.UTC(at.getUTCFullYear(), 0, 1)) / DAY_MS);
  const b = (2 * Math.PI * day) / 365;
  return (
    1366.1 *
    (1.00011 + 0.034221 * Math.cos(b) + 0.00128 * Math.sin(b) + 0.000719 * Math.cos(2 * b) + 7.7e-5 * Math.sin(2 * b))
  );
}

/** Above this zenith angle, direct normal irradiance cannot be derived reliably, so all light counts as diffuse. */
const MAX_DIRECT_ZENITH_DEG = 87;
const MIN_COS_ZENITH = 0.065;

/**
 * Diffuse fraction of global irradiance, from the clearness index. Erbs, Klein and Duffie (1982).
 *
 * @param extraWPerM2 see {@link extraterrestrialWPerM2}
 */
export function erbsDiffuseShare(ghiWPerM2: number, apparentZenithDeg: number, extraWPerM2: number): number {
  const cosZenith = Math.max(MIN_COS_ZENITH, cosDeg(apparentZenithDeg));
  const kt = Math.min(1, ghiWPerM2 / (extraWPerM2 * cosZenith));
  if (kt <= 0.22) return 1 - 0.09 * kt;
  if (kt > 0.8) return 0.165;
  return 0.9511 + kt * (-0.1604 + kt * (4.388 + kt * (-16.638 + kt * 12.336)));
}

/** End of civil twilight. Irradiance measured at night is sensor offset or artificial light. */
const NIGHT_ZENITH_DEG = 96;

/**
 * Completes global, direct and diffuse irradiance. Any two determine the third; global alone is split with the Erbs
 * model. Direct irradiance is ignored while the sun is down.
 *
 * @param weather already validated by `checkWeather`
 */
export function completeIrradiance(weather: Weather, sun: SunPosition, extraWPerM2: number): Irradiance {
  const { ghiWPerM2: ghi, dniWPerM2: dni, dhiWPerM2: dhi } = weather;
  const zenithDeg = sun.apparentZenithDeg;
  if (zenithDeg > NIGHT_ZENITH_DEG) return DARK;
  const cosZenith = Math.max(0, cosDeg(zenithDeg));
  const diffuse =
    dhi ??
    (dni === undefined ? ghi! * erbsDiffuseShare(ghi!, zenithDeg, extraWPerM2) : Math.max(0, ghi! - dni * cosZenith));
  if (dni !== undefined) {
    const direct = cosZenith === 0 ? 0 : dni;
    return { ghiWPerM2: ghi ?? direct * cosZenith + diffuse, dniWPerM2: direct, dhiWPerM2: diffuse };
  }
  if (zenithDeg > MAX_DIRECT_ZENITH_DEG) return { ghiWPerM2: ghi!, dniWPerM2: 0, dhiWPerM2: ghi! };
  const direct = Math.min(extraWPerM2, Math.max(0, ghi! - diffuse) / cosZenith);
  return { ghiWPerM2: ghi!, dniWPerM2: direct, dhiWPerM2: Math.max(0, ghi! - direct * cosZenith) };
}
