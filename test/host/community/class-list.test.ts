import { parse } from 'csv-parse/sync';
import { expect, it } from 'vitest';
import { invitationsCsv } from '../../../src/api/schemas/people-text.ts';
import { readClassList } from '../../../src/host/user-input/class-list.ts';
import { planImport } from '../../../src/host/user-input/import-plan.ts';
import { rowOf, workbookOf } from '../../util/formats/workbook-writer.ts';

const read = async (content: string | Uint8Array) => (await readClassList(Buffer.from(content))).people;
const plan = async (text: string, tenants: Parameters<typeof planImport>[1] = []): Promise<string[]> =>
  planImport(await read(text), tenants).map(({ action, name, note }) => [action, name, note].filter(Boolean).join(' '));

it.each([
  [
    'a workbook',
    workbookOf({
      '7B':
        rowOf(1, ['Class list']) +
        rowOf(3, ['Name', 'Class', 'Credits']) +
        rowOf(4, ["Zoë O'Neil", '7B', 12.5]) +
        rowOf(5, ['Li Na', '7B']),
    }),
  ],
  ['UTF-8 with a byte order mark', "\ufeffName,Class,Credits\r\nZoë O'Neil,7B,12.5\r\nLi Na,7B,\r\n,,\r\n"],
  [
    'German Excel',
    Buffer.from(
      "Klassenliste;;;;\r\n;;;;\r\nNr.;Name;Vorname;Klasse;Guthaben\r\n1;O'Neil;Zoë;7B;12,50\r\n2;Na;Li;7B;\r\n",
      'latin1',
    ),
  ],
  [
    'Unicode text',
    Buffer.from(
      "\ufeffFirst Name [Required]\tSURNAME\tForm\tCredits\r\nZoe\u0308\tO'Neil \t7B\t€12.50\r\nLi\tNa\t7B\t-",
      'utf16le',
    ),
  ],
  [
    'a sheet with a title and a total',
    "Class,7B,\nTeacher,Ms Roy,Room 4\nStudent name,Group,Credits\nZoë\u00a0O'Neil,7B,12.5\n\nLi Na,7B,\nTotal,,12.5",
  ],
])('reads a list saved as %s', async (_, content) => {
  expect(await read(content)).toMatchObject([
    { displayName: "Zoë O'Neil", group: '7B', creditsMicro: 12_500_000, error: undefined },
    { displayName: 'Li Na', group: '7B', creditsMicro: undefined, error: undefined },
  ]);
});

it.each([
  ['Ann Lee\nBo Kim', ['Ann Lee', 'Bo Kim']],
  ['Full name\nAnn Lee\nBo Kim', ['Ann Lee', 'Bo Kim']],
  ['Class 7B\n\nName\nLee, Ann\n"Kim, Bo"', ['Lee, Ann', 'Kim, Bo']],
  ['Name,First name\nAnn Lee,Ann\nBo Kim,Bo', ['Ann Lee', 'Bo Kim']],
  ['Name,Credits\nAnn Lee,5\n\nBo Kim,', ['Ann Lee', 'Bo Kim']],
  ['Name,Credits\nAnn Lee,5\nBo Kim', ['Ann Lee', 'Bo Kim']],
  ['First name,Last name\n芳,王\n민준,김\nさくら,佐々木\nAnn,王', ['王芳', '김민준', '佐々木さくら', 'Ann 王']],
])('finds every name in %j', async (text, names) => {
  expect((await read(text)).map(({ displayName }) => displayName)).toEqual(names);
});

it('refuses a table whose columns it would have to guess', async () => {
  await expect(read('Lee,Ann\nKim,Bo')).rejects.toThrow('no column has a heading for names');
  await expect(read('Name,Credits\n')).rejects.toThrow('no rows');
  await expect(read('')).rejects.toThrow('empty');
});

it('reports every bad row', async () => {
  const rows = ['Ann,,1,', ',,2,', 'Bo,,-1,', 'Cy,,ten,', 'Di,d i,1,', 'Ed,,1,ed', 'ANN,,1,', '#REF!,,1,', 'Fay,,###,'];
  expect(await plan(['Name,Account,Credits,Email', ...rows].join('\n'))).toEqual(
    [
      'create ann',
      'no name',
      '"-1" is not',
      '"ten" is not',
      '"d i" is not',
      '"ed" is not',
      'Line 2 has',
      'formula',
      '"###" is not',
    ].map((part) => expect.stringContaining(part)),
  );
});

it('derives distinct account names in any script', async () => {
  expect(await plan("Name\nZoë O'Neil\nZoe ONeil\nŁukasz Groß\n王芳\nمحمد\n../x")).toEqual(
    ['zoe-oneil', 'zoe-oneil-2', 'lukasz-gross', 'person', 'person-2', 'x'].map((name) => `create ${name}`),
  );
});

it("gives neither a namesake nor a sibling someone else's account", async () => {
  const ann = { name: 'ann-lee', displayName: 'Ann Lee', group: '7A', email: 'lee@example.org' };
  const first = async (text: string, tenants = [ann]) => (await plan(text, tenants))[0];
  expect(await first('Name,Class\nAnn Lee,7A')).toBe('keep ann-lee');
  expect(await first('Name,Class\nAnn Lee,8B')).toMatch(/^create ann-lee-2 Someone in 7A has the same name/);
  expect(await first('Name,Email\nAnn Lee,other@example.org')).toMatch(/^create ann-lee-2/);
  expect(await first('Name,Email\nBen Lee,lee@example.org')).toMatch(/^error Ann Lee has this email address/);
  expect(await first('Name,Class,Email\nAnn Lee,8A,LEE@example.org')).toBe('update ann-lee The group was 7A.');
  for (const known of [ann, { name: 'ann-lee', displayName: 'Ann Lee' } as typeof ann])
    expect(await first('Name\nAnn Lee', [known])).toMatch(/^error The account ann-lee has the same name/);
  expect(await first('Name,Class\nAnn Lee,8B', [{ ...ann, group: undefined! }])).toMatch(/^error .* same name/);
  expect(await first('Name,Account\nAnn Lee,ann-lee')).toBe('keep ann-lee');
  expect(await first('Name\nAnn Lee', [ann, { ...ann, name: 'ann-2', group: '8B' }])).toMatch(/^error .* both fit/);
});

it("reads a list with a mark in Excel's last column, and counts the rows below thousands of empty headings", async () => {
  const mark = '<c r="D2" s="1"/><c r="XFD2" t="inlineStr"><is><t>x</t></is></c></row>';
  const rows = Array.from({ length: 1_900 }, (_, i) => rowOf(i + 2, [`Pupil ${i}`, '7B']));
  const people = await read(workbookOf({ list: rowOf(1, ['Name', 'Class']) + rows.join('').replace('</row>', mark) }));
  expect([people.length, people[0], people.at(-1)]).toMatchObject([
    1_900,
    { displayName: 'Pupil 0', group: '7B' },
    { line: 1_901, displayName: 'Pupil 1899' },
  ]);
  await expect(read(`Name${','.repeat(16_000)}\n${'a\n'.repeat(3_000)}`)).rejects.toThrow('it has 3,000 rows');
  const headings = Array.from({ length: 16_000 }, (_, i) => `,h${i}`).join('');
  await expect(read(`Name${headings}\n${'a\n'.repeat(1_000)}`)).rejects.toThrow('more than 1,000,000 cells');
});

it('exports links in which no cell is a formula, and reads that export back', async () => {
  const names = ['=HYPERLINK("x")', '@Zoë, "Z"', '-1+1'];
  const group = '7B;=1+1';
  const csv = invitationsCsv(
    names.map((displayName, i) => ({
      displayName,
      name: `p${i}`,
      group,
      email: null,
      link: 'https://x/#open=1',
      expiresAtS: 0,
    })),
  );
  const cells = [...parse(csv, { bom: true }).flat(), ...csv.split(/[;\n]/)];
  expect(cells.filter((cell) => /^"?[=+\-@]/.test(cell))).toEqual([]);
  expect(await read(csv)).toMatchObject(names.map((displayName, i) => ({ displayName, account: `p${i}`, group })));
});
