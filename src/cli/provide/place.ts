import { HelioError } from '../../errors.ts';
import { parseDegrees } from './quantities.ts';
import { findTown } from './towns.ts';

/** An answer to "where is the home?". Only a town has a label and a time zone; a single number is a latitude. */
export interface Place {
  readonly latitudeDeg: number;
  readonly longitudeDeg?: number;
  readonly timeZone?: string;
  readonly label?: string;
}

const DEGREES = String.raw`([-+−]?\d+(?:[.,]\d+)?)°?`;
const COORDINATES = new RegExp(String.raw`^${DEGREES}(?:[\s,;]+${DEGREES})?$`);

/**
 * @param text `Berlin`, `Perth, GB`, `52.5, 13.4` or `52.5`
 * @throws HelioError HELIO-1006
 */
export function parsePlace(flag: string, text: string, preferredTimeZone: string): Place {
  const [, latitude, longitude] = COORDINATES.exec(text.trim().replaceAll('−', '-')) ?? [];
  if (latitude !== undefined)
    return {
      latitudeDeg: parseDegrees(flag, latitude, 90),
      ...(longitude === undefined ? {} : { longitudeDeg: parseDegrees(flag, longitude, 180) }),
    };
  const town = findTown(text, preferredTimeZone);
  if (town !== undefined) return town;
  throw new HelioError(
    'HELIO-1006',
    `${flag} ${text} is not in the list of towns.`,
    'Give a nearby town with more than 50,000 inhabitants, or latitude and longitude like 52.5, 13.4.',
  );
}
