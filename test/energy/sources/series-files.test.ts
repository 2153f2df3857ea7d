import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { readTable, type TableFile } from '../../../src/energy/sources/table-file.ts';

/** The fixtures are written for these tests, with the column names and layouts of the exports that they name. */

const folder = mkdtempSync(path.join(tmpdir(), 'series-files-'));
afterAll(() => rmSync(folder, { recursive: true }));

interface Settings extends Partial<TableFile> {
  readonly value?: string;
  readonly siteTimeZone?: string | undefined;
}

function read(content: string | Uint8Array, settings: Settings = {}) {
  const { value = 'value', siteTimeZone, ...file } = { siteTimeZone: 'Europe/Berlin', ...settings };
  const isJson = typeof content === 'string' && /^\ufeff?[[{]/.test(content);
  const name = path.join(folder, isJson ? 'series.json' : 'series.csv');
  writeFileSync(name, content);
  const said: string[] = [];
  const say = (sentence: string): number => said.push(sentence);
  const rows = readTable({ path: name, time: 'time', stepMinutes: 60, ...file }, [value], { siteTimeZone, say });
  return { rows, said };
}

const series = (start: string, values: readonly number[], stepMinutes = 60): number[][] =>
  values.map((value, i) => [Date.parse(start) + i * stepMinutes * 60_000, value]);

describe('two hours from 09:00 UTC on 4 March 2026', () => {
  const [first, second] = [Date.parse('2026-03-04T09:00Z'), Date.parse('2026-03-04T10:00Z')];
  const times = (header: string, a: unknown, b: unknown): string => `${header},value\n${a},312.5\n${b},298\n`;

  it.each<[string, string | Uint8Array, Settings?]>([
    ['pandas', times('', '2026-03-04 10:00:00+01:00', '2026-03-04 11:00:00+01:00')],
    ['day first, with a zone', times('time', '04.03.2026 10:00 UTC+01:00', '04.03.2026 11:00 GMT+0100')],
    ['a negative offset', times('time', '2026-03-04 04:00-05:00', '2026-03-04 05:00-05:00')],
    ['a zone by name', times('time', '2026-03-04 18:00 Asia/Tokyo', '2026-03-04T11:00+01:00[Europe/Berlin]')],
    ['a column of zones', times('time,Time zone', '2026-03-04 09:00,UTC', '2026-03-04 11:00,CET')],
    ['an offset in the name', times('Time (GMT+5:30)', '2026-03-04 14:30', '2026-03-04 15:30')],
    ['a zone above the table', `Time zone:,UTC\n\n${times('time', '2026-03-04 09:00', '2026-03-04 10:00')}`],
    ['timeZone', times('time_utc', '2026-03-04 01:00', '2026-03-04 02:00'), { timeZone: 'America/Los_Angeles' }],
    ['dates', times('time', '03/04/2026 10:00 AM', '03/04/2026 11:00 AM'), { dates: 'month-first' }],
    ['Unix seconds', times('timestamp', first / 1_000, second / 1_000)],
    ['compact times', times('time(UTC)', '20260304:0900', '20260304:1000')],
    ['spreadsheet day numbers', times('time', 46085.416667, 46085.458333)],
    ['a column for each part', times('Year,Month,Day,Hour', '2026,3,4,10', '2026,3,4,11')],
    ['a date and an interval', times('Date,Time', '04.03.2026,10:00-11:00', '04.03.2026,11:00 - 12:00')],
    ['UTF-16', Buffer.from(`\ufeff${times('Time', '2026-03-04T09:00Z', '2026-03-04T10:00Z')}`, 'utf16le')],
    [
      'Electricity Maps',
      'Datetime (UTC),Zone id,Carbon intensity gCO₂eq/kWh (direct)\n2026-03-04 09:00:00,DE,312.5\n2026-03-04 10:00:00,DE,298',
      { value: 'Carbon Intensity gCO2eq/kWh (direct)' },
    ],
    [
      'ENTSO-E',
      '"MTU (CET/CEST)","value"\n"04/03/2026 10:00:00 - 04/03/2026 11:00:00","312.5"\n"04/03/2026 11:00:00 - 04/03/2026 12:00:00","298"',
      { siteTimeZone: 'UTC' },
    ],
    [
      'SMARD',
      'Datum von;Datum bis;value\n04.03.2026 10:00;04.03.2026 11:00;312,50\n04.03.2026 11:00;04.03.2026 12:00;298,00',
    ],
    [
      'Green Button',
      'Name,A\nAccount,1\n\nTYPE,DATE,START TIME,END TIME,COST\nUse,2026-03-04,10:00,10:59,$312.50\nUse,2026-03-04,11:00,11:59,$298.00',
      { value: 'cost' },
    ],
    [
      'JSON with keys in any case',
      `\ufeff[{"Time":"2026-03-04T09:00Z","Value":312.5},{"time":"2026-03-04T10:00Z","VALUE":"298"}]`,
    ],
    [
      'JSON edited by hand',
      `[ // "prices\n{"time":${first},"value":312.5,"x":NaN},{"time":${second},"url":"a://b,]","value":298,},\n]`,
    ],
    ['JSON Lines', `{"time":${first},"value":312.5}\r\n{"time":${second},"value":298}\r\n`],
    ['pandas, orient columns', `{"value":{"${first}":312.5,"${second}":298}}`],
    ['pandas, orient index', `{"${first}":{"value":312.5},"${second}":{"value":298}}`],
    ['pandas, orient split', `{"columns":["value"],"index":[${first},${second}],"data":[[312.5],[298]]}`],
    [
      'nested objects',
      '{"data":[{"from":"2026-03-04T09:00Z","to":"2026-03-04T10:00Z","g":{"actual":312.5}},{"from":"2026-03-04T10:00Z","to":"2026-03-04T11:00Z","g":{"actual":298}}]}',
      { value: 'g.actual' },
    ],
    [
      'Open-Meteo',
      '{"utc_offset_seconds":-3600,"hourly_units":{"time":"iso8601"},"hourly":{"time":["2026-03-04T08:00","2026-03-04T09:00"],"value":[312.5,298]}}',
    ],
  ])('%s', (_, content, settings) =>
    expect(read(content, settings).rows).toEqual(series('2026-03-04T09:00Z', [312.5, 298])),
  );
});

const csv = (header: string, times: readonly string[]): string =>
  [`${header},value`, ...times.map((time, i) => `${time},${i + 1}`)].join('\n');

describe('daylight saving', () => {
  it('places the repeated hour by the order of rows, also when the newest is first', () => {
    const times = ['01:00', '02:00', '02:00', '03:00'].map((time) => `25.10.2026 ${time}`);
    const { rows, said } = read(csv('time', times));
    expect(rows).toEqual(series('2026-10-24T23:00Z', [1, 2, 3, 4]));
    expect(said).toEqual([expect.stringMatching(/4 times without a zone in Europe\/Berlin.*Placed 2 rows/)]);
    expect(read(csv('time', times.toReversed())).rows).toEqual(series('2026-10-24T23:00Z', [4, 3, 2, 1]));
  });

  it('reads a file that is sorted by local time', () => {
    const times = ['02:00', '02:00', '02:30', '02:30'].map((time) => `2026-10-25 ${time}`);
    expect(read(csv('time', times), { stepMinutes: 30 }).rows).toEqual(series('2026-10-25T00:00Z', [1, 3, 2, 4], 30));
  });

  it('skips the empty row that ENTSO-E writes for the missing hour', () => {
    const row = (hour: number, value: string): string => `29.03.2026 0${hour}:00 - 29.03.2026 0${hour + 1}:00,${value}`;
    const { rows, said } = read(['MTU (CET/CEST),value', row(1, '5'), row(2, ''), row(3, '6')].join('\n'));
    expect(rows).toEqual(series('2026-03-29T00:00Z', [5, 6]));
    expect(said[0]).toContain('Skipped 1 row in the hour that daylight saving skips');
  });

  it('reads intervals that name a zone only around the change', () => {
    const intervals = [
      ['01:00:00', '02:00:00 (CEST)'],
      ['02:00:00 (CEST)', '02:00:00 (CET)'],
      ['02:00:00 (CET)', '03:00:00'],
      ['03:00:00', '04:00:00'],
    ].map(([from, to]) => `25/10/2026 ${from} - 25/10/2026 ${to}`);
    expect(read(csv('MTU (CET/CEST)', intervals)).rows).toEqual(series('2026-10-24T23:00Z', [1, 2, 3, 4]));
  });

  it('refuses a value in the missing hour until timeZone says what the file means', () => {
    const text = csv('time', ['2026-03-29 01:00', '2026-03-29 02:00', '2026-03-29 03:00']);
    expect(() => read(text)).toThrow(/line 3: "2026-03-29 02:00" does not exist in Europe\/Berlin.*timeZone/s);
    expect(read(text, { timeZone: '+01:00' }).rows).toEqual(series('2026-03-29T00:00Z', [1, 2, 3]));
    expect(read(text, { timeZone: 'Europe/Berlin' }).rows).toEqual(series('2026-03-29T00:00Z', [1, 3]));
  });

  it('keeps daily rows a day apart', () => {
    const { rows } = read(csv('Date', ['2026-03-28', '2026-03-29', '2026-03-30']), { stepMinutes: 1_440 });
    expect(rows).toEqual(series('2026-03-27T23:00Z', [1, 2, 3], 1_440));
  });
});

it('reads hours up to 24 as the ends of their steps', () => {
  const { rows } = read(csv('Date,Hour', ['2026-03-04,23', '2026-03-04,24', '2026-03-05,1']), { timeZone: 'UTC' });
  expect(rows).toEqual(series('2026-03-04T22:00Z', [1, 2, 3]));
});

it('fills each step of a longer interval', () => {
  const text = csv('MTU (UTC)', ['30.09.2025 23:00 - 01.10.2025 00:00', '01.10.2025 00:00 - 01.10.2025 00:15']);
  expect(read(text, { stepMinutes: 15 }).rows).toEqual(series('2025-09-30T23:00Z', [1, 1, 1, 1, 2], 15));
});

it('tells day from month by the row after midnight', () => {
  for (const times of [
    ['04/03/2026 23:00', '05/03/2026 00:00'],
    ['03/04/2026 23:00', '03/05/2026 00:00'],
  ])
    expect(read(csv('time', times)).rows).toEqual(series('2026-03-04T22:00Z', [1, 2]));
});

it('reports gaps and repeats once, with counts, and says nothing of a clean file', () => {
  const cells = ['1', 'n/e', 'NA', '-', 'unavailable', ''].map((cell, i) => `2026-03-04T0${i}:00Z,${cell}`);
  const { rows, said } = read(['time,value', ...cells, '2026-03-04T08:00Z,2', '2026-03-04T08:00Z,2'].join('\n'));
  expect(rows.map(([, value]) => value)).toEqual([1, NaN, NaN, NaN, NaN, NaN, 2]);
  expect(said).toEqual([
    expect.stringContaining('Skipped 1 repeated row. Gaps in 9 steps of 60 min: 5 without a value, 2 without a row.'),
  ]);
  expect(read(csv('time', ['2026-03-04T09:00Z', '2026-03-04T10:00Z'])).said).toEqual([]);
});

it.each<[string, string, RegExp, Settings?]>([
  ['30 February', csv('time', ['2026-02-30T10:00Z']), /line 2: "2026-02-30T10:00Z" is not a valid date/],
  ['an ambiguous date', csv('time', ['04/03/2026 10:00']), /2026-03-04 or 2026-04-03.*dates: day-first/s],
  ['an ambiguous number', 'time;value\n2026-03-04T09:00Z;1.234', /1.234 or 1234.*decimal/s],
  ['no zone at all', csv('time', ['2026-03-04 10:00']), /no time zone.*timeZone/s, { siteTimeZone: undefined }],
  ['seconds from the start', csv('time', ['0', '3600']), /line 2: "0" is not a valid date/],
  ['two columns of times', csv('issued,valid', ['2026-03-04T09:00Z,2026-03-04T10:00Z']), /no column time; it has/],
  ['deep nesting', `[\n{"time":${'['.repeat(100_000)}${']'.repeat(100_000)},"value":1}]`, /series.json.*line 2 has/],
  ['a long string that is not closed', `["${'\\"'.repeat(1e7)}`, /not valid JSON/],
  ['an interval of centuries', csv('time', ['1000-01-01 00:00 - 9000-01-01 00:00']), /more than 2,097,152 steps/],
])('refuses %s', (_, content, message, settings) => expect(() => read(content, settings)).toThrow(message));

it('reads back random series across changes of the clocks, in random zones and dialects', () => {
  // Lord Howe changes by half an hour, Santiago and Havana around midnight.
  const changes = Object.entries({
    'Europe/Berlin': ['2026-03-29', '2026-10-25'],
    'America/St_Johns': ['2026-03-08', '2026-11-01'],
    'America/Havana': ['2026-03-08', '2026-11-01'],
    'America/Santiago': ['2026-04-05', '2026-09-06'],
    'Australia/Lord_Howe': ['2026-04-05', '2026-10-04'],
    'Pacific/Auckland': ['2026-04-05', '2026-09-27'],
    'Asia/Kathmandu': ['2026-01-01'],
  });
  for (let seed = 1; seed <= 60; seed++) {
    let state = seed * 7_919;
    const below = (count: number): number => {
      state = (state * 48_271) % 2_147_483_647;
      return state % count;
    };
    const pick = <T>(items: readonly T[]): T => items[below(items.length)]!;
    const [timeZone, days] = pick(changes);
    const stepMinutes = timeZone.endsWith('Howe') ? 30 : pick([30, 60]);
    const values = Array.from({ length: 2_880 / stepMinutes }, () => (below(9) === 0 ? NaN : (below(9e4) - 1e4) / 100));
    const expected = series(new Date(Date.parse(pick(days)) - 86_400_000).toISOString(), values, stepMinutes);
    // The writer converts instants to local times, the opposite direction to the reader.
    const format = new Intl.DateTimeFormat('sv-SE', { timeZone, dateStyle: 'short', timeStyle: 'short' });
    const date = pick(['$1-$2-$3', '$3.$2.$1', '$3/$2/$1', '$2/$3/$1']);
    const local = (atMs: number): string => format.format(atMs).replace(/(\d+)-(\d+)-(\d+)/, date);
    const [separator, decimal] = pick([
      [',', '.'],
      [';', ','],
      ['\t', ','],
      ['\t', '.'],
    ] as const);
    const [names, timeOf] = pick<[string, (atMs: number) => string]>([
      ['time', local],
      [`Date${separator}Time`, (atMs) => local(atMs).replace(' ', separator)],
      ['Period', (atMs) => `${local(atMs)} - ${local(atMs + stepMinutes * 60_000)}`],
    ]);
    const zoneIn = pick(['site', 'settings', 'name']);
    const gap = pick(['', 'n/e', '-', 'NaN']);
    const lines = expected.map(
      ([atMs, value]) => timeOf(atMs!) + separator + (Number.isNaN(value) ? gap : String(value).replace('.', decimal)),
    );
    const text = [
      ...pick([[], [`Meter${separator}A-17`, '']]),
      `${names}${zoneIn === 'name' ? ` (${timeZone})` : ''}${separator}Value`,
      ...pick([lines, lines.toReversed()]),
    ].join(pick(['\n', '\r\n']));
    const { rows } = read(pick([Buffer.from(text), Buffer.from(`\ufeff${text}`, 'utf16le')]), {
      stepMinutes,
      siteTimeZone: zoneIn === 'site' ? timeZone : 'Asia/Tokyo',
      timeZone: zoneIn === 'settings' ? timeZone : undefined,
    });
    expect(rows, `seed ${seed}`).toEqual(expected);
  }
});

it.each([
  ['a date only in the first row of a day', 'Date,Time,value\n04.03.2026,23:00,1\n05.03.2026,00:00,2\n,01:00,3\n'],
  ['later rows with only a time', 'time,value\n04.03.2026 23:00,1\n05.03.2026 00:00,2\n01:00,3\n'],
  ['pairs in JSON', JSON.stringify({ unit: 'g', values: series('2026-03-04T22:00Z', [1, 2, 3]) })],
])('reads %s', (_, content) => {
  expect(read(content).rows).toEqual(series('2026-03-04T22:00Z', [1, 2, 3]));
});

it('reads the hours 2A and 2B of German exports', () => {
  const rows = (...hours: string[]) =>
    read(`Datum;Zeit;value\n${hours.map((hour, i) => `25.10.2026;${hour};${i}`).join('\n')}`).rows;
  expect(rows('01:00', '2A:00', '2B:00', '03:00')).toEqual(series('2026-10-24T23:00Z', [0, 1, 2, 3]));
  expect(rows('2B:00', '03:00')).toEqual(series('2026-10-25T01:00Z', [0, 1]));
});

it('reads -999 as a gap, unless other values are of that size', () => {
  const of = (other: number) => read(`time,value\n2026-03-04T09:00Z,${other}\n2026-03-04T10:00Z,-999\n`);
  expect(of(50)).toEqual({
    rows: series('2026-03-04T09:00Z', [50, Number.NaN]),
    said: [expect.stringContaining('Read -999 in value as a missing value (1 cell)')],
  });
  expect(of(-950).rows).toEqual(series('2026-03-04T09:00Z', [-950, -999]));
});
