import { sunPosition } from '../../../src/energy/sun/position.ts';

/**
 * The subsolar point as [longitude, latitude] in degrees. The sun's elevation at the pole is its declination, and its
 * hour angle at Greenwich gives the longitude.
 */
export function subsolarPoint(atMs: number): readonly [number, number] {
  const { hourAngleDeg } = sunPosition({ latitudeDeg: 0, longitudeDeg: 0, altitudeM: 0 }, atMs);
  const { zenithDeg } = sunPosition({ latitudeDeg: 90, longitudeDeg: 0, altitudeM: 0 }, atMs);
  return [-hourAngleDeg, 90 - zenithDeg];
}
