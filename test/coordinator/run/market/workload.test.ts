import { expect, it } from 'vitest';
import { readRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { workloadOf } from '../../../../src/coordinator/run/market/workload.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { flopPerStep } from '../../../../src/island/core/step-flop.ts';
import { BENCHMARK_TRAINING } from '../../../../src/ml/engine-choice/benchmark.ts';
import { scratch, tinyRun } from '../../../e2e/command.ts';

const { optimizer } = BENCHMARK_TRAINING;

it("a step of GPT-2 costs what PaLM's formula says: 6 N + 12 · layers · width · context a token", () => {
  // 124,439,808 parameters, as `transformers` counts those of `gpt2`.
  const sizes = { vocabularySize: 50_257, contextLength: 1_024, width: 768, layers: 12, heads: 12 };
  const training = { model: { architecture: 'gpt2', ...sizes }, optimizer, batchSize: 1 } as const;
  expect(flopPerStep(training) / 1_024).toBe(6 * 124_439_808 + 12 * 12 * 768 * 1_024);
  expect(flopPerStep({ ...training, recompute: true }) / flopPerStep(training)).toBeCloseTo(4 / 3);
});

it('a convolution costs its kernel at every pixel', () => {
  const model = { architecture: 'cnn', channels: 1, height: 28, width: 28, stages: [32, 64], outputs: 10 } as const;
  const multiplyAdds = 28 * 28 * 9 * 32 + 14 * 14 * 9 * 32 * 64;
  expect(flopPerStep({ model, optimizer, batchSize: 1 }) / (6 * multiplyAdds)).toBeCloseTo(1, 1);
});

it('prompts, validation, Muon and blocking merges make a paid token more expensive', async () => {
  const folder = scratch();
  const file = tinyRun(folder, 'tiny', { tokenizer: { vocabularySize: 300 }, islands: 1 });
  const run = await prepareRun(readRunFile(file).job, folder);
  const { job } = run;
  const usual = workloadOf(run);
  expect(usual).toMatchObject({ tokensPerRound: 10 * 4 * 64, blockingMerges: 1 });
  const masked = workloadOf({ ...run, targets: { ...run.targets, perStep: run.targets.perStep / 4 } });
  expect(masked.flopPerToken / usual.flopPerToken).toBeCloseTo(4);
  expect(workloadOf({ ...run, heldOutTokens: 0 }).flopPerToken).toBeLessThan(usual.flopPerToken);
  const adamw = workloadOf({ ...run, job: { ...job, inner: { ...job.inner, optimizer: 'adamw' } } });
  expect(adamw.flopPerToken).toBeLessThan(usual.flopPerToken);
  const overlapped = workloadOf({ ...run, job: { ...job, outer: { ...job.outer, overlapSteps: 2 } } });
  expect(overlapped).toMatchObject({ blockingMerges: 0, blockingBytes: 0 });
});
