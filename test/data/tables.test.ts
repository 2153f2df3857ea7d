import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { SchemaElement } from 'hyparquet';
import { parquetWriteBuffer } from 'hyparquet-writer';
import { describe, expect, it } from 'vitest';
import { timeUnits } from '../../src/data/parquet.ts';
import { reportTable } from '../../src/data/tables/column-report.ts';
import { encodeNewRows, readTableExamples } from '../../src/data/tables/index.ts';
import type { TableRequest } from '../../src/data/tables/infer-layout.ts';
import type { TableLayout } from '../../src/data/tables/layout.ts';
import { rowOf, workbookOf } from '../util/formats/workbook-writer.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-tables-'));
let files = 0;
/** @param content text in which `|` stands for a newline */
function file(content: string | Uint8Array): string {
  const place = path.join(folder, `t${files++}.csv`);
  writeFileSync(place, typeof content === 'string' ? content.replaceAll('|', '\n') : content);
  return place;
}

async function read(content: string | Uint8Array, request: Partial<TableRequest> = {}, given?: TableLayout) {
  const { set, layout, notices, readings } = await readTableExamples(
    [file(content)],
    { target: ['y'], heldOut: 0, ...request },
    given,
  );
  return {
    layout,
    readings,
    names: layout.features.map(({ name }) => name),
    features: [...set.features],
    targets: [...set.targets].map(Number),
    notices: notices.join('\n'),
  };
}
const rowsOf = (count: number, row: (i: number) => string): string =>
  Array.from({ length: count }, (_, i) => row(i)).join('|');

it('names the last column of a wide table when the target is not found', async () => {
  const header = [...Array.from({ length: 30 }, (_, i) => `x${i}`), 'outcome'];
  await expect(read(`${header}|${header.map(() => 1)}`)).rejects.toThrow(
    /has no column y to predict; it has x0, .* and 11 more, ending with outcome/,
  );
});

describe('missing values', () => {
  it('become the mean of the training rows, with an indicator', async () => {
    // The fourth row is held out.
    const table = await read('a,c,y|10,u,p|NA,v,q|20,?,p|900,u,q', { heldOut: 0.25 });
    expect(table.names).toEqual(['a', 'a (missing)', 'c', 'c (missing)']);
    expect(table.features).toEqual([10, 0, 1, 0, 0, 15, 1, 0, 1, 0, 20, 0, 0, 0, 1, 900, 0, 1, 0, 0]);
    expect(table.notices).toContain('missing values in a (1), c (1)');
  });

  it.each([
    ['classes', 'a,y|5,p|7,NA|9,q|2,', {}, [0, 1]],
    ['numbered classes', 'a,y|5,0|7,-|9,1|2,', {}, [0, 1]],
    ['quantities', 'a;y|5;1,5|7;n/a|9;2|2;', { task: 'regression' }, [1.5, 2]],
  ] as const)('in a target of %s drop the row', async (_, text, request, targets) => {
    const table = await read(text, request);
    expect([table.features, table.targets]).toEqual([[5, 9], targets]);
    expect(table.notices).toMatch(/Left out 2 rows of 4 without y \(first: .*line 3\)/);
  });
});

describe('labels', () => {
  it('in several spellings are merged', async () => {
    const table = await read('c,y|café,ill|cafe\u0301," ILL"|CAFÉ\u00a0,Well|tea,well.|tea,well');
    expect(table.layout).toMatchObject({
      features: [{ values: ['café', 'tea'] }],
      targets: [{ values: ['ill', 'well'] }],
    });
    expect(table.targets).toEqual([0, 0, 1, 1, 1]);
    expect(table.notices).toMatch(/Merged spellings.* y \(3 cells/);
  });

  it('that are numbers are compared and ordered by value', async () => {
    const table = await read('a,y|5,10|3,2.0|8,2|1,10.0');
    expect([table.layout.targets[0], table.targets]).toMatchObject([{ values: ['2', '10'] }, [1, 0, 0, 1]]);
  });

  it('of type `exact` are not merged, and may be NA', async () => {
    const table = await read('a,y|5,Aa|3,AA|8,aa|1,NA', { columns: { y: 'exact' } });
    expect(table.targets).toEqual([1, 0, 3, 2]);
  });
});

describe('columns', () => {
  it.each<[string, (i: number) => string | number, string]>([
    ['', (i) => i % 20, 'row numbers'],
    ['Unnamed: 0', (i) => 3 * i, 'row numbers'],
    ['counter', (i) => 500 + i, 'row numbers'],
    ['PassengerId', (i) => 7 * i, 'IDs'],
    ['patient', (i) => `P${i}`, 'IDs or codes'],
    ['ticket', (i) => (i % 3 === 0 ? `A/${i}` : 9 * i), 'IDs or codes'],
    ['guest', (i) => `Guest no${i}`, 'names or free text'],
    ['first_name', (i) => 'uv'[i % 2]!, 'personal details'],
    ['ward', () => 'north', 'constant'],
    ['spare', () => 'NA', 'empty'],
  ])('%j are not features', async (name, cell, reason) => {
    const table = await read(`${name},a,y|${rowsOf(40, (i) => `${cell(i)},${i % 7},${i % 2}`)}`);
    expect(table.names).toEqual(['a']);
    expect(table.notices).toContain(`Not used as features: ${name || 'column1'} (${reason})`);
  });

  it.each<[string, (i: number) => string | number, string]>([
    ['year', (i) => 1980 + i, 'number, 1980 to 2019'],
    ['paid', (i) => 13 * i, 'number, 0 to 507'],
    ['weight', (i) => `${i}.5 kg`, 'number, 0.5 to 39.5 kg'],
    ['store_id', (i) => i % 3, '3 categories: 0, 1, 2'],
    ['children', (i) => ['0', '1', '2', '3+'][i % 4]!, '4 categories: 0, 1, 2, 3+'],
    ['visit', (i) => `${1 + (i % 28)}.2.2026`, 'date, 2026-02-01 to 2026-02-28'],
  ])('%j are features', async (name, cell, description) => {
    const { readings } = await read(`${name},a,y|${rowsOf(40, (i) => `${cell(i)},${i % 7},${i % 2}`)}`);
    expect(readings![0]).toEqual({ name, role: 'feature', description, missing: 0 });
  });

  it('of Parquet files exclude the pandas index, and dates become days', async () => {
    const columnData = [
      { name: 'day', data: [new Date('1970-01-03'), new Date('1970-01-11')] },
      { name: 'y', data: ['p', 'q'] },
      { name: '__index_level_0__', data: [4, 9] },
    ];
    expect(await read(new Uint8Array(parquetWriteBuffer({ columnData })))).toMatchObject({
      names: ['day'],
      features: [2, 10],
    });
  });

  // The value of ARROW:schema in files that these libraries wrote. pyarrow's durations are named after their units.
  const PYARROW_27 =
    '/////wgBAAAQAAAAAAAKAAwABgAFAAgACgAAAAABBAAMAAAACAAIAAAABAAIAAAABAAAAAQAAACcAAAAXAAAADAAAAAEAAAAhP///wAAARIQAAAAFAAAAAQAAAAAAAAAAgAAAG5zAACy////AAADAKz///8AAAESEAAAABgAAAAEAAAAAAAAAAIAAABtcwAABAAEAAQAAADU////AAABEhAAAAAYAAAABAAAAAAAAAABAAAAcwAGAAgABgAGAAAAAAAAABAAFAAIAAYABwAMAAAAEAAQAAAAAAABAhAAAAAgAAAABAAAAAAAAAAFAAAAY291bnQAAAAIAAwACAAHAAgAAAAAAAABQAAAAAAAAAA=';
  const POLARS_2 =
    '/////60AAAAEAAAA8v///xQAAAAEAAEAAAAKAAsACAAKAAQA+P///wwAAAAIAAgAAAAEAAIAAABAAAAABAAAALT///8oAAAAEAAAAAgAAAABAgAAAAAAAPT///9AAAAAAQAAAAgACQAEAAgABQAAAGNvdW50AAAA7P///zAAAAAgAAAAGAAAAAESAAAQABIABAAQABEACAAAAAwAAAAAAPr///8CAAYABgAEAAQAAAB3YWl0AA==';

  it.each([
    ['pyarrow', PYARROW_27, { s: 's', ms: 'ms', ns: 'ns' }],
    ['Polars', POLARS_2, { wait: 'us' }],
    ['a damaged schema', POLARS_2.slice(0, 60), {}],
    ['no schema', undefined, {}],
  ])('of durations in Parquet files are reported with their unit: %s', async (_, value, units) => {
    const columnData = ['count', 'wait', 's', 'ms', 'ns'].map((name) => ({ name, data: [5n, 9n] }));
    const kvMetadata = value === undefined ? [] : [{ key: 'ARROW:schema', value }];
    const written = file(new Uint8Array(parquetWriteBuffer({ columnData, kvMetadata })));
    expect(Object.fromEntries(await timeUnits(written))).toEqual(units);
  });

  it('of times are reported with their unit, also in the older notation that fastparquet writes', async () => {
    const schema: SchemaElement[] = [
      { name: 'root', num_children: 2 },
      { name: 'old', type: 'INT64', converted_type: 'TIME_MICROS' },
      { name: 'new', type: 'INT64', logical_type: { type: 'TIME', unit: 'NANOS', isAdjustedToUTC: false } },
    ];
    const columnData = ['old', 'new'].map((name) => ({ name, data: [5n, 9n] }));
    const written = file(new Uint8Array(parquetWriteBuffer({ columnData, schema })));
    expect(Object.fromEntries(await timeUnits(written))).toEqual({ old: 'us', new: 'ns' });
  });

  it('with many categories keep the 256 most frequent', async () => {
    const { layout } = await read(`c,y|${rowsOf(2_000, (i) => `v${i % 300},${i % 2}`)}`);
    const { values } = layout.features[0] as { values: readonly string[] };
    expect([values.length, values.includes('v199')]).toEqual([256, true]);
  });

  it('scale to 100,000 without quadratic time', async () => {
    const line = (cell: (i: number) => string | number): string =>
      Array.from({ length: 100_000 }, (_, i) => cell(i)).join();
    const { features } = await read(`${line((i) => `c${i}`)},y|${line((i) => i)},p|${line((i) => -i - 1)},q`);
    expect([features.length, features[99_999], features.at(-1)]).toEqual([200_000, 99_999, -100_000]);
  });
});

describe('the run file', () => {
  const text = 'id,Zip,dose,y|1,10115,7,p|2,80331,<1,q|3,10115,3,p';
  it('names, types and excludes columns', async () => {
    expect((await read(text, { columns: ['id', 'zip'] })).names).toEqual(['id', 'Zip']);
    const typed = await read(text, { columns: { zip: 'category', dose: 'number', '*': 'ignore' } });
    expect(typed.features).toEqual([1, 0, 7, 0, 0, 1, 5, 1, 1, 0, 3, 0]);
  });

  it.each<[string, Partial<TableRequest>, RegExp]>([
    [text, {}, /line 3: dose is "<1", and a number is needed.*data.columns/],
    [text, { columns: { does: 'ignore' } }, /no column does for data.columns; it has id, Zip/],
    ['a;y|1.234;p|2.345;q', {}, /column a, "1.234" can be 1.234 or 1234.*data.decimal/],
    ['a,y|01/02/2026,p|03/02/2026,q', {}, /can be 2026-02-01 or 2026-01-02.*data.dateOrder/],
    ['a,y|1,p|5,P', {}, /is "p" in every row/],
  ])('setting is suggested when %j cannot be read', (content, request, message) =>
    expect(read(content, request)).rejects.toThrow(message),
  );

  it('resolves ambiguous numbers and dates', async () => {
    const table = await read('a;d;y|1.234;02/01/1970;p|2.345;03/01/1970;q', { decimal: ',', dateOrder: 'day-first' });
    expect(table.features).toEqual([1234, 1, 2345, 2]);
    // A site's standard CSV file is not subject to the host's decimal comma.
    expect((await read('a,d,y|1.234,1970-01-02,p', {}, table.layout)).features).toEqual([1.234, 1]);
  });

  it.each([
    [undefined, 1, 'category'],
    ['auto', 1, 'number'],
    [undefined, 1.5, 'number'],
    ['classification', 1.5, 'category'],
  ] as const)('with task %s takes 12 multiples of %d as a %s', async (task, step, kind) => {
    const { layout } = await read(`a,y|${rowsOf(12, (i) => `${i % 5},${i * step}`)}`, { task });
    expect(layout.targets[0]!.kind).toBe(kind);
  });
});

describe("a table other than the host's", () => {
  const host = () => read('age,sex,y|60,female,ill|30,male,well');
  const scaling = { mean: [45, 0.5, 0.5], deviation: [15, 0.5, 0.5] };

  it('may differ in dialect, order and spelling, and have gaps', async () => {
    const { layout } = await host();
    const text = 'Y;SEX;Age;extra|Well;Male;20,5;x|ILL;;;x';
    const site = await read(text, {}, layout);
    expect([site.features, site.targets]).toEqual([
      [20.5, 0, 1, 45, 0, 0],
      [1, 0],
    ]);
    expect(site.notices).toContain('missing values in age (1), sex (1)');
    expect(await reportTable([file(text)], layout, scaling)).toMatchObject([
      { name: 'age', missing: 1, range: [20.5, 20.5] },
      { name: 'sex', missing: 1, unknown: 0 },
      { name: 'y', missing: 0, unknown: 0 },
    ]);
  });

  it.each([
    ['age,sex,y|20,m,ill|30,f,well', /line 2: sex is "m", which the run does not know/],
    ['age,sex,y|20,male,cured', /line 2: y is "cured"/],
    ['age,y|20,ill', /no column sex/],
  ])('%j is refused', async (text, message) => expect(read(text, {}, (await host()).layout)).rejects.toThrow(message));

  it('is encoded for prediction without a target, also by a layout of the first release', async () => {
    const first: TableLayout = {
      features: [
        { name: 'age', kind: 'number' },
        { name: 'sex', kind: 'category', values: ['female', 'male'] },
      ],
      targets: [],
    };
    for (const layout of [(await host()).layout, first]) {
      const rows = await encodeNewRows([file('Sex,age|FEMALE,75|other,NA')], { layout, scaling });
      expect([[...rows.features], [...rows.imputed]]).toEqual([
        [2, 1, -1, 0, -1, -1],
        [0, 2],
      ]);
    }
  });
});

it('a run that started with version 1 of the reader keeps using it', async () => {
  const layout: TableLayout = {
    features: [{ name: 'a', kind: 'number' }],
    targets: [{ name: 'y', kind: 'category', values: ['ILL', 'NA', 'ill'] }],
  };
  expect(await read('a;y|52.000;ill|940;ILL|1.800;NA', {}, layout)).toMatchObject({
    features: [52, 940, 1.8],
    targets: [2, 0, 1],
  });
});

const withTarget = (name: string, cells: readonly string[]): string =>
  `${name},y|${rowsOf(cells.length, (i) => `${cells[i]},${'pq'[i % 2]}`)}`;
const days = (...dates: string[]): number[] => dates.map((date) => Date.parse(date) / 86_400_000);

it('reads milliseconds since 1970 only in a column that the run has as dates', async () => {
  const { layout } = await read(withTarget('seen', ['2024-03-01', '2024-03-06']));
  const json = (...times: number[]) => JSON.stringify(times.map((seen, i) => ({ seen, y: 'pq'[i] })));
  const milliseconds = [1_709_251_200_000, 1_709_683_200_000];
  expect((await read(json(...milliseconds), {}, layout)).features).toEqual(days('2024-03-01', '2024-03-06'));
  expect((await read(json(...milliseconds))).features).toEqual(milliseconds);
  await expect(read(json(1_709_251_200, 1_709_683_200), {}, layout)).rejects.toThrow('a date is needed');
});

describe('a column of', () => {
  it.each<[string, string, string[], number[]]>([
    ['compact dates', 'seen', ['20260304', '20251231', '20260101'], days('2026-03-04', '2025-12-31', '2026-01-01')],
    ['amounts of eight digits', 'sum', ['20260304', '20251331', '20260101'], [20260304, 20251331, 20260101]],
    ['spreadsheet day numbers', 'Order date', ['46085', '46023'], days('2026-03-04', '2026-01-01')],
    ['amounts of five digits', 'sales to date', ['46085', '46023'], [46085, 46023]],
    ['days since 1970', 'date', ['20151', '20162'], [20151, 20162]],
    ['months', 'seen', ['Jan-26', 'Dec-25', 'March 2026'], days('2026-01-01', '2025-12-01', '2026-03-01')],
    ['German dates', 'seen', ['4. März 2026', '1. Okt. 2025'], days('2026-03-04', '2025-10-01')],
    ['French and Spanish dates', 'seen', ['4 août 2026', '1 de enero de 2025'], days('2026-08-04', '2025-01-01')],
    ['birth dates with short years', 'DOB', ['14.03.65', '01.02.05'], days('1965-03-14', '2005-02-01')],
    ['durations', 'stay', ['1:30:00', '2 days 00:00:01', '1h 5min', 'PT45S'], [5400, 172_801, 3900, 45]],
    ['race times', 'result', ['59:30', '1:02:10'], [3570, 3730]],
    ['times of day', 'arrival', ['08:30', '9:15 PM', '10:00:30'], [30_600, 76_500, 36_030]],
    ['nitric oxide', 'NO', ['17', '4', '52', '9'], [17, 4, 52, 9]],
  ])('%s is read', async (_, name, cells, expected) => {
    expect((await read(withTarget(name, cells))).features).toEqual(expected);
  });

  const people = ['Ada Lovelace', 'Alan Turing', 'Grace Hopper'];
  const beside = (name: string, cell: (i: number) => unknown): string =>
    `${name},a,y|${rowsOf(30, (i) => `${cell(i)},${i % 7},${'pq'[i % 2]}`)}`;

  it.each<[string, (i: number) => unknown]>([
    ['Vorgang', (i) => 480_011 + 37 * i],
    ['policy_ref', (i) => 1000 + ((i * 7919) % 9000)],
    ['No', (i) => 3 * i + 1],
    ['patient', (i) => people[i % 3]],
  ])('identifiers named %s is left out', async (name, cell) => {
    const table = await read(beside(name, cell));
    expect([table.names, table.notices]).toEqual([['a'], expect.stringContaining(`Not used as features: ${name}`)]);
  });

  it('integers that may be IDs or amounts is used, with a notice', async () => {
    const text = beside('kdn', (i) => 10_000 + ((i * 7919) % 90_000));
    const table = await read(text);
    expect([table.names, table.notices]).toEqual([['kdn', 'a'], expect.stringMatching(/all 30 rows .* IDs do: kdn/)]);
    expect((await read(text, { columns: { kdn: 'number' } })).notices).toBe('');
  });

  it('percentages is the same in a workbook and in CSV', async () => {
    const book = workbookOf({
      a: rowOf(1, ['r', 'y']) + rowOf(2, [{ share: 0.07 }, 'p']) + rowOf(3, [{ share: 0.12345 }, 'q']),
    });
    const [fromBook, fromText, plain] = [
      await read(book),
      await read('r,y|7%,p|12.345%,q'),
      await read('r,y|0.1,p|0.2,q'),
    ];
    expect(fromBook).toEqual(fromText);
    expect((await read(book, {}, fromText.layout)).features).toEqual([7, 12.345]);
    expect((await read(book, {}, plain.layout)).features).toEqual([0.07, 0.12345]);
  });
});

it('infers the day/month order from another file of the table', async () => {
  const both = [file('d,y|03/14/2026,p|03/15/2026,q'), file('d,y|03/04/2026,p')];
  const { set } = await readTableExamples(both, { target: ['y'], heldOut: 0 });
  expect([...set.features]).toEqual(days('2026-03-14', '2026-03-15', '2026-03-04'));
});

it('counts the rows that are labeled as subtotals and do not add up', async () => {
  const { notices } = await read('c,a,y|n,1,p|n,4,q|North Total,2.5,p|s,3,q|s,8,p|South Total,5.5,q|e,2,p');
  expect(notices).toContain('Kept 2 rows labeled like totals whose numbers are not all sums (first: line 4)');
});

it.each([
  // The layout of df.groupby('id').agg(...).to_csv() in pandas.
  ['aggregates', ',age,age,y|,min,max,first|id,,,|7,30,41,p|9,52,58,q', ['age min', 'age max']],
  ['merged cells', ',age,,y|,min,max,first|id,,,|7,30,41,p|9,52,58,q', ['age min', 'age max']],
  ['groups', 'blood,blood,y|sys,dia,|30,41,p|52,58,q', ['sys', 'dia']],
  ['single quotes', "'a, b','it''s','y'|'30','41','p'|'52','58','q'", ['a, b', "it's"]],
])('reads a header with %s', async (_, text, names) => {
  expect(await read(text)).toMatchObject({ names, features: [30, 41, 52, 58], targets: [0, 1] });
});

it('reads single quotes around only the cells that contain the separator', async () => {
  const { layout } = await read("a,y|5,'p, r'|7,q|2,q|4,q");
  expect(layout.targets).toMatchObject([{ values: ['p, r', 'q'] }]);
});
