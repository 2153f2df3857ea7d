import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { readRunFile } from '../../../src/coordinator/config/run-file.ts';
import type { RunSource } from '../../../src/coordinator/run/views/run-source.ts';
import { download } from '../../../src/host/api/downloads.ts';
import type { ModelRunner } from '../../../src/host/inference/model-runner.ts';
import { writeTableRun } from '../inference/models.ts';

it('a conversion is built on the disk of the runs, and deleted after its download', async () => {
  const runs = mkdtempSync(path.join(tmpdir(), 'heliotrope-downloads-'));
  onTestFinished(() => rmSync(runs, { recursive: true }));
  await writeTableRun(runs);
  const folder = path.join(runs, 'table');
  const { job } = readRunFile(path.join(folder, 'run.yaml'));
  const source = { run: 'table', folder, job, model: async () => ({ folder, release() {} }) } as unknown as RunSource;
  let out = '';
  const run = async ({ prepare }: { prepare(): Promise<{ options: { out: string } }> }): Promise<void> => {
    out = (await prepare()).options.out;
    writeFileSync(out, 'converted');
  };
  const converter = { runner: { run } as unknown as ModelRunner, signal: new AbortController().signal };
  const { stream } = await download(source, 'final', 'onnx', converter);
  expect(await new Response(stream).text()).toBe('converted');
  expect(path.relative(runs, out).split(path.sep)[0]).toBe('.scratch');
  expect(readdirSync(path.join(out, '../..'))).toEqual([]);
});

it.each([
  ["a tenant's upload", `job-${'0'.repeat(10)}-${'0'.repeat(16)}`, '.community/uploads/0/mine', false],
  ['an upload to a host', 'table', '.data/mine', false],
  ["the operator's own folder", 'table', 'models/mine', true],
])('a downloaded adapter of %s names a path only for the operator', async (_, run, place, hasPath) => {
  const runs = mkdtempSync(path.join(tmpdir(), 'heliotrope-downloads-'));
  onTestFinished(() => rmSync(runs, { recursive: true }));
  await writeTableRun(runs);
  const folder = path.join(runs, 'table');
  const base = path.join(runs, place);
  mkdirSync(path.join(folder, 'adapter'));
  writeFileSync(
    path.join(folder, 'adapter/adapter_config.json'),
    JSON.stringify({ base_model_name_or_path: base, r: 8 }),
  );
  for (const name of ['adapter', 'model.safetensors'])
    cpSync(path.join(folder, name), path.join(folder, 'earlier-model', name), { recursive: true });
  const { job } = readRunFile(path.join(folder, 'run.yaml'));
  const source = { run, folder, job, model: async () => ({ folder, release() {} }) } as unknown as RunSource;
  const converter = { runner: {} as ModelRunner, signal: new AbortController().signal };
  const tar = await new Response((await download(source, 'final', 'peft', converter)).stream).text();
  const config = { base_model_name_or_path: hasPath ? base : 'mine', r: 8 };
  expect(tar.match(/\{[^}]*\}/g)!.map((text) => JSON.parse(text))).toEqual([config, config]);
  expect(tar).toContain('-adapter/earlier-model/adapter_config.json');
});
