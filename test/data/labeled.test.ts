import { mkdirSync, mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { isClassifierRun, withLabeledData } from '../../src/coordinator/config/classifier-job.ts';
import { columnsOfFile } from '../../src/coordinator/config/draft/inspect-file.ts';
import { readRunFile } from '../../src/coordinator/config/run-file.ts';
import { inputColumnsOf, openUnknownTable, targetColumnOf } from '../../src/data/labeled/columns.ts';
import { checkClasses, readLabeledTable, tableInputs } from '../../src/data/labeled/labeled-data.ts';
import { inferLabels, type LabelRequest, labelNames } from '../../src/data/labeled/labels.ts';
import { openTable } from '../../src/data/tables/table-parts.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-labeled-'));
let files = 0;

async function read(content: string, request: Partial<LabelRequest> = {}, extension = 'csv') {
  const file = path.join(folder, `${files++}.${extension}`);
  writeFileSync(file, content);
  const parts = await openUnknownTable([file], request.target ?? []);
  const target = request.target ?? [targetColumnOf(parts[0]!, 'text')];
  const columns = inputColumnsOf(parts[0]!, 'text', target);
  const labels = inferLabels(parts, { ...request, target });
  const data = await readLabeledTable(parts, { kind: 'text', columns }, labels, folder);
  const texts = Array.from({ length: data.count }, (_, row) => Object(data.inputOf(row)).texts.join('|'));
  const notices = [...labels.notices, ...data.notices];
  return {
    columns,
    target,
    task: labels.task,
    names: labelNames(labels),
    texts,
    targets: [...data.targets].map(Number),
    notices,
    data,
  };
}
const lines = (count: number, line: (i: number) => string): string =>
  Array.from({ length: count }, (_, i) => `${line(i)}\n`).join('');

describe('the columns of a classifier', () => {
  it.each([
    ['id,Review,Sentiment', ['Review'], 'Sentiment'],
    ['premise,hypothesis,label', ['premise', 'hypothesis'], 'label'],
    ['id,body,category', ['body'], 'category'],
  ])('are found in %s', async (header, columns, target) => {
    expect(await read(`${header}\n1,a fine film,up\n2,a dull film,down\n`)).toMatchObject({
      columns,
      target: [target],
    });
  });

  it.each([
    ['words', ['up', 'down', 'up']],
    ['class numbers', [1, 0, 1]],
    ['quantities', [0.5, 1.25, 3.75]],
  ])('are numbered in a table of %s without a header, whose first row is data', async (_, labels) => {
    expect(await read(lines(3, (i) => `a fine film ${i},${labels[i]}`))).toMatchObject({
      ...{ columns: ['column1'], target: ['column2'], texts: ['a fine film 0', 'a fine film 1', 'a fine film 2'] },
      notices: expect.arrayContaining([expect.stringContaining('Found no header')]),
    });
  });

  it('keep a header that is also the name of a class', async () => {
    expect((await read('text,spam\nbuy it now,spam\nsee you soon,ham\n')).target).toEqual(['spam']);
  });

  it.each(['// exported, at last', '# exported\r\n  # "today"'])(
    'are found in JSON Lines below %j',
    async (comment) => {
      const records = lines(2, (i) => JSON.stringify({ text: `# ${i} // x`, label: i }));
      expect((await read(`${comment}\n${records}`, {}, 'jsonl')).texts).toEqual(['# 0 // x', '# 1 // x']);
    },
  );

  it('must be named if several could be the label', async () => {
    await expect(read('body,team,urgency\na fine film,a,b\na dull film,b,c\n')).rejects.toThrow(
      /any of team.*urgency could be/,
    );
  });
});

describe('texts', () => {
  it.each(['#1 on my list', 'Total waste of time', 'Total', 'None', 'N/A', '007', '=SUM(A1)', '1.50', '-'])(
    'keep %j as it is written, in any row',
    async (text) => {
      const { texts, notices } = await read(`text,label\n${text},a\nfine,b\n${text},b\ndull,a\n${text},a\n`);
      expect([texts, notices]).toEqual([[text, 'fine', text, 'dull', text], []]);
    },
  );

  it('are left out with their line if they are empty', async () => {
    expect(await read('text,label\nfine,a\n" ",b\ndull,b\n')).toMatchObject({
      ...{ texts: ['fine', 'dull'], targets: [0, 1] },
      notices: [expect.stringMatching(/Left out 1 row with an empty text .*line 3/)],
    });
  });
});

describe('labels', () => {
  it.each([
    ['classes', (i: number) => ['ham', 'spam'][i % 2], 'classification', ['ham', 'spam']],
    ['class numbers', (i: number) => i % 3, 'classification', ['0', '1', '2']],
    [
      'a class named none',
      (i: number) => ['none', 'mild', 'severe'][i % 3],
      'classification',
      ['mild', 'none', 'severe'],
    ],
    ['quantities', (i: number) => i * 0.37, 'regression', ['label']],
    ['Python lists', (i: number) => [`"['a b', 'c']"`, '[]', `['c']`][i % 3], 'multi-label', ['a b', 'c']],
  ])('are read from %s', async (_, label, task, names) => {
    const data = await read(`text,label\n${lines(60, (i) => `text ${i},${label(i)}`)}`);
    expect([data.task, data.names, data.texts.length]).toEqual([task, names, 60]);
  });

  it('keep the order of data.classes, which may list absent ones', async () => {
    const classes = { Label: ['World', 'Sports', 'Business'], other: ['a'] };
    const names = classes.Label;
    expect(await read('text,label\nx,Business\ny,World\n', { classes })).toMatchObject({ names, targets: [2, 0] });
    expect(await read('text,label\nx,"[""Sports""]"\n', { classes })).toMatchObject({ names, targets: [0, 1, 0] });
    await expect(read('text,label\nx,Arts\ny,World\n', { classes })).rejects.toThrow(/line 2.*Arts/);
    const numbers = Array.from({ length: 30 }, (_, i) => `${29 - i}`);
    const numbered = await read(`text,label\n${lines(30, (i) => `x,${i}`)}`, { classes: { label: numbers } });
    expect([numbered.task, numbered.targets]).toEqual(['classification', numbers.map(Number)]);
  });

  it('are the same from lists, joined names and columns of 0 and 1', async () => {
    const wanted = { task: 'multi-label', names: ['a', 'b'], targets: [1, 1, 0, 1, 0, 0] };
    const records = [['a', 'b'], ['b'], []].map((labels) => JSON.stringify({ text: 'x', labels }));
    expect(await read(records.join('\n'), {}, 'jsonl')).toMatchObject(wanted);
    expect(await read('text,labels\nx,a|b\ny,b\nz,\n', { task: 'multi-label' })).toMatchObject(wanted);
    expect(await read('text,a,b\nx,1,1\ny,0,1\nz,0,0\n', { target: ['a', 'b'] })).toMatchObject(wanted);
  });

  it.each([(i: number) => 1_000 + i, (i: number) => `case-${(i * 7_919).toString(16)}`])(
    'are refused if they are IDs',
    async (id) => {
      await expect(read(`text,label\n${lines(40, (i) => `text ${i},${id(i)}`)}`)).rejects.toThrow(
        /label looks like IDs/,
      );
    },
  );
});

describe('unusual labels', () => {
  const jsonl = (...labels: unknown[]) =>
    read(
      lines(labels.length, (i) => JSON.stringify({ text: 'x', labels: labels[i] })),
      {},
      'jsonl',
    );
  const column = (label: (i: number) => unknown, request = {}) =>
    read(`text,label\n${lines(60, (i) => `text ${i},${label(i)}`)}`, request);

  it('may be lists in some rows and one name in others', async () => {
    expect(await jsonl(['a', 'b'], 'b', 'a')).toMatchObject({ task: 'multi-label', targets: [1, 1, 0, 1, 1, 0] });
    expect(await jsonl('[deleted]', 'kept')).toMatchObject({ task: 'classification', names: ['[deleted]', 'kept'] });
  });

  it('are unescaped in JSON lists', async () => {
    expect((await jsonl('["caf\\u00e9"]', ['5" disk'])).names).toEqual(['5" disk', 'café']);
  });

  it('are refused if their lists hold records', async () => {
    await expect(jsonl([{ name: 'a' }], [{ name: 'b' }])).rejects.toThrow(/lists in labels hold records/);
  });

  it('get a notice if -1 may mark unlabeled rows, or if numbers may be IDs', async () => {
    expect((await column((i) => (i % 3) - 1)).notices).toEqual([expect.stringMatching(/^-1 in label is taken/)]);
    expect((await column((i) => (i % 5) - 2)).notices).toEqual([]);
    expect((await column((i) => 2 * (i % 2) - 1)).notices).toEqual([]);
    expect((await column((i) => 1_000_003 + 7_919 * i)).notices.join()).toMatch(/If these are IDs/);
    expect((await column((i) => 150_000 + 2_500 * i)).notices.join()).not.toMatch(/IDs/);
  });

  it('keep their spellings with the type exact', async () => {
    const { names, targets } = await column((i) => ['a', 'A', 'b'][i % 3], { columns: { label: 'exact' } });
    expect(targets.slice(0, 3).map((label) => names[label])).toEqual(['a', 'A', 'b']);
  });

  it('are counted after rows were left out', async () => {
    const { data: two } = await read('text,label\nfine,a\nnice,a\n,b\ndull,c\n');
    expect(checkClasses(two).join()).toMatch(/No usable example for 1 label: b\..*one example each for 1 label: c\./);
    const { data: one } = await read('text,label\nfine,a\nnice,a\n,b\n');
    expect(() => checkClasses(one)).toThrow(/Every usable example has the label "a"\. Left out 1 row/);
  });
});

describe("a classifier's table", () => {
  const write = (name: string, content: string): string => {
    writeFileSync(path.join(folder, name), content);
    return path.join(folder, name);
  };
  function jobWith(data: unknown) {
    mkdirSync(path.join(folder, 'bert'), { recursive: true });
    write('bert/config.json', JSON.stringify({ model_type: 'bert', architectures: ['BertForMaskedLM'] }));
    return readRunFile(write('run.yaml', JSON.stringify({ model: './bert', data }))).job;
  }
  const record = '{"text":"fine","label":"a"}';

  it.each([`${record}\r${record}\r`, `[${record},${record}]`, `[\n${record},\n${record}\n]`])(
    'has its columns in %j',
    async (content) => expect(await columnsOfFile(write('rows.jsonl', content))).toEqual(['text', 'label']),
  );

  it('is blamed for its damage, not the encoder', async () => {
    const job = jobWith(write('empty.csv', ''));
    expect(await isClassifierRun(job, folder)).toBe(true);
    await expect(withLabeledData(job, folder, 'text')).rejects.toThrow(/The table .*empty\.csv/);
  });

  it('is blamed for its absence, not the encoder', async () => {
    const job = jobWith('absent.csv');
    expect(await isClassifierRun(job, folder)).toBe(true);
    await expect(withLabeledData(job, folder, 'text')).rejects.toThrow(/absent\.csv.* matches no file/);
  });

  it('cannot have its label as input', async () => {
    const job = jobWith({ table: write('both.csv', 'text,label\nx,a\ny,b\n'), text: 'Label', target: 'label' });
    await expect(withLabeledData(job, folder, 'text')).rejects.toThrow(/Label is both the input and the label/);
  });

  it('is refused if its input cells are records, as Parquet allows', async () => {
    const [part] = await openTable([write('nested.csv', 'image,label\nx,a\n')], []);
    const nested = { ...part!, column: () => [{ bytes: 'x', path: null }] };
    expect(() => tableInputs([nested], { kind: 'images', columns: ['image'] })).toThrow(/image holds a list, a record/);
  });
});
