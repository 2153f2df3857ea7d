import { mkdtempSync, renameSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { hostLoss } from '../../../src/coordinator/run/checkpoints/final-metrics.ts';
import { initialParameters } from '../../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { sharedJob } from '../../../src/coordinator/run/prepare/shared-job.ts';
import { trustedFiles, validationFiles } from '../../../src/data/loading/data-files.ts';
import { type ExamplePreparation, openRunExamples } from '../../../src/data/loading/run-data.ts';
import { folderWith, grayPng, idx, pattern } from '../../fixtures/images/files.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-changed-'));
afterAll(() => rmSync(folder, { recursive: true }));

const numbers = (length: number, of: (i: number) => number): number[] => Array.from({ length }, (_, i) => of(i));
writeFileSync(
  path.join(folder, 'images.idx'),
  idx(
    [40, 4, 4],
    numbers(640, (i) => i % 251),
  ),
);

it.each([
  ['a.txt', { paths: 'a.txt' }, (n: number) => numbers(3_000, (i) => i * n).join(' ')],
  [
    'a.csv',
    { table: 'a.csv', target: 'y' },
    (n: number) =>
      `x,y\n${numbers(40, (i) => i % 7)
        .map((x) => `${x},${x % n}`)
        .join('\n')}`,
  ],
  [
    'labels.idx',
    { images: 'images.idx', labels: 'labels.idx' },
    (n: number) =>
      idx(
        [40],
        numbers(40, (i) => i % n),
      ),
  ],
])('refuses to resume once %s has changed', async (name, data, contentOf) => {
  writeFileSync(path.join(folder, name), contentOf(3));
  const file = JSON.stringify({ data, islands: 1, ...('paths' in data && { tokenizer: { vocabularySize: 300 } }) });
  const { job, preparation } = await prepareRun(resolveRunFile(file, 'run.yaml', folder), folder);
  expect((await prepareRun(job, folder, preparation)).preparation).toEqual(preparation);
  writeFileSync(path.join(folder, name), contentOf(2));
  await expect(prepareRun(job, folder, preparation)).rejects.toThrow('have changed since the run began');
});

describe('data.validation', () => {
  const rows = (from: number, count: number): string =>
    `x,y\n${numbers(count, (i) => from + i)
      .map((x) => `${x + 0.5},${x % 2 === 0 ? 'a' : 'b'}`)
      .join('\n')}`;
  const pictures = (from: number, count: number) =>
    Object.fromEntries(
      numbers(count, (i) => from + i).map((i) => [`${i % 2 ? 'cat' : 'dog'}/${i}.png`, grayPng(pattern(i, 8))]),
    );
  const prepare = (data: object) =>
    prepareRun(resolveRunFile(JSON.stringify({ data, islands: 1 }), 'run.yaml', folder), folder);
  const table = { table: 'train.csv', target: 'y', validation: 'valid.csv' };

  it.each<[string, () => { readonly validation: string }, string, string | Uint8Array]>([
    ['a table', () => table, '', rows(100, 5)],
    [
      'images',
      () => ({ images: folderWith(folder, pictures(0, 20)), validation: folderWith(folder, pictures(19, 5)) }),
      'cat/21.png',
      grayPng(pattern(99, 8)),
    ],
  ])('of %s is validated on, and must not change', async (_, dataOf, name, changed) => {
    writeFileSync(path.join(folder, 'train.csv'), rows(0, 20));
    writeFileSync(path.join(folder, 'valid.csv'), rows(19, 5));
    const data = dataOf();
    const { job, preparation, trainingTokens, heldOutTokens, notices } = await prepare(data);
    expect([trainingTokens, heldOutTokens]).toEqual([20, 5]);
    expect(notices.join()).toContain('1 of the 5 examples of data.validation are also training examples');
    expect(sharedJob(job).data).not.toHaveProperty('validation');
    const files = [trustedFiles(job, folder), true, validationFiles(job, folder)] as const;
    const examples = await openRunExamples(job, preparation as ExamplePreparation, ...files);
    expect([examples.training({ index: 0, count: 1 }).rows.length, examples.heldOut().rows.length]).toEqual([20, 5]);
    expect((await prepareRun(job, folder, preparation)).preparation).toEqual(preparation);
    writeFileSync(path.resolve(folder, data.validation, name), changed);
    await expect(prepareRun(job, folder, preparation)).rejects.toThrow('data.validation have changed');
  });

  it('is compared with the training rows also if their numbers are binned', async () => {
    writeFileSync(path.join(folder, 'train.csv'), rows(0, 20));
    writeFileSync(path.join(folder, 'valid.csv'), rows(18, 5));
    const { notices } = await prepare({ ...table, numericEncoding: 'quantile-bins' });
    expect(notices.join()).toContain('2 of the 5 examples of data.validation are also training examples');
  });

  it("stays on a federation's host, whose sites still hold out their own examples", async () => {
    const prepared = await prepare({ ...table, private: true, validationFraction: 0.25 });
    expect(sharedJob(prepared.job).data).toMatchObject({ heldOut: 0.25 });
    expect(JSON.stringify(sharedJob(prepared.job))).not.toContain('valid.csv');
    const measure = () => hostLoss(prepared, initialParameters(prepared));
    expect((await measure())!.loss).toBeGreaterThan(0);
    writeFileSync(path.join(folder, 'valid.csv'), rows(30, 5));
    await expect(measure()).rejects.toThrow('data.validation have changed');
    const job = { ...prepared.job, model: { ...prepared.job.model, personal: 'head' as const } };
    await expect(prepareRun(job, folder)).rejects.toThrow('only the sites have a complete model');
  });
});

describe('a run on a folder of images', () => {
  async function begun() {
    const names = numbers(20, (i) => i).map((i) => `${i < 10 ? 'cat' : 'dog'}/${i}.png`);
    const pictures = Object.fromEntries(names.map((name, i) => [name, grayPng(pattern(i, 8))]));
    const images = folderWith(folder, { ...pictures, 'cat/broken.png': '' });
    const file = JSON.stringify({ data: { images }, islands: 1 });
    const { job, preparation } = await prepareRun(resolveRunFile(file, 'run.yaml', folder), folder);
    if (preparation.kind !== 'images') throw new Error('expected images');
    return { at: (name: string) => path.join(images, name), job, preparation };
  }

  it.each<[string, (at: (name: string) => string) => void]>([
    ['replaced', (at) => writeFileSync(at('cat/3.png'), grayPng(pattern(99, 8)))],
    ['damaged', (at) => writeFileSync(at('cat/3.png'), '')],
    ['repaired', (at) => writeFileSync(at('cat/broken.png'), grayPng(pattern(99, 8)))],
    ['removed', (at) => rmSync(at('cat/3.png'))],
    // The last cat becomes the first dog, so the order of the files stays the same.
    ['moved to another class', (at) => renameSync(at('cat/9.png'), at('dog/9.png'))],
  ])('does not resume once an image was %s, unless an earlier release began it', async (_, change) => {
    const { at, job, preparation } = await begun();
    change(at);
    await expect(prepareRun(job, folder, preparation)).rejects.toThrow('have changed since the run began');
    const { trainingSha256: __, ...ofEarlierRelease } = preparation;
    expect((await prepareRun(job, folder, ofEarlierRelease)).preparation).toEqual(ofEarlierRelease);
  });

  it('resumes without the images that were added', async () => {
    const { at, job, preparation } = await begun();
    writeFileSync(at('cat/20.png'), grayPng(pattern(99, 8)));
    utimesSync(at('cat/20.png'), new Date(), new Date(Date.now() + 60_000));
    const resumed = await prepareRun(job, folder, preparation);
    expect(resumed.preparation).toEqual(preparation);
    expect(resumed.notices).toContainEqual(expect.stringContaining('Left out 1 image'));
  });
});
