import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { resolveRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { ModelWriter } from '../../../../src/coordinator/run/checkpoints/model-writer.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { loadWeights } from '../../../../src/ml/models/hugging-face.ts';
import { parametersOf } from '../../../../src/ml/models/model.ts';
import { weightFiles } from '../../../../src/ml/models/shards.ts';
import { elementsOf, trainable } from '../../../../src/ml/tensor/parameters.ts';
import { joinArrays } from '../../../../src/ml/tensor/tensor-source.ts';
import { fileSha256Hex } from '../../../../src/util/file-hash.ts';
import { writeTinyBase } from '../../../ml/models/tiny-base.ts';

it('threads merge the same weights as one file gets, and a merge into another base replaces them', async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-model-writer-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const base = path.join(folder, 'base');
  writeTinyBase('llama-untied-mha', base);
  writeFileSync(path.join(folder, 'a.txt'), 'The sun rose over the roof.\n\n'.repeat(100));
  const source = JSON.stringify({ model: { base, lora: { rank: 2 } }, data: 'a.txt', context: 8, stop: { steps: 2 } });
  const prepared = await prepareRun(resolveRunFile(source, 'run.yaml', folder), folder);
  const adapter = trainable(parametersOf(prepared.model!)).map(
    (spec) => [spec.name, Float32Array.from({ length: elementsOf(spec) }, (_, i) => Math.sin(i) / 10)] as const,
  );
  const parameters = joinArrays(prepared.base!, new Map(adapter));
  const [whole, sharded] = ['whole', 'sharded'].map((name) => path.join(folder, name)) as [string, string];
  for (const each of [whole, sharded]) mkdirSync(each);
  const writers = [
    new ModelWriter(whole, prepared, parameters, () => {}),
    new ModelWriter(sharded, prepared, parameters, () => {}, 40_000),
  ];
  const weightsIn = (each: string) => new Map(loadWeights(each).parameters);

  let before = weightsIn(base);
  for (const format of ['none', 'nf4'] as const) {
    const [, checksums] = await Promise.all(writers.map((writer) => writer.save({ format })));
    const shards = weightFiles(sharded);
    expect(shards.length).toBeGreaterThan(1);
    expect(shards.map((file) => checksums!.get(file))).toEqual(await Promise.all(shards.map(fileSha256Hex)));
    expect(weightsIn(sharded)).toEqual(weightsIn(whole));
    expect(weightsIn(sharded)).not.toEqual(before);
    expect(readdirSync(sharded).filter((name) => name.endsWith('.tmp'))).toEqual([]);
    before = weightsIn(sharded);
  }
});
