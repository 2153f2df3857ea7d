/** A host or island that lacks disk space or memory says so before it starts the work. */
import fs, { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs';
import { syncBuiltinESMExports } from 'node:module';
import os, { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, beforeEach, expect, it, vi } from 'vitest';
import { readRunFile } from '../../../src/coordinator/config/run-file.ts';
import { requireSpaceForModel, saveTrained } from '../../../src/coordinator/run/checkpoints/save-model.ts';
import { openRun } from '../../../src/coordinator/run/lifecycle/open-run.ts';
import { sampleBoth } from '../../../src/coordinator/run/lifecycle/sample-both.ts';
import { initialParameters } from '../../../src/coordinator/run/prepare/parameters.ts';
import type { BuiltinRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { BaseCache } from '../../../src/island/node/storage/base-cache.ts';
import { BaseFiles } from '../../../src/island/node/storage/base-file.ts';
import { writeLanguageRuns } from '../../host/inference/models.ts';

const machine = { diskBytes: 1e12, memoryBytes: 1e12, blocks: 1 };
beforeAll(() => {
  const disk = () => ({ blocks: machine.blocks, bsize: 1, bavail: machine.diskBytes });
  const spies = [
    vi.spyOn(fs, 'statfsSync').mockImplementation(disk as typeof fs.statfsSync),
    vi.spyOn(os, 'freemem').mockImplementation(() => machine.memoryBytes),
    vi.spyOn(os, 'totalmem').mockImplementation(() => machine.memoryBytes),
  ];
  syncBuiltinESMExports();
  return () => {
    for (const spy of spies) spy.mockRestore();
    syncBuiltinESMExports();
  };
});

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-scarce-'));
let lora: BuiltinRun;
beforeAll(async () => {
  lora = await writeLanguageRuns(folder);
});
beforeEach(() => void Object.assign(machine, { diskBytes: 1e12, memoryBytes: 1e12, blocks: 1 }));
afterAll(() => rmSync(folder, { recursive: true }));

it('a run is refused before its folder is made, if the disk cannot hold its result', async () => {
  const savedBytes = ['model.safetensors', 'adapter/adapter_model.safetensors']
    .map((file) => statSync(path.join(folder, 'chat', file)).size)
    .reduce((sum, bytes) => sum + bytes);
  machine.diskBytes = savedBytes;
  expect(() => requireSpaceForModel(folder, lora)).not.toThrow();
  machine.diskBytes = 0.9 * savedBytes;
  const [runs, { job }] = [path.join(folder, 'runs'), readRunFile(path.join(folder, 'chat/run.yaml'))];
  const opening = openRun({ kind: 'job', job: { ...job, data: lora.job.data }, dataFolder: lora.dataFolder, runs });
  await expect(opening).rejects.toThrow(/No space left for the trained model in .*runs: it needs/);
  expect(existsSync(runs)).toBe(false);
});

it('a file system that reports no size is not taken to be full', () => {
  Object.assign(machine, { diskBytes: 0, blocks: 0 });
  expect(() => requireSpaceForModel(folder, lora)).not.toThrow();
});

it('the adapter is saved even if the merged model cannot be', () => {
  const out = path.join(folder, 'blocked');
  mkdirSync(path.join(out, 'model.safetensors/occupied'), { recursive: true });
  expect(() => saveTrained(out, lora, initialParameters(lora))).toThrow('model.safetensors');
  expect(readdirSync(path.join(out, 'adapter'))).toContain('adapter_model.safetensors');
});

it('an island refuses a base that its disk cannot hold, before the download', () => {
  machine.diskBytes = 10e9;
  const cache = new BaseCache(path.join(folder, 'bases'));
  expect(() => new BaseFiles(cache).make(16e9)).toThrow(/the base model in .*bases: it needs 16(\.0)? GB, and 10/);
  expect(cache.downloads()).toEqual([]);
});

it('a host does not load weights for samples that its memory cannot hold', async () => {
  machine.memoryBytes = 4 * lora.parameterCount;
  await expect(sampleBoth(lora, initialParameters(lora))).rejects.toThrow('Run `heliotrope sample');
});
