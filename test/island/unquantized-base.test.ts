/** `train` shows only those notices of its islands that are warnings. test/e2e/train.test.ts covers that relay. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { beforeAll, expect, it, vi } from 'vitest';
import type { BuiltinRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import { createEmbeddedEngine } from '../../src/island/trainer/embedded-engine.ts';
import type { Runtime } from '../../src/ml/engine/session.ts';
import { Trainer } from '../../src/ml/training/trainer.ts';
import { isWarning, type Say } from '../../src/util/notices.ts';
import { writeLanguageRuns } from '../host/inference/models.ts';

let lora: BuiltinRun;
beforeAll(async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-unquantized-'));
  lora = await writeLanguageRuns(folder);
  return () => rmSync(folder, { recursive: true });
});

it.each([
  ['int8', 'webgpu', 'none', ['not quantizing the base: WebGPU has no int8']],
  ['int8', 'cpu', 'int8', []],
  ['none', 'webgpu', 'none', []],
] as const)('warns only of a base that is not held as asked: %s on %s', async (...row) => {
  const [quantization, provider, held, expected] = row;
  // The engine is not started, so that the test needs no GPU.
  const create = vi.spyOn(Trainer, 'create').mockResolvedValue({} as Trainer);
  const warnings: string[] = [];
  const say: Say = (sentence, code) => void (isWarning(code) && warnings.push(sentence));
  const job = { ...lora.job, model: { ...lora.job.model, quantization } };
  const request = {
    assignment: { job, device: provider },
    options: { model: lora.model, batchSize: 1, context: job.context, threads: 1 },
    parameters: new Map(),
  } as unknown as Parameters<typeof createEmbeddedEngine>[1];
  await createEmbeddedEngine({ runtime: async () => ({ provider }) as Runtime, say }, request);
  expect([create.mock.lastCall![0].quantization, warnings]).toEqual([held, expected]);
  create.mockRestore();
});
