import { atan2Deg, cosDeg, sinDeg, wrapDeg } from './angles.ts';
import type { Irradiance } from './clear-sky.ts';
import type { SunPosition } from './position.ts';

/** Horizon elevation at an azimuth, degrees. */
export function horizonAtDeg(horizonDeg: readonly number[], azimuthDeg: number): number {
  const sector = Math.floor((wrapDeg(azimuthDeg) / 360) * horizonDeg.length);
  return horizonDeg[Math.min(sector, horizonDeg.length - 1)]!;
}

const DIRECTIONS = 720;

/**
 * Sky view factor of a tilted plane under an isotropic sky; (1 + cos tilt) / 2 for an unobstructed horizon.
 * Obstructions count as dark. Dozier and Frew (1990, equation 7b).
 */
export function skyViewShare(tiltDeg: number, azimuthDeg: number, horizonDeg: readonly number[]): number {
  const [sinTilt, cosTilt] = [sinDeg(tiltDeg), cosDeg(tiltDeg)];
  let sum = 0;
  for (let i = 0; i < DIRECTIONS; i++) {
    const direction = ((i + 0.5) * 360) / DIRECTIONS;
    const facing = sinTilt * cosDeg(direction - azimuthDeg);
    // The plane blocks the sky behind it, acting as a raised horizon.
    const ownDeg = facing >= 0 ? 90 : atan2Deg(cosTilt, -facing);
    const downToDeg = Math.min(ownDeg, 90 - horizonAtDeg(horizonDeg, direction));
    const sin = sinDeg(downToDeg);
    sum += cosTilt * sin ** 2 + facing * ((downToDeg * Math.PI) / 180 - sin * cosDeg(downToDeg));
  }
  return sum / DIRECTIONS;
}

/** Precomputed geometry of a tilted plane. */
export interface Plane {
  readonly tiltDeg: number;
  readonly azimuthDeg: number;
  readonly horizonDeg: readonly number[] | undefined;
  /** Sky view factor; see `skyViewShare`. */
  readonly skyShare: number;
  /** Ground view factor. */
  readonly groundShare: number;
}

export const planeOf = (tiltDeg: number, azimuthDeg: number, horizonDeg?: readonly number[]): Plane => ({
  tiltDeg,
  azimuthDeg,
  horizonDeg,
  skyShare: horizonDeg === undefined ? (1 + cosDeg(tiltDeg)) / 2 : skyViewShare(tiltDeg, azimuthDeg, horizonDeg),
  groundShare: (1 - cosDeg(tiltDeg)) / 2,
});

/** Plane-of-array irradiance by component, W/m². */
export interface PlaneIrradiance {
  /** Direct beam. */
  readonly beamWPerM2: number;
  /** Circumsolar diffuse light, which the horizon blocks together with the beam. */
  readonly circumsolarWPerM2: number;
  /** Isotropic sky diffuse light. */
  readonly skyWPerM2: number;
  readonly groundWPerM2: number;
  /** Cosine of the angle of incidence; 0 if the sun is behind the plane. */
  readonly cosIncidence: number;
}

/** Ground albedo (the PVWatts default, typical of grass). */
export const ALBEDO = 0.2;

/** sin 1°. Bounds the circumsolar term near the horizon. */
const MIN_COS_ZENITH = 0.01745;

/**
 * Transposes irradiance onto a tilted plane. Hay and Davies (1980). The horizon blocks beam and circumsolar light;
 * isotropic light is scaled by the sky view factor.
 */
export function onPlane(plane: Plane, sun: SunPosition, light: Irradiance, extraWPerM2: number): PlaneIrradiance {
  const cosZenith = cosDeg(sun.apparentZenithDeg);
  const cosIncidence = Math.max(
    0,
    cosDeg(plane.tiltDeg) * cosZenith +
      sinDeg(plane.tiltDeg) * sinDeg(sun.apparentZenithDeg) * cosDeg(sun.azimuthDeg - plane.azimuthDeg),
  );
  const anisotropy = Math.min(1, light.dniWPerM2 / extraWPerM2);
  const seen =
    plane.horizonDeg === undefined || 90 - sun.apparentZenithDeg > horizonAtDeg(plane.horizonDeg, sun.azimuthDeg);
  return {
    beamWPerM2: seen ? light.dniWPerM2 * cosIncidence : 0,
    circumsolarWPerM2: seen ? (light.dhiWPerM2 * anisotropy * cosIncidence) / Math.max(cosZenith, MIN_COS_ZENITH) : 0,
    skyWPerM2: light.dhiWPerM2 * (1 - anisotropy) * plane.skyShare,
    groundWPerM2: light.ghiWPerM2 * ALBEDO * plane.groundShare,
    cosIncidence,
  };
}

export const totalWPerM2 = (light: PlaneIrradiance): number =>
  light.beamWPerM2 + light.circumsolarWPerM2 + light.skyWPerM2 + light.groundWPerM2;

/** Refractive index, extinction coefficient (1/m) and thickness (m) of uncoated module glass. */
const GLASS = { refraction: 1.526, extinctionPerM: 4, thicknessM: 0.002 };

/**
 * Physical incidence angle modifier: transmittance relative to normal incidence, by the laws of Snell, Fresnel and
 * Bouguer (De Soto et al. 2006). Used by {@link effectiveWPerM2}.
 */
export function glassIncidenceFactor(cosIncidence: number): number {
  if (cosIncidence <= 0) return 0;
  const { refraction, extinctionPerM, thicknessM } = GLASS;
  const cosInside = Math.sqrt(1 - (1 - cosIncidence ** 2) / refraction ** 2);
  const across = ((cosIncidence - refraction * cosInside) / (cosIncidence + refraction * cosInside)) ** 2;
  const along = ((cosInside - refraction * cosIncidence) / (cosInside + refraction * cosIncidence)) ** 2;
  const passed = (1 - (across + along) / 2) * Math.exp((-extinctionPerM * thicknessM) / cosInside);
  const straight = (1 - ((refraction - 1) / (refraction + 1)) ** 2) * Math.exp(-extinctionPerM * thicknessM);
  return passed / straight;
}

/** ASHRAE incidence angle modifier, for comparison with tools that use it. Souka and Safwat (1966). */
export const ashraeIncidenceFactor = (cosIncidence: number, b = 0.05): number =>
  cosIncidence <= 0 ? 0 : Math.max(0, 1 - b * (1 / cosIncidence - 1));

/**
 * Irradiance that reaches the cells. As in PVWatts, the incidence angle modifier applies only to the beam. Reflection
 * of diffuse light is nearly constant and is covered by the system loss factor.
 */
export const effectiveWPerM2 = (light: PlaneIrradiance): number =>
  light.beamWPerM2 * glassIncidenceFactor(light.cosIncidence) +
  light.circumsolarWPerM2 +
  light.skyWPerM2 +
  light.groundWPerM2;
