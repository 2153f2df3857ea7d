import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { parquetWriteBuffer } from 'hyparquet-writer';
import { afterAll, describe, expect, it } from 'vitest';
import { encodeNewRows, readTableExamples } from '../../src/data/tables/index.ts';
import { openWhole } from '../../src/data/text/corpus.ts';
import { readTable } from '../../src/energy/sources/table-file.ts';

/** Files as exported by spreadsheets, databases and R. Each must give the same examples as its clean equivalent. */

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-exports-'));
afterAll(() => rmSync(folder, { recursive: true }));
let files = 0;
function file(content: string | Uint8Array, ending = 'csv'): string {
  const place = path.join(folder, `${files++}.${ending}`);
  writeFileSync(place, content);
  return place;
}

/** @param host the table that determines the layout, if different from `content` */
async function read(content: string, host?: string) {
  const request = { target: ['y'], heldOut: 0, task: 'auto' } as const;
  const given = host === undefined ? undefined : (await readTableExamples([file(host)], request)).layout;
  const { set, layout, notices } = await readTableExamples([file(content)], request, given);
  const names = layout.features.map(({ name }) => name);
  return { examples: { names, features: [...set.features], targets: [...set.targets] }, notices: notices.join('\n') };
}
const rowsOf = (count: number, row: (i: number) => string): string =>
  Array.from({ length: count }, (_, i) => row(i)).join('\n');

describe('totals', () => {
  const [north, south] = ['n,1,10.5\nn,2,11.5\n', 's,4,1.5\ns,5,2.5\n'];

  it.each([
    ['below each group', `${north}n Total,3,22\n${south}s Total,9,4\nGrand Total,12,26`],
    ['above each group', `Subtotal,3,22\n${north}Subtotal,9,4\n${south}`],
    ['above all rows', `Total,12,26\n${north}${south}`],
    ['without a label', `${north}${south},12,26`],
    ['in French, rounded', `${north}${south}Total général,12,26.1`],
    ['of a pivot table', `${north}${south}All,12,26`],
  ])('are skipped %s', async (_, rows) => {
    const { examples, notices } = await read(`g,a,y\n${rows}`);
    expect(examples).toEqual((await read(`g,a,y\n${north}${south}`)).examples);
    expect(notices).toMatch(/Skipped \d rows? of totals or subtotals/);
  });

  it.each([
    ['a category whose rows do not all add up', `${north}total hip,3,22\n${south}total hip,7,1`, 6],
    ['a last row with a gap', `${north}${south},12,3.5`, 5],
    ['comments that add up by chance', `${north}a total mess,3,22\n${south}sum it,1,1\nin total,2,7`, 7],
  ])('are not confused with %s', async (_, rows, count) => {
    expect((await read(`g,a,y\n${rows}`)).examples.targets).toHaveLength(count);
  });
});

describe('a table equals its clean equivalent', () => {
  const clean = 'a,y\n7,p\n-3.5,q\n0,q';

  it.each([
    ['accounting format', 'a,y\n $ 7.00 ,p\n $ (3.50),q\n $ -   ,q', clean],
    ['accounting format in euros', 'a;y\n7,00 €;p\n(3,50) €;q\n-   €;q', clean],
    ['a unit in most cells', 'a,y\n7 kg,p\n-3.5 kg,q\n0,q', clean],
    ['a customer number', 'Kundennummer,a,y\n512,7,p\n377,-3.5,q\n941,0,q', clean],
    ['localized errors', 'a;y\n7;p\n#WERT!;q\n#VALEUR!;q\n2;p', 'a,y\n7,p\n,q\n,q\n2,p'],
    ["MySQL's zero date", 'a,y\n2026-03-04,p\n0000-00-00,q', 'a,y\n2026-03-04,p\n,q'],
    ["MySQL's borders", '+---+---+\n| a | y |\n+---+---+\n| 7 | p |\n| -3.5 | q |\n| 0 | q |\n+---+---+\n', clean],
    ['a subset from write.table', '"a" "y"\n"3" 7 "p"\n"8" -3.5 "q"\n"5" 0 "q"', clean],
    ['a note with a comma', 'a,b,y\n7,1,p\n3,5,q\n\nSource: Office, 2026', 'a,b,y\n7,1,p\n3,5,q'],
    ['omitted last cells', 'y,a,b,c\np,9,2,3\nq,2,3\np,4\nq,5,6,7', 'y,a,b,c\np,9,2,3\nq,2,3,\np,4,,\nq,5,6,7'],
    ['the repeated key of a join', 'a,y,a\n7,p,7\n-3.5,q,-3.5\n0,q,0', clean],
    [
      'a header of two lines',
      ',Old,,New,\ny,a,b,a,b\np,9,2,3,4\nq,5,6,7,8',
      'y,Old a,Old b,New a,New b\np,9,2,3,4\nq,5,6,7,8',
    ],
    ['JSON Lines', '{"a":7,"y":"p"}\n{"y":"q","a":-3.5}\n{"a":0,"y":"q"}', clean],
    ['wrapped JSON', '{"data":[{"a":7,"y":"p"},{"a":-3.5,"y":"q"},{"a":0,"y":"q"}],"links":[{"rel":"next"}]}', clean],
    ['parallel arrays beside a detail', '{"unit":"kg","a":[7,-3.5,0],"y":["p","q","q"]}', clean],
  ])('with %s', async (_, saved, twin) => {
    expect((await read(saved)).examples).toEqual((await read(twin)).examples);
  });

  it('unless short rows have lost a cell in the middle', async () => {
    await expect(read('y,a,c\np,u\nq,v\np,4,u\nq,5,v\np,7,u\nq,1,v')).rejects.toThrow('line 2 has 2 cells');
  });
});

it.each<[string, (i: number) => unknown]>([
  ['Jahr', (i) => 1990 + i],
  ['temperature', (i) => 10 + i],
  ['load (kg)', (i) => i],
  ['phone', (i) => i % 2],
  ['email', (i) => (i % 3 === 0 ? 'yes' : 'no')],
])('the column %s is a feature, not an identifier', async (name, cell) => {
  const { examples } = await read(`${name},b,y\n${rowsOf(30, (i) => `${cell(i)},${i % 7},${i % 2}`)}`);
  expect(examples.names).toEqual([name, 'b']);
});

describe('three decimals beside a whole number', () => {
  it.each([
    ['x,y\n89.800,a\n90,b\n91.250,a', [89.8, 90, 91.25]],
    ['x;y\n89,800;a\n90;b\n91,250;a', [89.8, 90, 91.25]],
    ['x,y\n1.500,a\n-999,b\n2.250,a\n-999,b', [1.5, -999, 2.25, -999]],
  ])('are read in %j', async (text, values) => expect((await read(text)).examples.features).toEqual(values));

  it.each(['x,y\n89.800,a\n900,b', 'x;y\n89.800;a\n900;b', 'x,y\n1.200,a\n900,b\n950.000,a'])(
    'are refused in %j, where they may be thousands',
    (text) => expect(read(text)).rejects.toThrow(/can be .* or /),
  );
});

describe("a file beside the host's table", () => {
  it.each([
    ['a;y\n1.200;p', 'a;y\n1.300,5;p\n900;q', 1200, /"1.200" is read as 1200, with the decimal mark of the run/],
    ['a,y\n1.200,p', 'a;y\n1.300,5;p\n900;q', 1.2, /^$/],
    ['a,y\n"1,125",p', 'a;y\n1,5;p\n2,25;q', 1125, /If that is wrong, .* or save .* decimal points/],
    ['a,y\n1.125,p', 'a;y\n1,5;p\n2,25;q', 1.125, /^$/],
    ['a,y\n12,p', 'a,y\n$12,p\n$50,q', 12, /^$/],
  ])('reads %j after %j as %d', async (site, host, value, notice) => {
    const { examples, notices } = await read(site, host);
    expect(examples.features).toEqual([value]);
    expect(notices).toMatch(notice);
  });

  it.each([
    ['a,y\n12%,p', 'a,y\n0.12,p\n0.5,q', 'reads this column without %'],
    ['a,y\n0.12,p', 'a,y\n12%,p\n50%,q', 'reads this column in %'],
    ['a,y\n€12,p', 'a,y\n$12,p\n$50,q', 'reads this column in $'],
  ])('refuses %j after %j, because the unit differs', (site, host, why) =>
    expect(read(site, host)).rejects.toThrow(why),
  );

  it('may spell booleans differently', async () => {
    const { examples } = await read('c,y\nt,p\nFALSCH,q\n1,q', 'c,y\nTRUE,p\nFALSE,q');
    expect(examples.features).toEqual([0, 1, 1, 0, 0, 1]);
    await expect(read('c,y\n0,p', 'c,y\nf,p\nm,q')).rejects.toThrow('does not know');
  });

  it("may spell out the booleans of the host's Parquet file", async () => {
    const columnData = [
      { name: 'c', data: [true, false] },
      { name: 'y', data: ['p', 'q'] },
    ];
    const request = { target: ['y'], heldOut: 0 };
    const { layout } = await readTableExamples([file(new Uint8Array(parquetWriteBuffer({ columnData })))], request);
    const { set } = await readTableExamples([file('c,y\nFalse,p\nTRUE,q')], request, layout);
    expect([...set.features]).toEqual([0, 1]);
  });

  it('may be one column with decimal commas', async () => {
    const { layout } = await readTableExamples([file('a;y\n1,5;p\n2;q')], { target: ['y'], heldOut: 0 });
    const { features } = await encodeNewRows([file('a\n12,5\n13,25')], {
      layout,
      scaling: { mean: [0], deviation: [1] },
    });
    expect([...features]).toEqual([12.5, 13.25]);
  });
});

describe('text records in a wrapper', () => {
  const texts = (json: string, field?: string) =>
    [...openWhole([file(json, 'json')], field).documents()].map(({ text }) => text);

  it.each([
    '{"data":[{"text":"a"},{"text":"b"}]}',
    '{\n "version": "1.0",\n "train": [\n  {"text":"a"},\n  {"text":"b"}\n ]\n}\n',
  ])('are read from %j', (json) => expect(texts(json)).toEqual(['a', 'b']));

  it('are refused if more data follow', () => {
    expect(() => texts('{"train":[{"text":"a"}],\n"test":[{"text":"b"}]}')).toThrow(':2 has more data after the array');
  });

  it('are not confused with the messages of one conversation', () => {
    const json = '{"data":[{"role":"user","content":"u"},{"role":"assistant","content":"x"}]}';
    expect(texts(json, 'data')).toEqual(['u\nx']);
  });
});

describe('a notice names', () => {
  it('postal codes that are read as numbers', async () => {
    expect((await read('Postal Code,y\n02134,p\n94105,q')).notices).toContain('Postal Code is read as a number');
  });

  it('columns that only a later file has', async () => {
    const { notices } = await readTableExamples([file('a,y\n1,p\n5,q'), file('A,b,y\n2,7,p')], {
      target: ['y'],
      heldOut: 0,
    });
    expect(notices).toEqual([expect.stringMatching(/^Not used, because .* lacks them: b\.$/)]);
  });

  it('times of an energy series that may be the ends of their rows', () => {
    const said: string[] = [];
    const series = { path: file('period_end,value\n2026-03-04T11:00Z,5'), time: 'time', stepMinutes: 60 };
    readTable(series, ['value'], { say: (sentence) => said.push(sentence) });
    expect(said).toEqual([expect.stringContaining('one step late')]);
  });
});
