import { describe, expect, it } from 'vitest';
import { csvRecords } from '../../../src/data/text/table-records.ts';
import { parseDelimited } from '../../../src/util/formats/delimited.ts';

const source = { name: 'a.csv', code: 'HELIO-1003' } as const;

describe.each([',', ';', '\t'])('with the separator %j', (separator) => {
  /** Twelve rows, with `cell` in lines 4 and 9. */
  function fileWith(cell: string, column: number): string {
    const rows = Array.from({ length: 12 }, (_, i) => [`${i * i}`, 'Paris', 'well']);
    rows[2]![column] = rows[7]![column] = cell;
    return [['age', 'prompt', 'completion'], ...rows].map((row) => `${row.join(separator)}\n`).join('');
  }

  it.each([
    ['"Paris', 1],
    ['"', 0],
    ['"', 1],
    ['"', 2],
  ])('two cells %s in column %i are refused, because the rows between them would be lost', (cell, column) => {
    const text = fileWith(cell, column);
    for (const read of [() => parseDelimited(text, { source }), () => csvRecords(text, source)])
      expect(read).toThrow(/begins in line 4 contains 5 more lines/);
  });

  it('an address of several lines is not reported', () => {
    const text = fileWith('"1 Main St, Apt 2\nSpringfield\nIL, USA"', 1);
    expect([parseDelimited(text, { source }).notices, csvRecords(text, source).notices]).toEqual([[], []]);
  });
});

it('prose with a comma in its first line is not reported', () => {
  expect(csvRecords('prompt,completion\n"Hello,\nhow are you?",Fine\n', source).notices).toEqual([]);
});

it('two lines of prose with one comma each are one cell', () => {
  const text = `text,label\n${'Good,yes\nBad,no\n'.repeat(5)}"Well, it works\nmostly",yes\n`;
  expect(parseDelimited(text, { source }).rows).toHaveLength(11);
});

it('a comment between two stray quotes does not hide the lost rows', () => {
  const rows = Array.from({ length: 20 }, (_, i) => `${i},${i === 3 || i === 15 ? '"' : 'fine'},no\n`);
  const text = `x,note,y\n${rows.toSpliced(5, 0, '# batch 2\n').join('')}`;
  expect(() => parseDelimited(text, { source })).toThrow('which would be lost');
});

it('code that is indented with a tab is one cell', () => {
  const text = `label\ttext\n${'yes\t"def f(a):\n\treturn a"\n'.repeat(4)}`;
  expect(parseDelimited(text, { source }).rows).toHaveLength(4);
});
