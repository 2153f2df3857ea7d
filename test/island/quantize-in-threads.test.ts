import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { quantizeInThreads } from '../../src/island/node/trainer/quantize-in-threads.ts';
import { loadWeights } from '../../src/ml/models/hugging-face.ts';
import { parametersOf } from '../../src/ml/models/model.ts';
import { isQuantized, quantizedFeeds } from '../../src/ml/models/quantization.ts';
import { writeTinyBase } from '../ml/models/tiny-base.ts';

it("threads give the codes that the trainer's own thread would, and report a missing file", async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-quantize-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeTinyBase('llama-untied-mha', folder);
  const { model, parameters } = loadWeights(folder);
  const specs = parametersOf(model)
    .map((spec) => ({ ...spec, frozen: true }))
    .filter((spec) => isQuantized(spec, 'int8'));
  const ready = await quantizeInThreads(path.join(folder, 'model.safetensors'), specs, 2, 1);
  const dataOf = (feeds: ReturnType<typeof quantizedFeeds>) => Object.values(feeds).map(({ data }) => data);
  expect(dataOf(quantizedFeeds(specs, new Map(), 'int8', ready))).toEqual(
    dataOf(quantizedFeeds(specs, parameters, 'int8')),
  );
  await expect(quantizeInThreads(path.join(folder, 'gone'), specs, 1)).rejects.toMatchObject({ code: 'HELIO-3001' });
});
