import { type Cell, findColumn, foldName, isMissingNumber, normalizeText } from '../../util/formats/cells.ts';
import { isDate, parseDateTime, SPREADSHEET_DAYS } from '../../util/formats/dates.ts';
import { counted } from '../../util/formats/problems.ts';
import { columnCells, type RawTable } from '../../util/formats/raw-table.ts';
import { fixedZone, isTimeZone, zoneNamedIn } from '../../util/formats/time-zones.ts';

/** Finds the times in the table of an energy series, and rewrites each as text that `parseDateTime` reads. */

export interface TimeText {
  readonly start: string;
  /** The end time; set if the row gives a time interval. */
  readonly end?: string | undefined;
  /** The time zone, if the row has it in a separate cell. */
  readonly zone?: string | undefined;
  /** Marked as the second pass of the hour that daylight saving repeats: 2B:00 in German exports. */
  readonly isSecondPass?: boolean;
}

export interface TimeColumn {
  readonly names: readonly string[];
  readonly times: readonly TimeText[];
  /** The zone that the column's name or the lines above the table give, and where. */
  readonly zone: { readonly name: string; readonly from: string } | undefined;
  /** Messages that tell the user what was assumed about the timestamps. */
  readonly notices: readonly string[];
}

const SAMPLE_ROWS = 50;
const TIME_OF_DAY = /^\d\d?:\d\d(?!\d)/;
const END_NAME = /(?<![a-z])(?:end|ending|ende|to|till|until|bis|fin|tot)(?![a-z])/;
const INTERVAL = /^(.*:\d\d.*?)(?: ?[–—] ?| (?:-|to|bis) |\/(?=\d{4}-))(.*:\d\d.*)$/;
/** An interval such as 10:00-11:00. It must have no date, because in 2026-03-04 10:00-05:00 the end is a UTC offset. */
const TIGHT_INTERVAL = /^(\d\d?:\d\d)-(\d\d?:\d\d)$/;
const ZONE_SUFFIX = /[ [(]([A-Za-z]+(?:\/[\w+-]+)+)[\])]?$/;
/** ISO 8601 basic format, and its variants of PVGIS (20260304:1010) and weather services (2026030410). */
const COMPACT = /^((?:19|20)\d\d)(0[1-9]|1[0-2])([0-3]\d)(?:[T: ]?([0-2]\d)([0-5]\d)?([0-5]\d)?(Z|[+-]\d{4})?)?$/;

/**
 * @param name the column that the site file names; with the default, `time`, a column of another name is found too
 * @param valueNames columns that hold values
 * @returns undefined if there is no such column, or several could be meant
 */
export function findTimeColumn(table: RawTable, name: string, valueNames: readonly string[]): TimeColumn | undefined {
  const { header } = table;
  const sample = { rows: table.rows.slice(0, SAMPLE_ROWS) };
  const kinds = header.map((each, i) => (valueNames.includes(each) ? undefined : kindOf(columnCells(sample, i), each)));
  /** Finds the single date or time column, or the start column of a start and end pair. */
  const only = (kind: Kind): number => {
    const all = kinds.flatMap((each, i) => (each === kind ? [i] : []));
    const starts = all.length > 1 ? all.filter((i) => !END_NAME.test(wordsOf(header[i]!))) : all;
    return starts.length === 1 ? starts[0]! : -1;
  };
  const named = findColumn(header, name);
  if (named === -1 && name !== 'time') return undefined;
  const main = named !== -1 ? named : kinds.includes('date-time') ? only('date-time') : only('date');
  const hour = header.findIndex((each) => /^(?:hour|hour ending|he|stunde)$/.test(wordsOf(each)));
  const clock = kinds.includes('time') ? only('time') : hour;
  const parts = ['year', 'month', 'day', 'hour', 'minute'].map((part) => findColumn(header, part));

  let used: readonly number[];
  if (main === -1) used = parts.slice(0, 4).includes(-1) ? [] : parts.filter((i) => i !== -1);
  else if (kinds[main] === 'date' && clock !== -1) used = [main, clock];
  else if ((kinds[main] === 'time' || main === hour) && only('date') !== -1) used = [only('date'), main];
  else used = [main];
  if (used.length === 0) return undefined;

  const names = used.map((i) => header[i]!);
  const notices = named !== -1 && used.length === 1 ? [] : [`Times are read from ${names.join(' and ')}.`];
  const [first, second, ...rest] = used.map((i) => columnCells(table, i));
  const zones = rowZones(table);
  const times = (
    rest.length > 0
      ? table.rows.map(({ cells }) => fromParts(used.map((i) => cells[i]!)))
      : fromText(filledDown(withoutNumericTimes(first!, notices), second, notices), second)
  ).map((time, i) => ({ ...time, zone: time.zone ?? zones?.[i] }));
  if (used.length === 1 && END_NAME.test(wordsOf(names[0]!)) && times.every(({ end }) => end === undefined))
    notices.push(
      `Each time in ${names[0]} is read as the start of its row, unless days end with 24:00. If it is the end, the series is one step late.`,
    );
  const inName = names.map(zoneNamedIn).find((zone) => zone !== undefined);
  const zone = inName === undefined ? zoneAbove(table) : { name: inName, from: 'the name of the column' };
  return { names, times, zone, notices };
}

type Kind = 'date-time' | 'date' | 'time';

const wordsOf = (name: string): string => foldName(name.replace(/([a-z])([A-Z])/g, '$1 $2')).replace(/[_-]/g, ' ');

function kindOf(cells: readonly Cell[], name: string): Kind | undefined {
  const filled = cells.filter((cell) => !isMissingNumber(cell));
  // Any column can hold large numbers, so treat them as Unix timestamps only if the column's name says so.
  const isNamedTime = /time|date|epoch|^(?:index|ts|dt|start|end|from|to)$/.test(wordsOf(name));
  const starts = fromText(isNamedTime ? withoutNumericTimes(filled, []) : filled.map(String)).map(({ start }) => start);
  const dates = starts.filter(isDate);
  if (dates.length > filled.length / 2) {
    const parsed = dates.map((date) => parseDateTime(date, 'day-first') ?? parseDateTime(date, 'month-first')!);
    // Spreadsheets write a plain date with the time 00:00, so the real time of day may be in another column.
    const isRepeated = new Set(dates).size < dates.length;
    const isDay = parsed.every(({ hasTime, wallMs }) => !hasTime || (isRepeated && wallMs % 86_400_000 === 0));
    return isDay ? 'date' : 'date-time';
  }
  return starts.filter((start) => TIME_OF_DAY.test(start)).length > filled.length / 2 ? 'time' : undefined;
}

/** Compact dates, Unix times and spreadsheet day numbers as ISO 8601. The whole column decides which it is. */
function withoutNumericTimes(cells: readonly Cell[], notices: string[]): readonly string[] {
  const texts = cells.map(String);
  const filled = texts.filter((text) => text !== '');
  if (filled.every((text) => COMPACT.test(text)))
    return texts.map((text) => {
      const [, year, month, day, hour, minute = '00', second = '00', zone = ''] = COMPACT.exec(text) ?? [];
      return text && `${year}-${month}-${day}${hour === undefined ? '' : `T${hour}:${minute}:${second}${zone}`}`;
    });
  const numberOf = (text: string): number => Number(text.replace(',', '.'));
  const areWithin = (min: number, max: number): boolean =>
    filled.every((text) => numberOf(text) >= min && numberOf(text) < max);
  const converted = (toMs: (value: number) => number, zone: string): readonly string[] =>
    texts.map((text) => text && new Date(toMs(numberOf(text))).toISOString().slice(0, -1) + zone);
  // Infer the timestamp's unit from its size: for 1990 to 2100, seconds, ms, µs and ns do not overlap.
  const perSecond = [1, 1e3, 1e6, 1e9].find((scale) => areWithin(6.3e8 * scale, 4.1e9 * scale));
  if (perSecond !== undefined) return converted((value) => Math.round(value * (1_000 / perSecond)), 'Z');
  if (!areWithin(32_874, 73_051)) return texts;
  notices.push('Times are read as the day numbers of a spreadsheet.');
  return converted((days) => Math.round((days - SPREADSHEET_DAYS) * 1_440) * 60_000, '');
}

/** The date of a date and time. */
const dayOf = (text: string): string => text.replace(/(?:T|,? )\d\d?:\d\d.*$/, '');

/** Exports with merged cells give the date only in the first row of each day. */
function filledDown(
  texts: readonly string[],
  clocks: readonly Cell[] | undefined,
  notices: string[],
): readonly string[] {
  let [day, count] = ['', 0];
  const filled = texts.map((text, i) => {
    const lacksDate = clocks === undefined ? TIME_OF_DAY.test(text) : text === '' && clocks[i] !== '';
    if (!lacksDate) day = dayOf(text);
    if (!lacksDate || day === '') return text;
    count++;
    return `${day} ${text}`.trim();
  });
  if (count > 0) notices.push(`Took the date of ${counted(count, 'row')} from the row above.`);
  return filled;
}

/** @param clocks times of day or whole hours, if they have a column of their own */
function fromText(texts: readonly string[], clocks?: readonly Cell[]): readonly TimeText[] {
  const isKnownZone = new Map<string, boolean>();
  return texts.map((date, i) => {
    const clock = clocks === undefined ? undefined : String(clocks[i]).replace(/^\d\d?[AB]?$/, '$&:00');
    const marked = normalizeText((clock ?? date).slice(0, 200)).replace(/ ?(?:Uhr|h)$/, '');
    const whole = marked.replace(/(?<=\d)[AB](?=:\d\d)/g, '');
    const [suffix = '', zone] = ZONE_SUFFIX.exec(whole) ?? [];
    if (zone !== undefined && !isKnownZone.has(zone)) isKnownZone.set(zone, isTimeZone(zone));
    const hasZone = zone !== undefined && isKnownZone.get(zone);
    const text = hasZone ? whole.slice(0, -suffix.length).trim() : whole;
    const [, from = text, to] = INTERVAL.exec(text) ?? TIGHT_INTERVAL.exec(text) ?? [];
    const start = clock === undefined ? from : `${dayOf(date)} ${from}`.trim();
    const end = to !== undefined && TIME_OF_DAY.test(to) ? `${dayOf(start)} ${to}` : to;
    return { start, end, zone: hasZone ? zone : undefined, isSecondPass: /^[^:]*\dB:/.test(marked) };
  });
}

const fromParts = ([year, month, day, hour, minute = 0]: readonly Cell[]): TimeText => ({
  start: `${year}-${month}-${day} ${hour}:${String(minute).padStart(2, '0')}`,
});

const ZONE_LABEL = /^#? ?(?:time ?zone|tz|zeitzone|utc offset)\b/;

/** The time zone that a cell names. A numeric cell is an offset in hours ahead of UTC. */
const zoneInCell = (cell: Cell | undefined): string | undefined =>
  /^[+-]?\d\d?(?:\.\d+)?$/.test(String(cell)) ? fixedZone(60 * Number(cell)) : zoneNamedIn(String(cell));

function rowZones(table: RawTable): readonly (string | undefined)[] | undefined {
  const index = table.header.findIndex((name) => ZONE_LABEL.test(wordsOf(name)));
  if (index === -1) return undefined;
  const cells = columnCells(table, index);
  // A column that names the zone per row (CET or CEST) gives each row's UTC offset.
  const offsetOf = (cell: Cell): number | undefined =>
    parseDateTime(`2000-01-01 00:00 ${cell}`, 'day-first')?.offsetMinutes;
  const distinct = new Set(cells);
  const zoneOf = (cell: Cell): string | undefined =>
    (distinct.size > 1 ? fixedZone(offsetOf(cell) ?? Number.NaN) : undefined) ?? zoneInCell(cell);
  const zones = new Map([...distinct].map((cell) => [cell, zoneOf(cell)]));
  return cells.map((cell) => zones.get(cell));
}

/** A detail such as "Time zone: UTC", with its value in the same cell, the next cell or the cell below. */
function zoneAbove({ preamble }: RawTable): TimeColumn['zone'] {
  for (const [row, { cells }] of preamble.entries())
    for (const [i, cell] of cells.entries()) {
      const label = wordsOf(String(cell));
      if (!ZONE_LABEL.test(label)) continue;
      const candidates = [cells[i + 1], preamble[row + 1]?.cells[i]];
      // Open-Meteo applies one offset to the whole response, whatever zone it names.
      const zones = label.endsWith('seconds')
        ? candidates.map((value) => fixedZone(Number(value) / 60))
        : [zoneNamedIn(String(cell).replace(/utc.offset/i, '')), ...candidates.map(zoneInCell)];
      const name = zones.find((zone) => zone !== undefined);
      if (name !== undefined) return { name, from: 'the details above the table' };
    }
  return undefined;
}
