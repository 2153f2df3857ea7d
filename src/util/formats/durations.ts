import { normalizeText } from './cells.ts';

/** Durations and times of day as seconds: 1:30:00, 9:30 PM, 2 days 01:30:00 (pandas), 1h 30min, PT1H30M (ISO 8601). */

/** The format of a cell with one colon, such as 12:30. */
export type Clock = 'h:mm' | 'm:ss';

const WITH_COLONS = /^(?:(\d+) days?,? )?(\d{1,4}):([0-5]\d)(?::([0-5]\d))?(?:[.,](\d+))?(?: ?([ap])\.?m\.?)?$/;
const WITH_UNITS =
  /^p?(?:(\d+) ?(?:d|days?) ?)?t?(?:(\d+) ?(?:h|hrs?|hours?) ?)?(?:(\d+) ?(?:m|mins?|minutes?) ?)?(?:(\d+(?:\.\d+)?) ?(?:s|secs?|seconds?))?$/;
/** A workbook stores a duration as a time after its epoch. */
const WORKBOOK_TIME = /^(?:1899-12-3[01]|1900-01-\d\d)(?:T[\d:]{8})?$/;
const WORKBOOK_EPOCH_MS = Date.UTC(1899, 11, 30);

const textOf = (cell: unknown): string =>
  typeof cell === 'string' && cell.length <= 40 ? normalizeText(cell).toLowerCase() : '';
const toSeconds = (...[days, hours, minutes, seconds]: readonly (string | number | undefined)[]): number =>
  ((Number(days ?? 0) * 24 + Number(hours ?? 0)) * 60 + Number(minutes ?? 0)) * 60 + Number(seconds ?? 0);

/** @returns seconds, or undefined if the cell is not a duration or a time of day */
export function parseDuration(cell: unknown, clock: Clock): number | undefined {
  if (typeof cell === 'string' && WORKBOOK_TIME.test(cell))
    return (Date.parse(cell.length > 10 ? `${cell}Z` : cell) - WORKBOOK_EPOCH_MS) / 1_000;
  const text = textOf(cell);
  const match = WITH_COLONS.exec(text);
  if (match === null) {
    const parts = /\d/.test(text) ? WITH_UNITS.exec(text) : null;
    return parts === null ? undefined : toSeconds(...parts.slice(1));
  }
  const [, days, first, second, third, fraction, half] = match;
  if (third === undefined && half === undefined && (clock === 'm:ss' || fraction !== undefined))
    return toSeconds(days, 0, first, `${second}.${fraction ?? 0}`);
  const hours = half === undefined ? first : (Number(first) % 12) + (half === 'p' ? 12 : 0);
  return toSeconds(days, hours, second, `${third ?? 0}.${fraction ?? 0}`);
}

/** Race times and track lengths omit zero hours (59:30 beside 1:02:10). Times of day omit zero seconds. */
export function clockOf(cells: readonly unknown[]): Clock {
  const matches = cells.flatMap((cell) => {
    const match = WITH_COLONS.exec(textOf(cell));
    return match === null ? [] : [{ first: Number(match[2]), hasThree: !!match[4], hasFraction: !!match[5] }];
  });
  const [short, long] = [matches.filter(({ hasThree }) => !hasThree), matches.filter(({ hasThree }) => hasThree)];
  const maxHours = long.reduce((max, { first }) => Math.max(max, first), -1);
  const omitsHours = long.length > 0 && short.some(({ first }) => first > Math.min(23, maxHours + 12));
  return omitsHours || short.some(({ hasFraction }) => hasFraction) ? 'm:ss' : 'h:mm';
}
