import { existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { WorkerAggregation } from '../../../../src/coordinator/aggregation/worker-aggregation.ts';
import { readRunFile } from '../../../../src/coordinator/config/run-file.ts';
import type { RunRecord } from '../../../../src/coordinator/core/events.ts';
import { initialState } from '../../../../src/coordinator/core/lifecycle/phases.ts';
import type { RunSettings } from '../../../../src/coordinator/core/state.ts';
import { Checkpoints } from '../../../../src/coordinator/run/checkpoints/live-checkpoints.ts';
import { saveCheckpoint } from '../../../../src/coordinator/run/checkpoints/run-checkpoint.ts';
import { loadLanguageModel } from '../../../../src/coordinator/run/checkpoints/trained-model.ts';
import { initialParameters } from '../../../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { FileBlobs } from '../../../../src/coordinator/store/file-blobs.ts';
import { SqlRunStore } from '../../../../src/coordinator/store/sql-store.ts';
import { openSqlite } from '../../../../src/coordinator/store/sqlite.ts';

it("a live run's checkpoint exports as a model with its weights, and is first sampled for a reader", async () => {
  vi.stubEnv('TEST_REAL_SAMPLES', '1');
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-checkpoints-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  writeFileSync(path.join(folder, 'text.txt'), 'The sun rose over the hill, and the panels woke. '.repeat(400));
  writeFileSync(
    path.join(folder, 'small.yaml'),
    'data: text.txt\ntokenizer: { vocabularySize: 280 }\nmodel: { layers: 1, width: 16, heads: 2 }\ncontext: 16\nislands: 1\nsample: { tokens: 5 }\n',
  );
  const { job, folder: dataFolder } = readRunFile(path.join(folder, 'small.yaml'));
  const prepared = await prepareRun(job, dataFolder);
  const store = await SqlRunStore.open(openSqlite(path.join(folder, 'run.sqlite')), 'r');
  const blobs = new FileBlobs(path.join(folder, 'blobs'));
  const parameters = initialParameters(prepared);
  const aggregation = await WorkerAggregation.begin(prepared.fragments, job.outer, { parameters });
  onTestFinished(async () => {
    await aggregation.close();
    await store.close();
  });
  const named = await saveCheckpoint(blobs, aggregation);
  const settings: RunSettings = {
    outer: job.outer,
    steps: 100,
    tokensPerStep: 128,
    expectedIslands: 1,
    stop: job.stop,
    evaluation: { everyMerges: 2, parts: 1 },
    checkpointEveryMerges: 5,
    leaseMs: 1_000,
    gatherMs: 1_000,
  };
  await store.saveCheckpoint({ id: '000001', seq: 0, state: initialState(settings), blobs: named });

  const recorded: RunRecord[] = [];
  const record = (each: RunRecord): void => void recorded.push(each);
  const createdMs = performance.now();
  const checkpoints = new Checkpoints({ folder, prepared, store, blobs, record });
  const { folder: written, release } = await checkpoints.model('000001');
  const model = loadLanguageModel(written, written);
  expect(model.parameters.size).toBe(parameters.size);
  for (const [name, values] of parameters) expect(model.parameters.get(name)).toEqual(values);
  release();
  await expect.poll(() => existsSync(written), { timeout: 60_000 }).toBe(false);
  await expect(checkpoints.model('000002')).rejects.toThrow(/Checkpoint 000002 no longer exists/);

  const complete = { kind: 'checkpoint', checkpoint: '000001', runStep: 40, missing: [] } as const;
  await store.keep({ records: [{ atS: 1_000, record: complete }], buckets: [] });
  const exported = vi.spyOn(checkpoints, 'model');
  const clock = vi.spyOn(performance, 'now').mockReturnValue(createdMs + 60_000);
  checkpoints.saw(complete);
  clock.mockRestore();
  expect(exported).not.toHaveBeenCalled();
  await checkpoints.list();
  await vi.waitFor(() => expect(recorded).toHaveLength(1), { timeout: 280_000, interval: 100 });
  expect(recorded[0]).toMatchObject({
    kind: 'sample',
    checkpoint: '000001',
    runStep: 40,
    prompt: job.sample.prompt ?? prepared.job.sample.prompt,
  });
  await store.keep({ records: [{ atS: 1_001, record: recorded[0]! }], buckets: [] });
  expect(await checkpoints.list()).toMatchObject([
    { id: '000001', atS: 1_000, runStep: 40, formats: ['hf', 'gguf'], sample: { text: expect.any(String) } },
  ]);
  await checkpoints.close();
  expect(readdirSync(folder).filter((name) => name.startsWith('.checkpoint'))).toEqual([]);
});
