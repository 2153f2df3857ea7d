import { HelioError } from '../../util/errors.ts';
import {
  type DateOrder,
  type DateTime,
  dateOrderOf,
  evidentDateOrder,
  parseDateTime,
} from '../../util/formats/dates.ts';
import { counted, quoted, type Source } from '../../util/formats/problems.ts';
import { type InstantsOf, instantsIn } from '../../util/formats/time-zones.ts';
import type { TimeColumn } from './time-column.ts';

/** Turns the times of an energy series into instants: order of day and month, time zone, daylight saving. */

export interface RowTimeOptions {
  readonly source: Source;
  readonly stepMs: number;
  readonly dates?: DateOrder | undefined;
  /** The file's zone, if the site file gives one. It overrides the column's name, but not a zone in a cell. */
  readonly timeZone?: string | undefined;
  /** The site's time zone, assumed if neither the file nor its settings name one. */
  readonly siteTimeZone?: string | undefined;
  /** Describes a row's location for error messages, such as "prices.csv, line 3". */
  readonly placeOf: (row: number) => string;
  /** Whether a row has a value other than 0. Exports fill the skipped hour with gaps or zeros. */
  readonly hasData: (row: number) => boolean;
}

export interface RowTime {
  readonly row: number;
  readonly startMs: number;
  /** The row's duration; set if the row has both a start and an end time. */
  readonly lengthMs: number | undefined;
}

const MINUTE_MS = 60_000;
const DAY_MS = 86_400_000;

/** The rows that have a time, in no particular order. Throws for an invalid or ambiguous time. */
export function rowTimes(column: TimeColumn, options: RowTimeOptions, notices: string[]): readonly RowTime[] {
  const { source, stepMs, placeOf, hasData } = options;
  const order = orderOf(column, options, notices);
  const written = column.times.flatMap(({ start: text, end, zone }, row) => {
    if (text === '' && !hasData(row)) return [];
    const start = parseDateTime(text, order);
    if (start !== undefined) return [{ row, text, start, end: parseDateTime(end, order), zone }];
    throw new HelioError(
      source.code,
      `${placeOf(row)}: ${quoted(text)} is not a valid date and time.`,
      'Check that the day exists, and write it like 2026-06-20 18:00 or 2026-06-20T18:00Z.',
    );
  });
  if (written.length < column.times.length)
    notices.push(`Skipped ${counted(column.times.length - written.length, 'row')} without a time or a value.`);
  const local = written.filter(({ start, zone }) => start.offsetMinutes === undefined && zone === undefined);
  const fileZone = local.length === 0 ? 'UTC' : zoneOfFile(column, options, local[0]!, local.length, notices);
  const isZoneAssumed = options.timeZone === undefined && column.zone === undefined;
  const zones = new Map<string, InstantsOf>();
  const instantsOf = ({ wallMs, offsetMinutes }: DateTime, zone = fileZone): readonly number[] => {
    if (offsetMinutes !== undefined) return [wallMs - offsetMinutes * MINUTE_MS];
    if (!zones.has(zone)) zones.set(zone, instantsIn(zone));
    return zones.get(zone)!(wallMs);
  };
  const shiftMs = marksEnds(local, options, notices) ? stepMs : 0;
  const trend = written.reduce(
    (sum, { start }, i) => sum + Math.sign(start.wallMs - (written[i - 1]?.start ?? start).wallMs),
    0,
  );
  if (trend < 0) written.reverse();
  const lastRowAt = new Map(written.map(({ row, start }) => [start.wallMs, row]));

  const times: RowTime[] = [];
  const repeats = new Set<number>();
  let [skipped, repeated] = [0, 0];
  for (const { row, text, start, end, zone } of written) {
    const wallMs = start.wallMs - shiftMs;
    const previous = times.at(-1);
    const [first, second] = instantsOf({ ...start, wallMs }, zone);
    // A series has a fixed step, so daily rows all begin at the same UTC time, even across daylight saving changes.
    if (stepMs === DAY_MS && start.offsetMinutes === undefined && previous !== undefined) {
      const days = Math.round(((first ?? wallMs) - previous.startMs) / DAY_MS);
      times.push({ row, startMs: previous.startMs + days * DAY_MS, lengthMs: undefined });
    } else if (first === undefined) {
      if (isZoneAssumed && zone === undefined && hasData(row))
        throw new HelioError(
          source.code,
          `${placeOf(row)}: ${quoted(text)} does not exist in ${fileZone}, because daylight saving skips that hour.`,
          `Set timeZone beside path: UTC or an offset such as "+01:00" if the file ignores daylight saving, or ${fileZone} to skip such rows.`,
        );
      skipped++;
    } else {
      // In the hour that daylight saving repeats, a time listed once is the later instant if the row above is past it.
      const isPast = previous !== undefined && previous.startMs > first && lastRowAt.get(start.wallMs) === row;
      const isSecond = second !== undefined && (repeats.has(first) || isPast || column.times[row]!.isSecondPass);
      if (second !== undefined) {
        repeats.add(first);
        repeated++;
      }
      const startMs = isSecond ? second : first;
      const lengths =
        end === undefined ? [] : [end.wallMs - wallMs, ...instantsOf(end, zone).map((ms) => ms - startMs)];
      // Take the shorter interval length: across a daylight saving change, one candidate is an hour too long.
      const lengthMs = Math.min(...lengths.filter((ms) => ms > 0));
      times.push({ row, startMs, lengthMs: Number.isFinite(lengthMs) ? lengthMs : undefined });
    }
  }
  if (skipped > 0) notices.push(`Skipped ${counted(skipped, 'row')} in the hour that daylight saving skips.`);
  if (repeated > 0)
    notices.push(`Placed ${counted(repeated, 'row')} in the hour that daylight saving repeats, by the order of rows.`);
  return times;
}

function zoneOfFile(
  { zone }: TimeColumn,
  { source, timeZone, siteTimeZone, placeOf }: RowTimeOptions,
  example: { readonly row: number; readonly text: string },
  count: number,
  notices: string[],
): string {
  if (timeZone !== undefined) return timeZone;
  if (zone?.name === 'UTC') return zone.name;
  const name = zone?.name ?? siteTimeZone;
  if (name === undefined)
    throw new HelioError(
      source.code,
      `${placeOf(example.row)}: ${quoted(example.text)} has no time zone.`,
      'Set timeZone beside path, such as UTC or Europe/Berlin.',
    );
  notices.push(
    `Read ${counted(count, 'time')} without a zone in ${name}, from ${zone?.from ?? 'location.timeZone'}; timeZone beside path overrides that.`,
  );
  return name;
}

/** Meters that count hours from 01:00 to 24:00 label each row with its end. */
function marksEnds(
  local: readonly { readonly text: string; readonly start: DateTime; readonly end: DateTime | undefined }[],
  { stepMs }: RowTimeOptions,
  notices: string[],
): boolean {
  const midnights = local.filter(({ start, end }) => start.wallMs % DAY_MS === 0 && end === undefined);
  if (midnights.length === 0 || !midnights.every(({ text }) => /[T ]24:00/.test(text))) return false;
  notices.push(`Days end with 24:00, so each time is read as the end of its ${stepMs / MINUTE_MS} minutes.`);
  return true;
}

function orderOf(
  { names, times }: TimeColumn,
  { source, dates, stepMs }: RowTimeOptions,
  notices: string[],
): DateOrder {
  const cells = times.map(({ start }) => start);
  // MTU is the market time unit of ENTSO-E, which writes the day first.
  const known = dates ?? (/^MTU\b/.test(names[0]!) ? (evidentDateOrder(cells) ?? 'day-first') : undefined);
  const options = { source, column: names[0]!, order: known, setting: 'dates' };
  try {
    return dateOrderOf(cells, options);
  } catch (error) {
    // Pick the day/month order that keeps rows consecutive: in the wrong one, each midnight jumps by a month.
    const [dayFirst, monthFirst] = (['day-first', 'month-first'] as const).map((order) => {
      const walls = cells.map((cell) => parseDateTime(cell, order)?.wallMs ?? Number.NaN);
      return walls.filter((wallMs, i) => Math.abs(wallMs - walls[i - 1]!) < DAY_MS).length;
    });
    if (dayFirst === monthFirst || stepMs >= DAY_MS) throw error;
    const order = dateOrderOf(cells, { ...options, order: dayFirst! > monthFirst! ? 'day-first' : 'month-first' });
    notices.push(`Dates are read ${order}, because only then do the days follow each other.`);
    return order;
  }
}
