import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { type ExamplePreparation, openRunExamples } from '../../../src/data/loading/run-data.ts';
import { folderWith, grayPng, pattern } from '../../fixtures/images/files.ts';

const root = mkdtempSync(path.join(tmpdir(), 'heliotrope-private-images-'));
afterAll(() => rmSync(root, { recursive: true }));

const pets = (first: number, length: number): string =>
  folderWith(
    root,
    Object.fromEntries(
      Array.from({ length }, (_, i) => [`${i % 2 ? 'cat' : 'dog'}/${first + i}.png`, grayPng(pattern(first + i, 8))]),
    ),
  );

it("does not take a federation site's images for a change to the host's folder", async () => {
  const [ofHost, ofSite] = [pets(0, 20), pets(100, 30)];
  const noticesOf = async (isPrivate: boolean): Promise<string> => {
    const file = JSON.stringify({ data: { images: ofHost, private: isPrivate }, islands: 1 });
    const { job, preparation } = await prepareRun(resolveRunFile(file, 'run.yaml', root), root);
    return (await openRunExamples(job, preparation as ExamplePreparation, [ofSite])).notices.join('\n');
  };
  expect(await noticesOf(false)).toContain('The run began with 20 images');
  expect(await noticesOf(true)).not.toContain('The run began');
});
