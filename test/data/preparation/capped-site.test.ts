import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { openIslandData } from '../../../src/island/node/data/island-data.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-capped-site-'));
afterAll(() => rmSync(folder, { recursive: true }));

it('a site that sends no score can keep its held-out rows out of training, for its own comparison', async () => {
  const table = path.join(folder, 't.csv');
  const rows = Array.from({ length: 200 }, (_, i) => `${i / 7},${i % 2 ? 'ill' : 'well'}\n`);
  writeFileSync(table, `dose,outcome\n${rows.join('')}`);
  const source = 'data: { table: t.csv, target: outcome, private: true }';
  const { job, preparation } = await prepareRun(resolveRunFile(source, 'run.yaml', folder), folder);
  if (preparation.kind !== 'table') throw new Error('expected a table');
  const open = (evaluates: boolean, holdsOut: boolean) =>
    openIslandData(
      job,
      preparation,
      {
        access: { kind: 'own', paths: [table], holdsOut },
        offer: { kind: 'private' },
        shard: { index: 0, count: 1 },
        seed: 7,
        evaluates,
      },
      { cache: folder, onProgress: () => {} },
      { say: () => {} } as unknown as Parameters<typeof openIslandData>[4],
    );
  const [scoring, capped, whole] = [await open(true, true), await open(false, true), await open(false, false)];
  expect(scoring.heldOut.length).toBeGreaterThan(0);
  expect(capped.heldOut.length).toBe(0);
  expect(await capped.batches(0)).toEqual(await scoring.batches(0));
  expect(await whole.batches(0)).not.toEqual(await scoring.batches(0));
});
