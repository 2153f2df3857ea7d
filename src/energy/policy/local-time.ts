import { type Hours, WEEKDAYS, type Weekday } from './policy-schema.ts';

/** A site's local time, including daylight saving time, as used for quiet hours. */

const formats = new Map<string, Intl.DateTimeFormat>();

function formatOf(timeZone: string): Intl.DateTimeFormat {
  const known = formats.get(timeZone);
  if (known !== undefined) return known;
  const made = new Intl.DateTimeFormat('en-GB', {
    timeZone,
    weekday: 'short',
    hour: '2-digit',
    minute: '2-digit',
    hourCycle: 'h23',
  });
  formats.set(timeZone, made);
  return made;
}

export interface LocalTime {
  readonly day: Weekday;
  /** Minutes since midnight on the wall clock. Values repeat when clocks go back. */
  readonly minute: number;
}

export function localTime(atMs: number, timeZone: string): LocalTime {
  const parts = Object.fromEntries(
    formatOf(timeZone)
      .formatToParts(atMs)
      .map(({ type, value }) => [type, value]),
  );
  return {
    day: parts.weekday!.toLowerCase().slice(0, 3) as Weekday,
    minute: 60 * Number(parts.hour) + Number(parts.minute),
  };
}

/** Formats local time as `07:41`. */
export function clockTime(atMs: number, timeZone: string): string {
  const { minute } = localTime(atMs, timeZone);
  return `${String(Math.floor(minute / 60)).padStart(2, '0')}:${String(minute % 60).padStart(2, '0')}`;
}

const minuteOf = (time: string): number => 60 * Number(time.slice(0, 2)) + Number(time.slice(3));
const dayBefore = (day: Weekday): Weekday => WEEKDAYS[(WEEKDAYS.indexOf(day) + 6) % 7]!;

/** Whether a local time is inside a window, which may cross midnight. Equal `from` and `to` mean a whole day. */
export function isWithin({ days = [...WEEKDAYS], from, to }: Hours, { day, minute }: LocalTime): boolean {
  const [begin, end] = [minuteOf(from), minuteOf(to)];
  if (begin < end) return days.includes(day) && minute >= begin && minute < end;
  return (days.includes(day) && minute >= begin) || (days.includes(dayBefore(day)) && minute < end);
}

const MINUTE_MS = 60_000;
const DAY_MINUTES = 24 * 60;
const WEEK_MINUTES = 7 * DAY_MINUTES;

/** End of the current run of adjoining windows, to the minute; null if they cover the whole week. */
export function endOf(hours: readonly Hours[], atMs: number, timeZone: string): number | null {
  const { day, minute } = localTime(atMs, timeZone);
  const start = DAY_MINUTES * WEEKDAYS.indexOf(day) + minute;
  const covered = weekOf(hours);
  for (let delta = 1; delta <= WEEK_MINUTES; delta++) {
    const at = (start + delta) % WEEK_MINUTES;
    if (covered[at] === 1) continue;
    const ms = (Math.floor(atMs / MINUTE_MS) + delta) * MINUTE_MS;
    // Correct for a daylight saving transition in between.
    const ahead = localTime(ms, timeZone).minute - (at % DAY_MINUTES);
    return ms - MINUTE_MS * (ahead > 720 ? ahead - DAY_MINUTES : ahead < -720 ? ahead + DAY_MINUTES : ahead);
  }
  return null;
}

/** A mask with one entry per minute of the week: 1 if a window covers it. */
function weekOf(hours: readonly Hours[]): Uint8Array {
  const week = new Uint8Array(WEEK_MINUTES);
  for (const { days = WEEKDAYS, from, to } of hours) {
    const [begin, end] = [minuteOf(from), minuteOf(to)];
    const length = begin < end ? end - begin : end + DAY_MINUTES - begin;
    for (const day of days) {
      const first = DAY_MINUTES * WEEKDAYS.indexOf(day) + begin;
      for (let i = 0; i < length; i++) week[(first + i) % WEEK_MINUTES] = 1;
    }
  }
  return week;
}
