import { findTown } from '../../energy/provider/setup/towns.ts';
import { HelioError } from '../../util/errors.ts';
import { parseDegrees } from './quantities.ts';

/** A parsed home location. Only a town has a label and a time zone; a single number is a latitude. */
export interface HomeLocationAnswer {
  readonly latitudeDeg: number;
  readonly longitudeDeg?: number;
  readonly timeZone?: string;
  readonly label?: string;
}

const DEGREES = String.raw`([-+]?\d{1,3}(?:[.,]\d+)?)°?`;
const COORDINATES = new RegExp(String.raw`^${DEGREES}(?:\s*([NS]))?(?:[\s,;]+${DEGREES}(?:\s*([EW]))?)?$`, 'i');

const signed = (degrees: number, hemisphere = ''): number => (/[SW]/i.test(hemisphere) ? -Math.abs(degrees) : degrees);

/** Parses `Berlin`, `Perth, GB`, `52.5, 13.4`, `40.7 N, 74 W` or `52.5`. Throws HELIO-1006 otherwise. */
export function parsePlace(flag: string, text: string, preferredTimeZone: string): HomeLocationAnswer {
  const [, latitude, northSouth, longitude, eastWest] = COORDINATES.exec(text.trim().replaceAll('−', '-')) ?? [];
  if (latitude !== undefined)
    return {
      latitudeDeg: signed(parseDegrees(flag, latitude, 90), northSouth),
      ...(longitude === undefined ? {} : { longitudeDeg: signed(parseDegrees(flag, longitude, 180), eastWest) }),
    };
  // `Berlin Germany`, without the comma.
  const town =
    findTown(text, preferredTimeZone) ?? findTown(text.trim().replace(/\s+(\S+)$/, ',$1'), preferredTimeZone);
  if (town !== undefined) return town;
  const namesake = text.includes(',') ? findTown(text.split(',')[0]!, preferredTimeZone) : undefined;
  throw new HelioError(
    'HELIO-1006',
    `${flag} ${text} is not in the list of towns${namesake === undefined ? '' : `, but ${namesake.label} is`}.`,
    'Use a nearby town with more than 50,000 inhabitants, or latitude and longitude such as 52.5, 13.4.',
  );
}

/** No inhabited place is more than about three hours from the solar time of its zone. */
const MAX_SOLAR_OFFSET_H = 4;

/** A warning for a longitude far from its time zone, which usually means a missing minus sign. */
export function longitudeWarning(longitudeDeg: number, timeZone: string): string | undefined {
  const offset = new Intl.DateTimeFormat('en', { timeZone, timeZoneName: 'longOffset' }).format(Date.UTC(2025, 0));
  const [, hours = '0'] = /GMT([-+]\d\d)/.exec(offset) ?? [];
  const apartH = Math.abs(longitudeDeg / 15 - Number(hours)) % 24;
  // UTC is exempt from the check, because servers use it wherever they are.
  if (/UTC$/.test(timeZone) || Math.min(apartH, 24 - apartH) <= MAX_SOLAR_OFFSET_H) return undefined;
  return `Check this: longitude ${longitudeDeg} is far from the time zone ${timeZone}. West is negative. Correct either one in site.yaml.`;
}
