/** Time zones as files name them, and local times to instants. The zone rules are the platform's (Intl). */

const DAY_MS = 86_400_000;

/** Whether Intl knows the zone: an IANA name, or a fixed offset such as +01:00. */
export function isTimeZone(name: string): boolean {
  try {
    new Intl.DateTimeFormat('en', { timeZone: name });
    return true;
  } catch {
    return false;
  }
}

/**
 * Names of zones with daylight saving come first. European exports write CET for CET and CEST together; American
 * grid operators that write EST mean standard time all year.
 */
const NAMED_ZONES: readonly (readonly [RegExp, string])[] = [
  [/ (?:CES?T|MES?Z) /, 'Europe/Brussels'],
  [/ EES?T /, 'Europe/Athens'],
  [/ WET WEST /, 'Europe/Lisbon'],
  [/ BST /, 'Europe/London'],
  [/ (?:EDT|EPT) /, 'America/New_York'],
  [/ (?:CDT|CPT) /, 'America/Chicago'],
  [/ (?:MDT|MPT) /, 'America/Denver'],
  [/ (?:PDT|PPT) /, 'America/Los_Angeles'],
  [/ AEDT /, 'Australia/Sydney'],
  [/ EST /, '-05:00'],
  [/ MST /, '-07:00'],
  [/ PST /, '-08:00'],
  [/ AEST /, '+10:00'],
  [/ JST /, '+09:00'],
  [/ (?:UTC|GMT) /, 'UTC'],
];

/** @example zoneNamedIn('Datetime (UTC)') // 'UTC'; also time_utc, MTU (CET/CEST), GMT+1, Europe/Berlin */
export function zoneNamedIn(label: string): string | undefined {
  const text = label.slice(0, 200);
  const iana = /(?:Africa|America|Asia|Atlantic|Australia|Europe|Indian|Pacific|US|Etc)(?:\/[\w+-]+)+/i.exec(text)?.[0];
  if (iana !== undefined && isTimeZone(iana)) return iana;
  const words = ` ${text
    .replace(/([a-z])([A-Z])/g, '$1 $2')
    .toUpperCase()
    .replace(/[^A-Z]+/g, ' ')} `;
  const offsets = [...text.matchAll(/(?:^|UTC|GMT|\() ?([+−-]) ?(\d\d?)(?::?(\d\d))?(?!\d)/gi)];
  const named = NAMED_ZONES.find(([names]) => names.test(words))?.[1];
  // A label may have several offsets, as in "CET (UTC+1) / CEST (UTC+2)".
  if (offsets.length !== 1) return offsets.length > 1 && named === 'UTC' ? undefined : named;
  const [, sign, hours, minutes = '00'] = offsets[0]!;
  return fixedZone((sign === '+' ? 1 : -1) * (60 * Number(hours) + Number(minutes)));
}

/** @example fixedZone(-210) // '-03:30' */
export function fixedZone(offsetMinutes: number): string | undefined {
  if (!Number.isInteger(offsetMinutes) || Math.abs(offsetMinutes) > 14 * 60) return undefined;
  return `${offsetMinutes < 0 ? '-' : '+'}${new Date(Math.abs(offsetMinutes) * 60_000).toISOString().slice(11, 16)}`;
}

/**
 * The instants at which a zone's clocks show a time, earliest first: none in the hour that daylight saving skips, two
 * in the hour that it repeats.
 *
 * @param wallMs the local date and time, in milliseconds since 1970 as if they were UTC
 */
export type InstantsOf = (wallMs: number) => readonly number[];

export function instantsIn(timeZone: string): InstantsOf {
  const format = new Intl.DateTimeFormat('en-US', { timeZone, timeZoneName: 'longOffset' });
  const offsetMsAt = (atMs: number): number => {
    const [, sign, hours = 0, minutes = 0, seconds = 0] =
      /GMT([+−-])(\d\d):(\d\d)(?::(\d\d))?/.exec(format.format(atMs)) ?? [];
    return (sign === '+' ? 1_000 : -1_000) * (3_600 * Number(hours) + 60 * Number(minutes) + Number(seconds));
  };
  // Cache UTC offsets by day: Intl is slow, so it is called per row only around a daylight saving change.
  const offsetsByDay = new Map<number, readonly [before: number, after: number]>();
  return (wallMs) => {
    const day = Math.floor(wallMs / DAY_MS);
    const offsets = offsetsByDay.get(day) ?? [offsetMsAt((day - 1) * DAY_MS), offsetMsAt((day + 2) * DAY_MS)];
    offsetsByDay.set(day, offsets);
    if (offsets[0] === offsets[1]) return [wallMs - offsets[0]];
    return offsets.filter((offset) => offsetMsAt(wallMs - offset) === offset).map((offset) => wallMs - offset);
  };
}
