import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { RemoteTrainer } from '../../src/island/trainer/remote-trainer.ts';
import { startDatasetHub } from '../data/hub/dataset-hub.ts';
import { scratch } from '../e2e/command.ts';
import { expectVerified, verifiedRun } from '../e2e/verified-run.ts';
import { writeData, writeTransformersBase } from '../exchange/combinations/material.ts';
import { forkedPython, PYTHON } from './python.ts';

it.skipIf(PYTHON === undefined)(
  'verifies a transformers model with token rows on a 4-bit base in bfloat16, with streamed data and micro-batches',
  async () => {
    const [folder, hub] = [scratch(), await startDatasetHub()];
    onTestFinished(() => {
      hub.close();
      vi.unstubAllEnvs();
    });
    // The host's threads cannot be given the certificate of this test's Hub.
    vi.stubEnv('NODE_TLS_REJECT_UNAUTHORIZED', '0');
    const environment = { HF_ENDPOINT: hub.endpoint, HF_HOME: folder, HF_TOKEN: '', HELIOTROPE_PYTHON: forkedPython() };
    for (const [name, value] of Object.entries(environment)) vi.stubEnv(name, value);
    writeData(folder, hub);
    await writeTransformersBase(folder);
    const file = path.join(folder, 'gemma.yaml');
    const runFile = {
      model: { base: './gemma', lora: { rank: 4, trainableTokens: [32, 101] }, quantization: 'nf4' },
      data: 'hf://datasets/answers/a?rowGroups=3&shuffleTokens=1024',
      ...{ islands: 1, batch: 16, context: 16, stop: { steps: 24 }, evaluation: { tokens: 128 } },
      // Once these data are learned, the gradient nearly cancels, and honest rounding can make a check inconclusive.
      inner: { precision: 'bfloat16', microBatches: 8, learningRate: 0.001 },
    };
    writeFileSync(file, JSON.stringify(runFile));
    const steps = vi.spyOn(RemoteTrainer.prototype, 'step');
    const verified = await verifiedRun(() => file);
    verified.join('attic', 'pytorch');
    await verified.until('over');
    expectVerified(verified, 'attic');
    expect(steps.mock.settledResults.findLast(({ value }) => value !== null)!.value).toMatchObject({
      retained: { engine: 'pytorch', precision: 'bfloat16', base: 'nf4' },
    });
    // A check recomputes only a part of a step: the records that fit one pass.
    const { tokens, stood } = verified.finding('attic')!;
    expect(tokens / stood).toBeLessThan((0.75 * verified.mergedTokens('attic')) / 24);
  },
);
