import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { gzipSync } from 'node:zlib';
import { parquetWriteBuffer } from 'hyparquet-writer';
import { afterAll, afterEach, describe, expect, it, vi } from 'vitest';
import { type InitOptions, init } from '../../src/cli/commands/init.ts';
import { outerNotices } from '../../src/coordinator/config/checks/outer-checks.ts';
import { readRunFile } from '../../src/coordinator/config/run-file.ts';
import { trustedFiles } from '../../src/data/loading/data-files.ts';
import { openJobCorpus } from '../../src/data/loading/job-data.ts';
import { rowOf, workbookOf } from '../util/formats/workbook-writer.ts';

const DATA = path.resolve(import.meta.dirname, '../../data');
const NOVEL = readFileSync(path.join(DATA, 'austen/persuasion.txt'), 'utf8');
const IRIS = readFileSync(path.join(DATA, 'iris/iris.csv'), 'utf8');
const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-init-'));
vi.stubEnv('HELIOTROPE_HOME', path.join(scratch, 'home'));
afterEach(() => vi.restoreAllMocks());
afterAll(() => rmSync(scratch, { recursive: true, force: true }));

const passage = (index: number, length = 600): string => NOVEL.slice(index * length, (index + 1) * length);
const jsonLines = (record: (index: number) => object): string =>
  Array.from({ length: 20 }, (_, index) => `${JSON.stringify(record(index))}\n`).join('');

function folderWith(files: Readonly<Record<string, string | Uint8Array>>): string {
  const folder = mkdtempSync(path.join(scratch, 'data [é] '));
  for (const [name, content] of Object.entries(files)) {
    mkdirSync(path.dirname(path.join(folder, name)), { recursive: true });
    writeFileSync(path.join(folder, name), content);
  }
  return folder;
}

/** Runs `init` on a folder, and reads the run file as `train` does. */
async function initIn(folder: string, options: Partial<InitOptions> = {}) {
  const out = path.join(folder, 'run.yaml');
  const write = vi.spyOn(process.stdout, 'write').mockImplementation(() => true);
  await init(folder, { out, ...options }, { json: false, runs: path.join(folder, 'runs'), environment: {} });
  const printed = write.mock.calls.map(([text]) => text).join('');
  const { job } = readRunFile(out);
  const files = trustedFiles(job, folder);
  return { job, printed, files, names: files.map((file) => path.relative(folder, file)).sort() };
}

/** An IDX file of unsigned bytes, as yann.lecun.com/exdb/mnist describes it. */
function idx(shape: readonly number[], value: (index: number) => number): Buffer {
  const header = Buffer.alloc(4 + 4 * shape.length);
  header.set([0, 0, 8, shape.length]);
  for (const [axis, size] of shape.entries()) header.writeUInt32BE(size, 4 + 4 * axis);
  const length = shape.reduce((product, size) => product * size);
  return Buffer.concat([header, Uint8Array.from({ length }, (_, index) => value(index))]);
}

it('init creates the folder of its run file', async () => {
  const folder = folderWith({ 'a.csv': IRIS });
  const out = path.join(folder, 'new folder/run.yaml');
  vi.spyOn(process.stdout, 'write').mockImplementation(() => true);
  await init(folder, { out }, { json: false, runs: path.join(folder, 'runs'), environment: {} });
  expect(trustedFiles(readRunFile(out).job, path.dirname(out))).toEqual([path.join(folder, 'a.csv')]);
});

describe('init on text', () => {
  it('lists exactly the text files, including those with unusual names', async () => {
    const names = ['a b.txt', 'notes [draft].txt', '{a,b}.md', 'what?*.TXT', '#1: "é"\n.txt', '-x/\u2028.txt'];
    const folder = folderWith({
      ...Object.fromEntries(names.map((name, index) => [name, passage(index)])),
      'packed.txt.gz': gzipSync(passage(9)),
      'README.md': passage(10),
      'empty.txt': '',
      'latin.txt': Buffer.from(`café ${passage(11).replace(/[^ -~]/g, '')}`, 'latin1'),
      'russian.txt': Buffer.of(0xcf, 0xf0, 0xe8, 0xe2, 0xe5, 0xf2, 0x20),
      'runs/old/notes.txt': passage(12),
      '.git/notes.txt': passage(13),
    });
    symlinkSync(folder, path.join(folder, 'loop'));
    const result = await initIn(folder);
    expect(result.names).toEqual([...names, 'latin.txt', 'packed.txt.gz'].sort());
    expect(result.printed).toMatch(
      /README\.md" is a project file.*empty\.txt" is empty.*russian\.txt" .*is not UTF-8/s,
    );
  });

  it('uses a pattern for many files, but not one that also matches a skipped file', async () => {
    const many = (folder: string) => Array.from({ length: 8 }, (_, i) => [`${folder}/${i}.txt`, passage(i)]);
    const files = Object.fromEntries([...many('clean'), ...many('mixed'), ...many('odd[1]')]);
    const { job, names } = await initIn(folderWith({ ...files, 'mixed/empty.txt': '' }));
    expect(names).toEqual(Object.keys(files).sort());
    expect(job.data).toMatchObject({ paths: expect.arrayContaining(['./clean/*.txt', './mixed/0.txt']) });
  });

  it('finds the field that holds the text, and says so', async () => {
    const posts = jsonLines((index) => ({ id: `post-${index}`, body: passage(index) }));
    const { job, printed } = await initIn(folderWith({ 'posts.jsonl': posts }));
    expect(job.data).toMatchObject({ field: 'body' });
    expect(printed).toContain('Only the field "body" is read');
  });

  it('reads an Alpaca array in UTF-16 without naming a field', async () => {
    const records = Array.from({ length: 20 }, (_, index) => ({ Instruction: `${index}?`, Output: passage(index) }));
    const saved = Buffer.from(`\ufeff${JSON.stringify(records, null, 2)}`, 'utf16le');
    const { job, files } = await initIn(folderWith({ 'alpaca.json': saved }));
    expect([...(await openJobCorpus(job, files)).training.documents()][0]).toMatchObject({
      prompt: '0?',
      text: passage(0),
    });
  });

  it('fine-tunes a chat model on conversations', async () => {
    const chats = jsonLines((index) => ({
      messages: [
        { role: 'user', content: `Passage ${index}?` },
        { role: 'assistant', content: passage(index) },
      ],
    }));
    const { job, files, printed } = await initIn(folderWith({ 'chats.jsonl': chats }));
    expect(job.model).toMatchObject({ base: expect.stringContaining('Instruct'), lora: { rank: 8 } });
    expect([...(await openJobCorpus(job, files)).training.documents()][0]!.conversation).toBeDefined();
    expect(printed).toContain('downloads');
  });

  const PROMPTS = `prompt,completion\n${Array.from({ length: 40 }, (_, i) => `Is ${i % 4} even?,${i % 2 ? 'no' : 'yes'}\n`).join('')}`;
  it.each([
    ['alpaca.jsonl', jsonLines((i) => ({ instruction: `Quote ${i}.`, input: '', output: passage(i) }))],
    ['pairs.jsonl', jsonLines((i) => ({ prompt: `Quote ${i}.`, chosen: passage(i), rejected: 'No.' }))],
    ['prompts.csv', PROMPTS],
    [
      'prompts.xlsx',
      workbookOf({
        Data: PROMPTS.trim()
          .split('\n')
          .map((line, i) => rowOf(i + 1, line.split(',')))
          .join(''),
      }),
    ],
  ])('fine-tunes an instruction model on %s, and leaves the lengths to the data', async (name, content) => {
    const folder = folderWith({ [name]: content });
    const { job, names } = await initIn(folder);
    expect([job.model.base, names]).toEqual([expect.stringContaining('Instruct'), [name]]);
    expect(readFileSync(path.join(folder, 'run.yaml'), 'utf8')).not.toMatch(
      /^(sequenceLength|stop|islands|batchSize):/m,
    );
  });

  it('reads a table with such column names as a table if it holds counts, or with --target', async () => {
    const usage = `messages,plan\n${Array.from({ length: 40 }, (_, i) => `${(7 * i) % 13},${'ab'[i % 2]}\n`).join('')}`;
    expect((await initIn(folderWith({ 'usage.csv': usage }))).job.data).toHaveProperty('table');
    expect((await initIn(folderWith({ 'a.csv': PROMPTS }), { target: 'completion' })).job.data).toHaveProperty('table');
  });
});

describe('init on tables and images', () => {
  it('joins tables with the same header, and says which column it guessed', async () => {
    const { job, names, printed } = await initIn(folderWith({ 'a.csv': IRIS, 'b.csv': IRIS, 'c.csv': 'x,y\n1,2\n' }));
    expect(names).toEqual(['a.csv', 'b.csv']);
    expect([job.data, job.model]).toMatchObject([{ target: ['species'] }, { task: 'classification' }]);
    expect(printed).toMatch(/"species" \(classification\)\. That is a guess.*not used.*c\.csv/s);
  });

  it('chooses regression for a numeric column, also in Parquet', async () => {
    const column = (name: string, scale: number) => ({
      name,
      data: Array.from({ length: 40 }, (_, row) => row * scale),
    });
    const table = parquetWriteBuffer({ columnData: [column('id', 1), column('price: €', 1.5), column('rooms', 2)] });
    const folder = folderWith({ 'homes.parquet': new Uint8Array(table) });
    const { job, printed } = await initIn(folder, { target: 'price: €' });
    expect([job.data, job.model]).toMatchObject([{ target: ['price: €'] }, { task: 'regression' }]);
    expect(printed).toContain('Not used as features: "id" (IDs)');
  });

  it('accepts a compressed spreadsheet export with a title, decimal commas and gaps', async () => {
    const rows = IRIS.replaceAll(',', ';').replaceAll('.', ',');
    const { job, names } = await initIn(folderWith({ 'a.csv.gz': gzipSync(`Irises\n\n${rows}1;;1;NA;setosa\n`) }));
    expect([names, job.data]).toMatchObject([['a.csv.gz'], { target: ['species'] }]);
  });

  it('reads a table that a spreadsheet saved as .txt, and leaves other text with tabs alone', async () => {
    const table = IRIS.replaceAll(',', '\t').replaceAll('\n', '\r\n');
    const lines = (line: (i: number) => string) => Array.from({ length: 200 }, (_, i) => `${line(i)}\n`).join('');
    const words = (i: number) => passage(i, 40).replace(/\s+/g, ' ');
    const dataOf = async (text: string | Uint8Array, options = {}) =>
      (await initIn(folderWith({ 'a.txt': text }), options)).job.data;
    const withNotes = table.replaceAll(/^(?=.)/gm, 'ok\t').replace('\nok', '\n"two\nlines"');
    for (const saved of [table, Buffer.from(`\ufeff${table}`, 'utf16le'), `Irises\r\n\r\n${table}`, withNotes])
      expect(await dataOf(saved)).toMatchObject({ table: ['./a.txt'], target: ['species'] });
    const colors = `shape\tcolor\n${lines((i) => `${['disc', 'cube'][i % 2]}\t${['red', 'blue'][i % 2]}`)}`;
    expect(await dataOf(colors, { target: 'color' })).toMatchObject({ table: ['./a.txt'] });
    expect(await dataOf(table, { kind: 'text' })).toHaveProperty('paths');
    const [pairs, verses] = [lines((i) => `${words(i)}\t${words(i + 1)}`), lines((i) => `${i}\t${words(i)}`)];
    const numbered = `id\ten\tfr\n${lines((i) => `${i}\t${words(i)}\t${words(i + 1)}`)}`;
    const sums = `question\tanswer\n${lines((i) => `What is ${i} plus 2?\t${i + 2}`)}`;
    for (const text of [pairs, verses, numbered, sums, lines((i) => `\t${words(i)}`)])
      expect(await dataOf(text)).toHaveProperty('paths');
  });

  it('picks the largest data set in a mixed folder, or the requested kind', async () => {
    const mixed = () => {
      const folder = folderWith({ 'iris.csv': IRIS, 'notes.txt': passage(0, 2_000) });
      cpSync(path.join(DATA, 'digits'), folder, { recursive: true });
      return folder;
    };
    expect((await initIn(mixed())).job.model.architecture).toBe('cnn');
    expect((await initIn(mixed(), { kind: 'table' })).names).toEqual(['iris.csv']);
    expect((await initIn(mixed(), { kind: 'text' })).names).toEqual(['notes.txt']);
  });

  it('pairs images with their labels, and uses an MLP for odd image sizes', async () => {
    const { job, names } = await initIn(
      folderWith({
        'train-images-idx3-ubyte': idx([30, 5, 5], (index) => index % 251),
        'train-labels-idx1-ubyte': idx([30], (index) => index % 3),
        't10k-images-idx3-ubyte': idx([10, 5, 5], (index) => index % 251),
        't10k-labels-idx1-ubyte': idx([10], (index) => index % 3),
      }),
    );
    expect([job.model.architecture, names]).toEqual(['mlp', ['train-images-idx3-ubyte', 'train-labels-idx1-ubyte']]);
  });
});

describe('init writes nothing', () => {
  it.each<[string, Record<string, string | Uint8Array>, Partial<InitOptions>, RegExp]>([
    ['in an empty folder', {}, {}, /has no training data\./],
    ['for pictures', { 'cat.jpg': 'x' }, {}, /cat\.jpg" is a picture/],
    ['for settings', { 'a.json': JSON.stringify({ about: passage(0), n: 1 }, null, 2) }, {}, /has no field with text/],
    [
      'for a broken instruction',
      { 'a.jsonl': `${jsonLines((i) => ({ prompt: `${i}?`, completion: 'Yes.' }))}{"prompt": oops}\n` },
      {},
      /a\.jsonl:21/,
    ],
    ['for a damaged archive', { 'a.txt.gz': 'no gzip' }, {}, /cannot be read/],
    ['for images without labels', { 'a.idx': idx([4, 2, 2], () => 1) }, {}, /no IDX file has as many labels/],
    ['for too little text', { 'a.txt': 'Hello.' }, {}, /tokens/],
    ['for a word among numbers', { 'a.csv': `${IRIS}1,wide,1,1,setosa\n` }, {}, /sepal.* is "wide"/],
    ['for an unknown column', { 'a.csv': IRIS }, { target: 'colour' }, /no column colour/],
    ['for a kind that is absent', { 'a.csv': IRIS }, { kind: 'images' }, /has no images: found the table/],
  ])('%s', async (_, files, options, message) => {
    const folder = folderWith(files);
    await expect(initIn(folder, options)).rejects.toMatchObject({
      code: 'HELIO-1003',
      what: expect.stringMatching(message),
    });
    expect(existsSync(path.join(folder, 'run.yaml'))).toBe(false);
  });

  it('over an existing run file', async () => {
    const folder = folderWith({ 'a.csv': IRIS, 'run.yaml': 'mine' });
    await expect(initIn(folder)).rejects.toMatchObject({ remedy: expect.stringContaining('--out') });
    expect(readFileSync(path.join(folder, 'run.yaml'), 'utf8')).toBe('mine');
  });
});

describe('init on data that are already split', () => {
  it('does not train on the test and validation splits', async () => {
    const folder = folderWith({ 'iris_train.csv': IRIS, 'iris_test.csv': IRIS, 'val/a.csv': IRIS, 'latest.csv': IRIS });
    const { names, printed } = await initIn(folder);
    expect(names).toEqual(['iris_train.csv', 'latest.csv']);
    expect(printed).toContain('iris_test.csv" is a test or validation split');
  });

  it('uses a file named test when there is no training split', async () => {
    expect((await initIn(folderWith({ 'test.csv': IRIS }))).names).toEqual(['test.csv']);
  });
});

it.each([
  ['text', { 'novel.txt': NOVEL.slice(0, 41_000) }],
  ['a table', { 'iris.csv': IRIS }],
])('writes steps for %s that get no notice about the length of rounds', async (_, files) => {
  const { job } = await initIn(folderWith(files));
  expect(outerNotices({ ...job, stop: { steps: 157 } })).toEqual([]);
  expect(outerNotices(job)).toEqual([]);
});

describe('init on labelled texts', () => {
  const sentence = (index: number): string => passage(index, 80).replace(/[^a-z]+/gi, ' ');
  const csv = (header: string, row: (index: number) => readonly unknown[]): string =>
    [header, ...Array.from({ length: 60 }, (_, index) => row(index).join())].join('\n');
  function parquet(name: string): Uint8Array {
    const rows = Array.from({ length: 30 }, (_, i) => i);
    const columnData = [
      { name, data: rows.map(sentence) },
      { name: 'label', data: rows.map((i) => BigInt(i % 2)) },
    ];
    return new Uint8Array(parquetWriteBuffer({ columnData }));
  }
  const REVIEWS = csv('text,label', (i) => [sentence(i), i % 2]);
  const REMARKS = csv('comment,age,class', (i) => [sentence(i), 20 + (i % 7) / 2, i % 2]);
  const BERT = { base: 'hf://answerdotai/ModernBERT-base' };

  it.each([
    ['a.csv', REVIEWS, { text: ['text'], target: ['label'] }],
    ['a.csv', csv('Beschwerde,Abteilung', (i) => [sentence(i), 'ab'[i % 2]]), { text: ['Beschwerde'] }],
    [
      'a.csv',
      csv('premise,hypothesis,label', (i) => [sentence(i), sentence(i + 1), i % 3]),
      { text: ['premise', 'hypothesis'] },
    ],
    ['a.jsonl', jsonLines((i) => ({ review: passage(i), sentiment: i % 2 })), { target: ['sentiment'] }],
    ['a.jsonl', jsonLines((i) => ({ text: passage(i), labels: ['a', 'b'].slice(i % 2) })), { target: ['labels'] }],
    ['a.csv', REVIEWS.replace(/.*\n/, ''), { text: ['column1'], target: ['column2'] }],
    ['a.parquet', parquet('text'), { table: ['./a.parquet'], text: ['text'], target: ['label'] }],
    ['a.parquet', parquet('content'), { text: ['content'], target: ['label'] }],
    ['a.parquet', parquet('sentence'), { text: ['sentence'], target: ['label'] }],
    ['a.jsonl', jsonLines((i) => ({ text: passage(i), label: i % 2 })), { table: ['./a.jsonl'], text: ['text'] }],
  ])('fine-tunes an encoder (case %#)', async (name, content, data) => {
    const { job, printed } = await initIn(folderWith({ [name]: content }));
    expect(job).toMatchObject({ data, model: BERT });
    expect(printed).toContain('Training needs PyTorch');
  });

  it('fine-tunes an image model on a table of paths', async () => {
    const { job } = await initIn(folderWith({ 'a.csv': csv('file,label', (i) => [`scans/${i}.png`, i % 2]) }));
    expect(job).toMatchObject({ data: { image: 'file' }, model: { base: 'hf://microsoft/resnet-50' } });
  });

  it('leaves measurements with remarks, and categories of two words, to a multilayer perceptron', async () => {
    for (const table of [REMARKS, csv('city,label', (i) => [i % 3 ? 'New York' : 'San Jose', i % 2])])
      expect((await initIn(folderWith({ 'a.csv': table }))).job.model.architecture).toBe('mlp');
  });

  it.each([
    [{ 'a.csv': REMARKS }, { text: ['comment'], target: ['class'] }],
    [{ 'a.txt': passage(0, 9_000) }, { paths: ['./a.txt'] }],
  ])('uses the named model (case %#)', async (files, data) => {
    const { job } = await initIn(folderWith(files), { model: 'owner/name' });
    expect(job).toMatchObject({ data, model: { base: 'hf://owner/name' } });
  });

  it('refuses labels that are IDs, and a named model for a table of numbers', async () => {
    const ids = csv('text,label', (i) => [sentence(i), i]);
    await expect(initIn(folderWith({ 'a.csv': ids }))).rejects.toThrow('looks like IDs');
    await expect(initIn(folderWith({ 'a.csv': IRIS }), { model: 'owner/name' })).rejects.toThrow('holds sentences');
  });
});
