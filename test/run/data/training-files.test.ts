import { mkdtempSync, renameSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { resolveRunFile } from '../../../src/config/run-file.ts';
import { prepareRun } from '../../../src/run/prepare/prepare-run.ts';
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
