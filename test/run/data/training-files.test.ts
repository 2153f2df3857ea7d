import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { resolveRunFile } from '../../../src/config/run-file.ts';
import { prepareRun } from '../../../src/run/prepare/prepare-run.ts';
import { idx } from '../../fixtures/images/files.ts';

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
