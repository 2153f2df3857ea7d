import { linkSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { parse } from 'csv-parse/sync';
import { afterAll, afterEach, describe, expect, it, vi } from 'vitest';
import { evaluate } from '../../src/cli/commands/eval.ts';
import { exportModel } from '../../src/cli/commands/export.ts';
import { predict } from '../../src/cli/commands/predict.ts';
import { resolveRunFile, writeRunFile } from '../../src/coordinator/config/run-file.ts';
import { submittedJob } from '../../src/coordinator/config/submitted-run.ts';
import { savePreparation, saveTrained } from '../../src/coordinator/run/checkpoints/save-model.ts';
import { initialParameters } from '../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import { sharedJob } from '../../src/coordinator/run/prepare/shared-job.ts';
import { onnxRuntime } from '../../src/ml/engine/native-library.ts';
import { csvCell } from '../../src/ml/predict/predictions.ts';
import { folderWith, grayPng, idx, pattern } from '../fixtures/images/files.ts';

const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-predict-'));
vi.stubEnv('HELIOTROPE_HOME', path.join(scratch, 'home'));
afterEach(() => vi.restoreAllMocks());
afterAll(() => rmSync(scratch, { recursive: true, force: true }));

type Files = Parameters<typeof folderWith>[1];

/** Creates a run folder with random instead of trained weights. */
async function runOf(runFile: object, files: Files) {
  const [data, folder] = [folderWith(scratch, files), folderWith(scratch, {})];
  const prepared = await prepareRun(resolveRunFile(JSON.stringify(runFile), 'run.yaml', data), data);
  savePreparation(folder, prepared);
  saveTrained(folder, prepared, initialParameters(prepared));
  writeFileSync(path.join(folder, 'run.yaml'), writeRunFile(sharedJob(prepared.job)));
  return { folder, data, prepared };
}

async function captured(command: (context: Parameters<typeof predict>[2]) => Promise<number>, json = false) {
  const written = { stdout: '', stderr: '' };
  for (const name of ['stdout', 'stderr'] as const)
    vi.spyOn(process[name], 'write').mockImplementation((text, done) => {
      written[name] += String(text);
      if (typeof done === 'function') (done as () => void)();
      return true;
    });
  await command({ json, runs: scratch, environment: {} });
  vi.restoreAllMocks();
  return written;
}

async function predicted(folder: string, ...data: string[]) {
  const { stdout, stderr } = await captured((context) => predict(folder, { data }, context));
  return { rows: parse(stdout, { columns: true }) as Record<string, string>[], stderr };
}

const evaluated = async (folder: string, ...data: string[]) =>
  JSON.parse((await captured((context) => evaluate(folder, { data }, context), true)).stdout);
const fileWith = (content: string | Uint8Array, name = 'new.csv'): string =>
  path.join(folderWith(scratch, { [name]: content }), name);
const mean = (values: readonly number[]): number => values.reduce((a, b) => a + b) / values.length;
const table = (header: string, row: (i: number) => string, length = 40): string =>
  `${[header, ...Array.from({ length }, (_, i) => row(i))].join('\n')}\n`;

const person = (i: number): string => `${20 + ((i * 7) % 45)},${['Oslo', 'Lima'][i % 2]},${i % 3 ? 'well' : 'ill'}`;
const PEOPLE = { 'people.csv': table('age,city,outcome', person) };
const CLASSIFIER = { model: { architecture: 'mlp', hidden: [8] }, data: { table: 'people.csv', target: 'outcome' } };
const people = await runOf(CLASSIFIER, PEOPLE);

describe('predict on a table', () => {
  it('matches the loss and accuracy of eval, over several batches', async () => {
    const file = fileWith(table('age,city,outcome', person, 300));
    const { rows } = await predicted(people.folder, file);
    const { loss, accuracy } = await evaluated(people.folder, file);
    expect(rows.map(({ age, city, outcome }) => `${age},${city},${outcome}`)).toEqual(rows.map((_, i) => person(i)));
    expect(mean(rows.map((row) => -Math.log(Number(row[`probability_${row.outcome}`]))))).toBeCloseTo(loss, 5);
    expect(mean(rows.map((row) => Number(row.predicted_outcome === row.outcome)))).toBe(accuracy);
  });

  it('keeps the place of empty rows', async () => {
    const { rows, stderr } = await predicted(people.folder, fileWith('age,city\n,\n30,Oslo\n\n40,Lima\n,\n\n'));
    expect(rows.map(({ age, warning }) => age || warning)).toEqual([
      'the row is empty',
      '30',
      'the row is empty',
      '40',
    ]);
    expect(stderr).toContain('No prediction for 2 empty rows');
  });

  it('matches the probabilities of the exported ONNX model', async () => {
    await captured((context) => exportModel(people.folder, { format: 'onnx', type: 'f32' }, context));
    const { InferenceSession, Tensor } = onnxRuntime();
    const session = await InferenceSession.create(path.join(people.folder, 'model.onnx'));
    const { scaling } = JSON.parse(readFileSync(path.join(people.folder, 'preparation.json'), 'utf8'));
    // Features: age, then the one-hot cities Lima and Oslo.
    const scaled = Float32Array.from([58, 0, 1], (value, i) => (value - scaling.mean[i]) / scaling.deviation[i]);
    const { outputs } = await session.run({ input: new Tensor('float32', scaled, [1, 3]) });
    const [ill, well] = outputs!.data as Float32Array;
    const { rows } = await predicted(people.folder, fileWith('City;AGE\noslo;58\n'));
    expect(Number(rows[0]!.probability_ill)).toBeCloseTo(1 / (1 + Math.exp(well! - ill!)), 6);
  });

  it("predicts several targets in their original units, and matches eval's error", async () => {
    const homes = table('area,price,rent', (i) => `${30 + ((i * 13) % 90)},${200_000 + 900 * i},${-5_000 - 30 * i}`);
    const { folder, data } = await runOf(
      { model: { architecture: 'mlp', task: 'regression' }, data: { table: 'homes.csv', target: ['price', 'rent'] } },
      { 'homes.csv': homes },
    );
    const { rows } = await predicted(folder, data);
    const errors = rows.flatMap((row) => ['price', 'rent'].map((y) => (+row[`predicted_${y}`]! - +row[y]!) ** 2));
    expect(mean(errors) / (await evaluated(folder, path.join(data, 'homes.csv'))).loss).toBeCloseTo(1, 4);
    const { stdout } = await captured((context) => predict(folder, { data: [data] }, context), true);
    expect(JSON.parse(stdout).predictions[0].prediction).toEqual({
      price: Number(rows[0]!.predicted_price),
      rent: Number(rows[0]!.predicted_rent),
    });
  });

  it('keeps every row and column, and reports missing, unknown and out-of-range values', async () => {
    const file = fileWith('id,age,city,warning\n007,58,Rome,a\n=1+1,,Oslo,b\n-3,5800,Lima,c\n"x,""y",31,Lima,d\n');
    const { rows, stderr } = await predicted(people.folder, file);
    expect(rows.map(({ id, warning, warning_2 }) => [id, warning, warning_2])).toEqual([
      ['007', 'a', 'city "Rome" is unknown'],
      ["'=1+1", 'b', 'age is missing'],
      ['-3', 'c', 'age is far from the training data'],
      ['x,"y', 'd', ''],
    ]);
    for (const row of rows) expect(row.predicted_outcome).toMatch(/^(ill|well)$/);
    expect(stderr).toMatch(/missing values in age \(1\).*city \(1 cell, such as "Rome"\).*age \(1 row\)/s);
  });

  describe('on a column of waiting times', () => {
    const runOn = (waitOf: (i: number) => number) =>
      runOf(
        { model: { architecture: 'mlp', task: 'regression' }, data: { table: 'waits.csv', target: 'y' } },
        { 'waits.csv': table('wait,y', (i) => `${waitOf(i)},${i % 17}.5`) },
      );
    const waits = (count: number, waitOf: (i: number) => number) =>
      fileWith(`wait\n${Array.from({ length: count }, (_, i) => waitOf(i)).join('\n')}\n`);
    const seconds = (i: number): number => 30 + ((i * 1_237) % 5_000);

    it('accepts one short wait, zeros, and the small values of a skewed column', async () => {
      const { folder } = await runOn(seconds);
      for (const file of [waits(20, seconds), waits(1, () => 40), waits(20, () => 0)])
        expect((await predicted(folder, file)).stderr).not.toContain('Check their units');
      const skewed = await runOn((i) => (i % 20 === 7 ? 100_000 + i : 1 + (i % 9)));
      const usual = waits(20, (i) => 1 + (i % 9));
      expect((await predicted(skewed.folder, usual)).stderr).not.toContain('Check their units');
    });

    it('reports the file that has minutes instead of seconds', async () => {
      const { folder } = await runOn(seconds);
      const minutes = waits(10, (i) => seconds(i) / 60);
      const { rows, stderr } = await predicted(folder, waits(10, seconds), minutes);
      expect(stderr).toContain(`All values in wait (${minutes}) are below 5 % of the training mean.`);
      expect(rows.map(({ warning }) => warning)).toEqual([
        ...Array(10).fill(''),
        ...Array(10).fill('wait is far from the training data'),
      ]);
    });
  });

  it('joins several files by column name', async () => {
    const [a, b] = [fileWith('age,city\n58,Oslo\n'), fileWith('note,City,AGE\nhello,Oslo,58\n')];
    const { rows } = await predicted(people.folder, a, b);
    expect(rows[0]).toMatchObject({ file: a, age: '58', note: '' });
    expect(rows[1]).toEqual({ ...rows[0], file: b, note: 'hello' });
  });

  it('names a missing column, and data of the wrong kind', async () => {
    await expect(predicted(people.folder, fileWith(grayPng([[0]]), 'a.png'))).rejects.toThrow(/trained on a table/);
    await expect(predicted(people.folder, fileWith('age,town\n58,Oslo\n'))).rejects.toThrow(
      /no column city.*age, town/,
    );
  });

  it('writes --out, but never over its input or the model', async () => {
    const file = fileWith('age,city\n58,Oslo\n');
    const write = (out: string) => captured((context) => predict(people.folder, { data: [file], out }, context));
    expect(await write(`${file}.json`)).toMatchObject({ stdout: '', stderr: expect.stringContaining('1 prediction') });
    expect(JSON.parse(readFileSync(`${file}.json`, 'utf8'))).toMatchObject({
      classes: ['ill', 'well'],
      predictions: [{ input: { age: '58', city: 'Oslo' }, probabilities: { ill: expect.any(Number) } }],
    });
    symlinkSync(file, `${file}.soft.csv`);
    linkSync(file, `${file}.hard.csv`);
    for (const out of [file, `${file}.soft.csv`, `${file}.hard.csv`, path.join(people.folder, 'config.json')])
      await expect(write(out)).rejects.toThrow(/would overwrite/);
    symlinkSync(`${file}.json`, `${file}.link.csv`);
    await expect(write(`${file}.link.csv`)).rejects.toThrow(/is a symbolic link/);
    expect(readFileSync(file, 'utf8')).toBe('age,city\n58,Oslo\n');
  });

  it('refuses a language model, and a model without its personal layer', async () => {
    const file = fileWith('age,city\n58,Oslo\n');
    const base = path.resolve(import.meta.dirname, '../fixtures/bases/gpt2-by-layer');
    await expect(predicted(base, file)).rejects.toThrow(/is a language model/);
    const { model, data } = CLASSIFIER;
    const host = await runOf({ model: { ...model, personal: 'head' }, data: { ...data, private: true } }, PEOPLE);
    await expect(predicted(host.folder, file)).rejects.toThrow(/model of a site/);
  });
});

describe('a CSV cell', () => {
  it.each(['=1+1', '+A1', '-2+3', '@SUM(A1)', ' =1', '＝1', "-1+cmd|' /C calc'!A0"])('%s is no formula', (text) => {
    expect(csvCell(text)).toBe(`'${text}`);
  });

  it('has no formula after a semicolon, at which some spreadsheets split', () => {
    expect(csvCell('fine;=1+1;thanks')).toBe(`"fine;'=1+1;thanks"`);
  });

  it.each([-1.5e-9, '-3', '-.5', '+4', '-1,5', '-1 234.5', '-12%', '-$5.00', '-', 'a=b'])('%s is unchanged', (cell) => {
    expect(parse(csvCell(cell))).toEqual([[String(cell)]]);
  });
});

describe('predict on images', () => {
  const seeds = Array.from({ length: 12 }, (_, i) => i);
  const PETS = Object.fromEntries(seeds.map((i) => [`pets/${i % 3 ? 'dog' : 'cat'}/${i}.png`, grayPng(pattern(i, 8))]));

  it("matches eval's loss on the test split, resizes images, and keeps the row of a corrupt file", async () => {
    const { folder, prepared } = await runOf(
      { model: { architecture: 'cnn', stages: [8] }, data: { images: 'pets', size: 4, heldOut: 0.25 } },
      PETS,
    );
    // The keys that islands of version 0.2.0 require, and no other.
    expect(sharedJob(prepared.job).data).toEqual({
      images: 'withheld',
      labels: 'withheld',
      heldOut: 0.25,
      private: false,
    });
    const splits = folderWith(scratch, {
      'train/cat/a.png': grayPng(pattern(20)),
      'test/Cat/a.png': grayPng(pattern(21, 9, 30)),
      'test/Cat/b.png': '',
      'test/dog/a.png': grayPng(pattern(22)),
    });
    const { rows, stderr } = await predicted(folder, path.join(splits, 'test'));
    expect(rows[1]).toMatchObject({
      file: path.join(splits, 'test/Cat/b.png'),
      predicted_class: '',
      warning: 'damaged',
    });
    expect(stderr).toContain('No prediction for 1 damaged image');
    const losses = [rows[0]!.probability_cat, rows[2]!.probability_dog].map((p) => -Math.log(Number(p)));
    expect(mean(losses)).toBeCloseTo((await evaluated(folder, splits)).loss, 5);
  });

  it('predicts the same for a PNG file and its IDX equivalent, for a run that stored no image format', async () => {
    const files = {
      'images.idx': idx(
        [12, 8, 8],
        seeds.flatMap((i) => pattern(i, 8).flat()),
      ),
      'labels.idx': idx(
        [12],
        seeds.map((i) => i % 3),
      ),
    };
    const { folder, data, prepared } = await runOf(
      { model: { architecture: 'mlp' }, data: { images: 'images.idx', labels: 'labels.idx' } },
      files,
    );
    writeFileSync(
      path.join(folder, 'preparation.json'),
      JSON.stringify({ ...prepared.preparation, format: undefined }),
    );
    const png = fileWith(grayPng(pattern(5, 8)), 'five.png');
    const { rows } = await predicted(folder, path.join(data, 'images.idx'), png);
    expect(rows[12]).toEqual({ ...rows[5], file: png, index: '' });
    await expect(predicted(folder, fileWith('a,b\n1,2\n'))).rejects.toThrow(/trained on images/);
  });

  it('a host rejects images with symlinks that point outside its data folders', async () => {
    const root = folderWith(scratch, PETS);
    const submission = { name: 'pets', file: '{ model: { architecture: cnn }, data: { images: pets } }' };
    symlinkSync(path.join(root, 'pets/cat/0.png'), path.join(root, 'pets/cat/inside.png'));
    await submittedJob(submission, [root]);
    symlinkSync(fileWith(grayPng(pattern(1)), 'private.png'), path.join(root, 'pets/cat/outside.png'));
    await expect(submittedJob(submission, [root])).rejects.toMatchObject({ code: 'HELIO-1007' });
  });
});

it('warns where a binned regression levels off, outside the range of its training rows', async () => {
  const files = { 't.csv': table('dose,level', (i) => `${i / 3},${i + 0.5}`, 301) };
  const warningsOf = async (more: object) => {
    const { folder } = await runOf({ data: { table: 't.csv', target: 'level', ...more } }, files);
    const { rows, stderr } = await predicted(folder, fileWith('dose\n-20\n0\n102\n120\n'));
    return { warnings: rows.map(({ warning }) => warning ?? ''), stderr };
  };
  const { warnings, stderr } = await warningsOf({});
  const outside = 'dose is outside the training range';
  expect(warnings).toEqual([outside, '', '', outside]);
  expect(stderr).toContain('dose (2 rows) are outside the training range');
  expect((await warningsOf({ numericEncoding: 'standard' })).warnings).toEqual(['', '', '', '']);
});
