import { expect, it } from 'vitest';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { BENCHMARK_TRAINING, randomBatch } from '../../../src/ml/engine-choice/benchmark.ts';
import { parametersOf } from '../../../src/ml/models/model.ts';
import { initializeParameters } from '../../../src/ml/tensor/parameters.ts';
import { activationBytes, fitStep, withFewRows } from '../../../src/ml/training/fit-step.ts';
import { Trainer, type TrainerOptions } from '../../../src/ml/training/trainer.ts';

const model = { ...BENCHMARK_TRAINING.model, vocabularySize: 32, contextLength: 8, width: 16, layers: 2 };
const step: Omit<TrainerOptions, 'runtime' | 'threads'> = { ...BENCHMARK_TRAINING, model, batchSize: 6 };
const rowBytes = activationBytes({ ...step, batchSize: 1 });

it('keeps a step that fits, then splits it, and only then recomputes', () => {
  const fitted = (rows: number, maySplit?: boolean) => {
    const { batchSize, microBatches, recompute } = fitStep({ ...step, microBatches: 2 }, rows * rowBytes, maySplit);
    return [batchSize, microBatches, recompute ?? false];
  };
  expect(fitStep(step, 6 * rowBytes)).toBe(step);
  expect(fitted(5)).toEqual([3, 4, false]);
  expect(fitted(1)).toEqual([1, 12, false]);
  expect(fitted(0.01)).toEqual([1, 12, true]);
  expect(fitted(5, false)).toEqual([6, 2, true]);
});

it('gives an int8 base micro-batches of at least 256 tokens per thread that divide the batch', () => {
  const split = (batchSize: number, threads: number) => {
    const few = withFewRows({ ...step, model: { ...model, contextLength: 256 }, batchSize, threads });
    return [few.batchSize, few.microBatches];
  };
  expect([split(8, 1), split(8, 3), split(8, 64), split(7, 2), split(1, 2)]).toEqual([
    [2, 4],
    [4, 2],
    [8, 1],
    [7, 1],
    [1, 1],
  ]);
});

it('a split step has the losses and gradient norms of the whole one, also with masked targets', async () => {
  const whole = randomBatch(model, 6);
  const batch = { ...whole, weights: whole.weights.fill(0, 0, 13), count: whole.count - 13 };
  const figures = async (options: typeof step): Promise<number[]> => {
    const parameters = initializeParameters(parametersOf(model), 1);
    const trainer = await Trainer.create({ ...options, runtime: nodeRuntime(), threads: 1 }, parameters);
    const results = [await trainer.step(batch), await trainer.step(batch)];
    const { lossSum, tokens } = await trainer.evaluate([batch]);
    await trainer.release();
    return [...results.flatMap((each) => [each.loss, each.gradNorm, each.tokens]), lossSum / tokens, tokens];
  };
  expect(await figures(fitStep(step, 0))).toEqual((await figures(step)).map((x) => expect.closeTo(x, 4)));
});
