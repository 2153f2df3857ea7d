import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, expect, it } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { openRunExamples, openRunText } from '../../../src/data/loading/run-data.ts';
import { prepareData } from '../../../src/data/preparation/prepare-data.ts';
import { openIslandData } from '../../../src/island/node/data/island-data.ts';

/** An added example can replace a single training example (test/data/row-order.test.ts), which ε does not cover. */

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-dp-sgd-split-'));
afterAll(() => rmSync(folder, { recursive: true }));

const write = (name: string, count: number, line: (i: number) => string, header = ''): void =>
  writeFileSync(path.join(folder, name), header + Array.from({ length: count }, (_, i) => `${line(i)}\n`).join(''));
for (const count of [2, 40]) {
  write(`${count}.csv`, count, (i) => `${(i * i + 1) / 7},${i % 2 ? 'ill' : 'well'}`, 'dose,outcome\n');
  write(`${count}.jsonl`, count, (i) => JSON.stringify({ text: `Letter ${i} to a friend, about the weather.` }));
}

const DP_SGD = { inner: { differentialPrivacy: { epsilon: 4 } } };
const jobOf = (settings: object) => resolveRunFile(JSON.stringify(settings), 'run.yaml', folder);
const tableRun = (count: number, more = {}) => ({ data: { table: `${count}.csv`, target: 'outcome', ...more } });
const textRun = (count: number, more = {}) => ({
  model: { architecture: 'llama' },
  data: { paths: `${count}.jsonl`, packing: false, ...more },
});
const REFUSAL = { code: 'HELIO-1003', what: expect.stringMatching(/leaves 1 training example.*DP-SGD/) };

it.each([
  ['table', tableRun],
  ['text', textRun],
])('a new %s run with DP-SGD refuses a split that leaves one training example', async (_, run) => {
  await expect(prepareData(jobOf({ ...run(2), ...DP_SGD }), folder)).rejects.toMatchObject(REFUSAL);
  const { preparation } = await prepareData(jobOf({ ...run(40), ...DP_SGD }), folder);
  expect(preparation.split).toBe('independent');
});

it.each([
  ['2.csv', tableRun],
  ['2.jsonl', textRun],
])('DP-SGD never gives an example of %s to two shards', async (name, run) => {
  const on = (islands: number, privacy: object = DP_SGD) =>
    jobOf({ ...run(2, { validationFraction: 0 }), ...privacy, islands });
  const refusal = 'too few to give each of 3 islands its own examples';
  await expect(prepareData(on(3), folder)).rejects.toThrow(refusal);

  // A stored run, or one of an older host, is checked when its shards are read.
  const { preparation } = await prepareData(on(2), folder);
  const readShards = async (job: ReturnType<typeof on>) => {
    const files = [path.join(folder, name)];
    const data = await (preparation.kind === 'text'
      ? openRunText(job, preparation, files, { cache: folder, onProgress: () => {} })
      : openRunExamples(job, preparation, files));
    return Array.from({ length: job.islands }, (_, index) => data.training({ index, count: job.islands }));
  };
  await expect(readShards(on(3))).rejects.toThrow(refusal);
  expect(await readShards(on(2))).toHaveLength(2);
  expect(await readShards(on(3, {}))).toHaveLength(3);
});

it('a stored run with such a split still opens', async () => {
  const { preparation } = await prepareData(
    jobOf({ ...tableRun(2, { validationFraction: 0 }), ...DP_SGD, islands: 2 }),
    folder,
  );
  expect((await prepareData(jobOf({ ...tableRun(2), ...DP_SGD }), folder, preparation)).training).toBe(1);
});

it("a site refuses such a split of its own table, whereas the host's table only describes the columns", async () => {
  const job = jobOf({ ...tableRun(2, { private: true }), ...DP_SGD });
  const { preparation } = await prepareData(job, folder);
  const join = (count: number) =>
    openIslandData(
      job,
      preparation,
      {
        access: { kind: 'own', paths: [path.join(folder, `${count}.csv`)] },
        offer: { kind: 'private' },
        shard: { index: 0, count: 1 },
        seed: 7,
        evaluates: true,
      },
      { cache: folder, onProgress: () => {} },
      { say: () => {} } as unknown as Parameters<typeof openIslandData>[4],
    );
  await expect(join(2)).rejects.toMatchObject(REFUSAL);
  expect((await join(40)).examples!.count).toBeGreaterThan(1);
});
