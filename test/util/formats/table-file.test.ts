import { execFileSync } from 'node:child_process';
import { mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { gzipSync, zstdCompressSync } from 'node:zlib';
import * as fc from 'fast-check';
import { afterAll, describe, expect, it } from 'vitest';
import { parseDates, parseDateTime } from '../../../src/util/formats/dates.ts';
import { parseNumbers } from '../../../src/util/formats/numbers.ts';
import { TABLE_LIMITS } from '../../../src/util/formats/problems.ts';
import { columnCells } from '../../../src/util/formats/raw-table.ts';
import { parseTableBytes, readTableFile } from '../../../src/util/formats/table-file.ts';
import { chunkDecoder, decodeText } from '../../../src/util/formats/text-encoding.ts';
import { parseWorkbook } from '../../../src/util/formats/workbook.ts';
import { randomDialect, randomRows, writeTable } from './random-table.ts';
import { rowOf, workbookOf } from './workbook-writer.ts';

const source = { name: 't.csv', code: 'HELIO-1003' } as const;
const read = (text: string, expected?: readonly string[]) => parseTableBytes(Buffer.from(text), { source, expected });
const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-formats-'));
afterAll(() => rmSync(folder, { recursive: true }));
const file = (name: string, content: string | Uint8Array): string => {
  writeFileSync(path.join(folder, name), content);
  return path.join(folder, name);
};

it('reads a random table in a random dialect', async () => {
  // 13 January 2026 disambiguates the order of day and month.
  const last = { amount: 150, day: 20_466, note: 'end' };
  await fc.assert(
    fc.property(randomRows, randomDialect, fc.boolean(), (some, dialect, isHinted) => {
      const rows = [...some, last];
      const table = parseTableBytes(writeTable(rows, dialect), { source, expected: isHinted ? ['note'] : [] });
      expect(table.header).toEqual(['amount', 'day', 'note']);
      const options = { source, column: 'c', table, setting: 'setting' };
      const amounts = parseNumbers(columnCells(table, 0), options);
      expect([[...amounts.values], amounts.invalid]).toEqual([
        rows.map(({ amount }) => (amount ?? Number.NaN) / 100),
        [],
      ]);
      expect([...parseDates(columnCells(table, 1), options).values]).toEqual(rows.map(({ day }) => day * 86_400_000));
      expect(columnCells(table, 2)).toEqual(rows.map(({ note }) => note));
    }),
    { seed: 40, numRuns: 300 },
  );
});

describe('the header and rows', () => {
  it.each<[string, string, RegExp | undefined]>([
    ['export details', 'Meter,A-17\nOwner,Ward 3\n\nage,dose\n61,7.25\n34,1.9\n', /2 lines above/],
    ['comments', '# made by, a script\nage,dose\n61,7.25\n34,1.9\n', /1 line above/],
    ['group names', 'Patient,Patient\nage,dose\n61,7.25\n34,1.9\n', /Joined the header in lines 1 to 2/],
    ['units', 'age,dose\nyears,mg\n61,7.25\n34,1.9\n', /line 2, which has units/],
    [
      'totals and a note',
      'age,dose\n61,7.25\n34,1.9\nTotal,9.15\n\nSource: ward 3\n',
      /line 6, a note.*line 4, a row of totals/,
    ],
    ['joined files', 'age,dose\n61,7.25\nage,dose\n34,1.9\n', /1 repetition/],
    ['an empty first column', ',age,dose\n,61,7.25\n,34,1.9\n', undefined],
    ['spaces around quotes', '"age", "dose"\n"61", "7.25"\n"34" , "1.9"\n', undefined],
    ['aligned columns', ' age   dose\n  61   7.25\n  34   1.9\n', undefined],
    ['a code fence', '```csv\nage,dose\n61,7.25\n34,1.9\n```\n', undefined],
  ])('are found despite %s', (_, text, notice) => {
    const { header, rows, notices } = read(text);
    expect([header, ...rows.map(({ cells }) => cells)].join('|')).toBe('age,dose|61,7.25|34,1.9');
    expect(notices.join(' ')).toMatch(notice ?? /^$/);
  });

  it.each([
    ['5.1,3.5,a\n4.9,3.0,a\n', 'column1,column2,column3'],
    ['0,1,2\n5.1,3.5,1\n4.9,3.0,0\n', '0,1,2'],
    ['country,2019,2020\nChad,1.5,1.6\nPeru,2.5,2.4\n', 'country,2019,2020'],
    ['dose, mg;age\n7,25;61\n1,9;34\n', 'dose, mg,age'],
    ['"age" "dose"\n"1" 61 7.25\n"2" 34 1.9\n', 'column1,age,dose'],
    ['rating,age\ngood,61\naverage,34\n', 'rating,age'],
    ['age,dose,notes\n61,7.25\n34,1.9\n', 'age,dose,notes'],
  ])('of %j are %s and two rows', (text, header) => {
    const table = read(text);
    expect([table.header.join(), table.rows.length]).toEqual([header, 2]);
  });

  it('keep their line numbers below a title and a cell of two lines', () => {
    expect(read('Title\r\n\r\na,b\r\n1,"x\r\ny"\r\n\r\n2,z\r\n').rows.map(({ line }) => line)).toEqual([4, 7]);
  });

  it.each([
    ['a,b,c\n1,2,3\n4,5,6\n7,8', /line 4 has 2 cells, but line 1 has 3.*cut off/],
    ['a,b\n1,2\n3,4,5\n6,7\n', /line 3 has 3 cells.*quotes/],
    ['a,b\n1,2\n3,"x\n4,5\n', /line 3 has a quote that is not closed/],
    ['a,a\n1,2\n', /two columns "a"/],
    [' \n,,\n', /is empty/],
  ])('of %j are refused', (text, message) => expect(() => read(text)).toThrow(message));
});

describe('numbers', () => {
  const numbers = (text: string) => {
    const table = read(`n;m\n${text}`.replaceAll(';', text.includes('\t') ? '\t' : ';'));
    return parseNumbers(columnCells(table, 0), { source, column: 'n', table, setting: 'data.decimal' });
  };
  it.each([
    ['1.234;a\n2.5;a', [1.234, 2.5]],
    ['1.234;a\n2,5;a', [1234, 2.5]],
    ['1.234;0,5\n2.345;1', [1234, 2345]],
    ['1,234;0,5\n2,345;1', [1.234, 2.345]],
    ['52.000;a\n940;a', [52_000, 940]],
    ['1.234\ta\n2.345\ta', [1.234, 2.345]],
    ['$12.50;a\n12%;a\n(3.5);a\n4.5-;a\n１２;a\n1e3;a', [12.5, 12, -3.5, -4.5, 12, 1000]],
  ])('%j are %j', (text, values) => expect([...numbers(text).values]).toEqual(values));

  it('that are ambiguous are refused with both readings and the setting', () => {
    expect(() => numbers('1.234;a\n2.345;a')).toThrow(
      /column n, "1.234" can be 1.234 or 1234\. Set data.decimal: "\."/,
    );
  });

  it('are not guessed from other text', () => {
    expect(numbers('1;a\n0x10;a\n1,2,3;a\n12 34;a\n--5;a\nabout 5;a\nn/e;a')).toMatchObject({
      invalid: [1, 2, 3, 4, 5],
      missing: 1,
    });
  });
});

describe('dates', () => {
  it.each([
    ['04.03.2026 10:00 UTC+01:00', '2026-03-04T09:00Z'],
    ['Wed, 4 Mar 2026 10:00:00 GMT+0100', '2026-03-04T09:00Z'],
    ['4/3/26 12:30 AM', '2026-03-04T00:30Z'],
    ['2026-03-04 24:00 CEST', '2026-03-04T22:00Z'],
    ['2026-03-04T10:00:00.25-05:30', '2026-03-04T15:30:00.250Z'],
  ])('%s is %s', (cell, iso) => {
    expect(parseDates([cell], { source, column: 'd', order: 'day-first', setting: 's' }).values[0]).toBe(
      Date.parse(iso),
    );
  });

  it('with a two-digit year come with a notice', () => {
    const { values, notices } = parseDates(['14.02.64', '14.02.69'], { source, column: 'd', setting: 's' });
    expect([...values]).toEqual([Date.UTC(2064, 1, 14), Date.UTC(1969, 1, 14)]);
    expect(notices).toEqual(['Column d: two-digit years, as in "14.02.64", are read as 1969 to 2068.']);
  });

  it.each(['30.02.2026', '2026-13-01', '2026-03-04 25:00', '1.2.10'])('%s is not a valid date', (cell) => {
    expect(parseDateTime(cell, 'day-first')).toBeUndefined();
  });

  it.each([
    [['03/04/2026'], /can be 2026-04-03 or 2026-03-04\. Set s: day-first/],
    [['13/04/2026', '04/13/2026'], /day first \("13\/04\/2026"\) and with the month first/],
  ])('%j are refused', (cells, message) => {
    expect(() => parseDates(cells, { source, column: 'd', setting: 's' })).toThrow(message);
  });
});

describe('text', () => {
  it('is decoded from a stream that splits characters', () => {
    const utf32 = new Uint8Array(Uint32Array.of(0xfeff, 0x61, 0x1f33b).buffer);
    for (const [encoding, bytes] of [
      ['utf-16le', Buffer.from('\ufeffa🌻', 'utf16le')],
      ['utf-32le', utf32],
    ] as const) {
      const decode = chunkDecoder(encoding, source);
      expect([...bytes].map((byte) => decode(Uint8Array.of(byte))).join('') + decode()).toBe('a🌻');
    }
  });

  it.each([
    ['Windows-1251', Buffer.from('a,\xcc\xee\xf1\xea\xe2\xe0\n', 'latin1'), /another alphabet/],
    ['Shift_JIS', Buffer.from('612c834a838183890a', 'hex'), /another alphabet/],
    ['mixed encodings', Buffer.concat([Buffer.from('Köln,'), Buffer.from('Nîmes', 'latin1')]), /mixes UTF-8/],
    ['an old workbook', Buffer.from('d0cf11e0a1b11ae1', 'hex'), /Office 97-2003/],
  ])('in %s is refused', (_, bytes, message) => expect(() => decodeText(bytes, source)).toThrow(message));
});

describe('a workbook', () => {
  it('gives numbers and dates of the sheet that has the expected column', async () => {
    // Excel counts 1 January 1970 as day 25,569.
    const data =
      rowOf(1, ['Title']) +
      rowOf(3, ['dose', 'day']) +
      rowOf(4, [1.234, { serial: 25_570 }]) +
      rowOf(5, [2, { serial: 25_570.75 }]);
    const workbook = file('w.xlsx', workbookOf({ Notes: rowOf(1, ['Read me']), Data: data }));
    const table = await readTableFile(workbook, { source, expected: ['Dose'] });
    expect(table.rows).toEqual([
      { line: 4, cells: [1.234, '1970-01-02'] },
      { line: 5, cells: [2, '1970-01-02T18:00:00'] },
    ]);
    expect(table.notices[0]).toBe('Of 2 sheets, only "Data" is read.');
  });

  it('that is truncated is rejected', async () => {
    const cut = file('cut.xlsx', workbookOf({ Data: rowOf(1, ['a']) }).subarray(0, 300));
    await expect(readTableFile(cut, { source })).rejects.toThrow(/the workbook is damaged/);
  });
});

it('refuses input past the limits within a heap of 200 MB', () => {
  const sparse = (name: string, bytes: number): string => {
    truncateSync(file(name, 'a,b'), bytes);
    return path.join(folder, name);
  };
  const member = gzipSync(Buffer.alloc(2 ** 20, '1,2\n'));
  const files = [
    sparse('one-line.csv', 500e6),
    sparse('huge.csv', TABLE_LIMITS.bytes + 1),
    file('long-line.csv', `a,b\n1,${'x'.repeat(TABLE_LIMITS.lineBytes)}\n`),
    file('wide.csv', `${'a,'.repeat(2_000_000)}\n`),
    file('long.csv', '1,2\n'.repeat(2 ** 21)),
    file('bomb.csv.gz', Buffer.concat(Array.from({ length: 5_000 }, () => member))),
    file('corner.xlsx', workbookOf({ Data: '<row r="1048576"><c r="XFD1048576"><v>1</v></c></row>' })),
  ];
  const script = `
    const { readTableFile } = await import(${JSON.stringify(import.meta.resolve('../../../src/util/formats/table-file.ts'))});
    for (const file of process.argv.slice(1))
      await readTableFile(file, { source: { name: 't', code: 'HELIO-1003' } }).catch((error) => console.log(error.what));
    // Linux keeps the parent's maxRSS across exec, but not VmHWM.
    const status = (await import('node:fs')).readFileSync('/proc/self/status', 'utf8');
    console.log(Number.parseInt(status.split('VmHWM:')[1]) < 800_000);`;
  const printed = execFileSync(process.execPath, [
    '--max-old-space-size=200',
    '--input-type=module',
    '-e',
    script,
    ...files,
  ]);
  expect(printed.toString().replaceAll('t cannot be read: ', '').trim().split('\n')).toEqual([
    'line 1 is longer than 16 MiB.',
    'it holds more than 512 MiB.',
    'line 2 is longer than 16 MiB.',
    'it has more than 200,000 columns.',
    'its 2,097,152 lines need about 448 MiB of memory.',
    'it holds more than 512 MiB.',
    'its 1,048,576 lines need about 449 MiB of memory.',
    'true',
  ]);
});

it('reads JSON Lines with a single row, if the row has the expected columns', () => {
  const { header, rows } = read('{"Age": 61, "dose": 7.25}\n', ['age']);
  expect([header, rows.map(({ cells }) => cells)]).toEqual([['Age', 'dose'], [[61, 7.25]]]);
  expect(() => read('{"error": "not found"}', ['age'])).toThrow('does not hold exactly one table');
});

it.each([
  ['{"age": {"7": 61, "2": 34}, "dose": {"7": 1, "2": 3}}', 1],
  ['{"7": {"age": 61}, "2": {"age": 34}}', 1],
  ['{"age": {"2": 34, "7": 61}, "dose": {"2": 3, "7": 1}}', 0],
  ['[{"7": 61, "2": 1}, {"7": 34, "2": 3}]', 0],
])('reports whether the rows of %s are reordered', (text, count) => {
  expect(read(text).notices).toEqual(Array(count).fill(expect.stringContaining('sorted by their index')));
});

it('reads JSON in one line up to the limit for JSON, which is above that for a line', async () => {
  const row = JSON.stringify({ note: 'x'.repeat(2 ** 20), dose: 1 });
  const jsonOf = (rows: number): string => file(`${rows}.json`, `[${Array(rows).fill(row).join()}]`);
  expect((await readTableFile(jsonOf(19), { source })).rows).toHaveLength(19);
  await expect(readTableFile(jsonOf(33), { source })).rejects.toThrow('it holds more than 32 MiB of JSON');
});

it('refuses tables that the old generation of a small heap cannot hold', () => {
  const numbers = Array.from({ length: 20 }, (_, i) => 10.25 + i);
  const files = [
    file('heap.csv', `${numbers.join()}\n`.repeat(300_000)),
    file('heap.json', JSON.stringify(Array(70_000).fill({ ...numbers }))),
    // The reader pads a sheet to a rectangle.
    file('heap.xlsx', workbookOf({ Data: rowOf(1, numbers) + rowOf(1_000_000, numbers) })),
  ];
  const script = `import { readTableFile } from '${new URL('../../../src/util/formats/table-file.ts', import.meta.url)}';
    for (const file of process.argv.slice(1))
      await readTableFile(file, { source: { name: 't', code: 'HELIO-1003' } }).catch((error) => console.log(error.what));`;
  const flags = ['--max-old-space-size=256', '--input-type=module', '-e'];
  expect(execFileSync(process.execPath, [...flags, script, ...files]).toString()).toMatch(
    /its 300,000 lines need about 229 MiB of memory\.\n.*its 70,000 lines need about \d+ MiB of memory\.\n.*its 1,000,000 lines need/,
  );
});

it.each([
  '<row r="1048575" ht="12.8"/><row r="1048576" ht="12.8"></row>',
  '<row r="1048576"><c r="A1048576" s="0"/></row>',
  '<row><c r="A1048576" s="0"/></row>',
])('does not count the formatted empty rows at the end of a sheet: %s', async (empty) => {
  const bytes = workbookOf({ Data: rowOf(1, ['a', 'b']) + rowOf(2, ['x', 1]) + rowOf(4, ['y', 2]) + empty });
  const { rows } = await parseWorkbook(bytes, { source, maxCells: 100 }, 2 ** 20);
  expect(rows.map(({ line, cells }) => [line, ...cells])).toEqual([
    [2, 'x', 1],
    [4, 'y', 2],
  ]);
});

it('reads all Zstandard frames of a table, and refuses one with junk between them', async () => {
  const [first, second] = [zstdCompressSync('a,b\n1,2\n'), zstdCompressSync('3,4\n')];
  expect((await readTableFile(file('two.csv.zst', Buffer.concat([first, second])), { source })).rows).toHaveLength(2);
  const damaged = file('junk.csv.zst', Buffer.concat([first, Buffer.from('\n'), second]));
  await expect(readTableFile(damaged, { source })).rejects.toThrow('its Zstandard data are damaged');
});
