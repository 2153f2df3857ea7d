import { pressurePa } from './air.ts';
import { atan2Deg, cosDeg, sinDeg, tanDeg, wrapDeg } from './angles.ts';

/** A geographic location. */
export interface Place {
  /** Latitude, −90 to 90; north is positive. */
  readonly latitudeDeg: number;
  /** Longitude, −180 to 180; east is positive. */
  readonly longitudeDeg: number;
  /** Altitude above sea level. */
  readonly altitudeM: number;
}

export interface SunPosition {
  /** Zenith angle without atmospheric refraction. */
  readonly zenithDeg: number;
  /** Zenith angle with refraction, as used by the irradiance models. */
  readonly apparentZenithDeg: number;
  /** Clockwise from north: 90 is east, 180 south. At the poles it is relative to the given longitude. */
  readonly azimuthDeg: number;
  /** Angle since solar noon, −180 to 180, at 15° per hour. */
  readonly hourAngleDeg: number;
  /** Earth–sun distance, astronomical units. */
  readonly distanceAu: number;
}

export const DAY_MS = 86_400_000;

/** Terrestrial time − universal time, s: 57 in 1990, 69 in 2026. An error of 10 s shifts the sun by 0.0001°. */
const DELTA_T_S = 69;

/**
 * Default air temperature for refraction, °C. An error of 10 °C is 0.02° at the horizon, and below 0.001° above 20°
 * elevation.
 */
const MEAN_AIR_C = 12;

/**
 * Equatorial coordinates of the sun: Meeus, Astronomical Algorithms (1998), chapter 25 (0.01° accuracy); sidereal time
 * from chapter 12.
 */
function celestial(atMs: number) {
  const daysUt = atMs / DAY_MS + 2_440_587.5 - 2_451_545;
  const t = (daysUt + DELTA_T_S / 86_400) / 36_525;
  const meanLongitude = 280.46646 + t * (36_000.76983 + 0.0003032 * t);
  const anomaly = 357.52911 + t * (35_999.05029 - 0.0001537 * t);
  const eccentricity = 0.016708634 - t * (0.000042037 + 0.0000001267 * t);
  const centre =
    (1.914602 - t * (0.004817 + 0.000014 * t)) * sinDeg(anomaly) +
    (0.019993 - 0.000101 * t) * sinDeg(2 * anomaly) +
    0.000289 * sinDeg(3 * anomaly);
  const node = 125.04 - 1934.136 * t;
  const nutation = -0.00478 * sinDeg(node);
  const aberration = -0.00569;
  const longitude = meanLongitude + centre + aberration + nutation;
  const obliquity = 23.4392911 - 0.0130042 * t + 0.00256 * cosDeg(node);
  const siderealDeg =
    280.46061837 + 360.98564736629 * daysUt + 0.000387933 * (daysUt / 36_525) ** 2 + nutation * cosDeg(obliquity);
  const sinDeclination = sinDeg(obliquity) * sinDeg(longitude);
  return {
    rightAscensionDeg: atan2Deg(cosDeg(obliquity) * sinDeg(longitude), cosDeg(longitude)),
    sinDeclination,
    cosDeclination: Math.sqrt(1 - sinDeclination ** 2),
    siderealDeg,
    distanceAu: (1.000001018 * (1 - eccentricity ** 2)) / (1 + eccentricity * cosDeg(anomaly + centre)),
  };
}

/**
 * Solar position, within 0.01° of NREL's SPA from 1990 to 2060 (test/energy/sun/position.test.ts).
 *
 * @param atMs Unix time, ms
 * @param air conditions for refraction; default: the standard atmosphere at the location's altitude
 */
export function sunPosition(
  place: Place,
  atMs: number,
  air: { readonly pressurePa?: number; readonly airC?: number } = {},
): SunPosition {
  const { rightAscensionDeg, sinDeclination, cosDeclination, siderealDeg, distanceAu } = celestial(atMs);
  const hourAngleDeg = wrapDeg(siderealDeg + place.longitudeDeg - rightAscensionDeg + 180) - 180;
  const [sinLatitude, cosLatitude] = [sinDeg(place.latitudeDeg), cosDeg(place.latitudeDeg)];
  const cosHour = cosDeg(hourAngleDeg);
  const up = sinLatitude * sinDeclination + cosLatitude * cosDeclination * cosHour;
  const north = cosLatitude * sinDeclination - sinLatitude * cosDeclination * cosHour;
  const east = -cosDeclination * sinDeg(hourAngleDeg);
  const level = Math.hypot(north, east);
  // Topocentric correction; the horizontal parallax is 8.794″.
  const elevationDeg = atan2Deg(up, level) - (8.794 / 3600 / distanceAu) * level;
  return {
    zenithDeg: 90 - elevationDeg,
    apparentZenithDeg:
      90 -
      elevationDeg -
      refractionDeg(elevationDeg, air.pressurePa ?? pressurePa(place.altitudeM), air.airC ?? MEAN_AIR_C),
    azimuthDeg: wrapDeg(atan2Deg(east, north)),
    hourAngleDeg,
    distanceAu,
  };
}

/** True elevation of the sun's center at sunrise and sunset: 34′ of refraction plus 16′ of radius. */
export const RISE_ELEVATION_DEG = -0.8333;

/** Refraction correction of Sæmundsson (1986), as in Reda and Andreas (2004, equation 42); 0 after sunset. */
function refractionDeg(elevationDeg: number, pressure: number, airC: number): number {
  if (elevationDeg < RISE_ELEVATION_DEG) return 0;
  const standard = 1.02 / (60 * tanDeg(elevationDeg + 10.3 / (elevationDeg + 5.11)));
  return (pressure / 101_000) * (283 / (273 + airC)) * standard;
}
