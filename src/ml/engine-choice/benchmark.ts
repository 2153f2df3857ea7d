import type { Batch } from '../../data/batches.ts';
import { seededRandom } from '../../util/random.ts';
import { nodeRuntime } from '../engine/node-runtime.ts';
import { inputShapeOf, isLanguage, type ModelConfig, parametersOf } from '../models/model.ts';
import { initializeParameters } from '../tensor/parameters.ts';
import { Trainer, type TrainerOptions } from '../training/trainer.ts';
import { targetShapeOf } from '../training/training-graph.ts';

/** A seeded batch of random tokens, or of random features and class labels. */
export function randomBatch(model: ModelConfig, batchSize: number): Batch {
  const random = seededRandom(1);
  const shape = inputShapeOf(model, batchSize);
  const targetShape = targetShapeOf(model, batchSize);
  const size = shape.reduce((product, d) => product * d, 1);
  const ids = (length: number, below: number): BigInt64Array =>
    BigInt64Array.from({ length }, () => BigInt(random.integer(below)));
  const classes = isLanguage(model) ? model.vocabularySize : model.outputs;
  return {
    input: isLanguage(model) ? ids(size, classes) : Float32Array.from({ length: size }, () => random.normal()),
    shape,
    targets: ids(targetShape[0]!, classes),
    targetShape,
    weights: new Float32Array(targetShape[0]!).fill(1),
    count: targetShape[0]!,
  };
}

/** Trains a few steps on random data. @returns the median throughput, in tokens or examples per second */
export async function measureSpeed(
  training: Omit<TrainerOptions, 'runtime' | 'threads'>,
  threads: number,
  steps = 5,
  nowMs = (): number => performance.now(),
): Promise<number> {
  const { model, batchSize } = training;
  const parameters = initializeParameters(parametersOf(model), 1);
  const trainer = await Trainer.create({ ...training, runtime: nodeRuntime(), threads }, parameters);
  const batch = randomBatch(model, batchSize);
  await trainer.step(batch);
  const seconds: number[] = [];
  for (let i = 0; i < steps; i++) {
    const startMs = nowMs();
    await trainer.step(batch);
    seconds.push((nowMs() - startMs) / 1000);
  }
  await trainer.release();
  return batch.count / seconds.toSorted((a, b) => a - b)[Math.floor(steps / 2)]!;
}

/** The reference model for comparing machines. */
const BENCHMARK = {
  architecture: 'gpt2',
  vocabularySize: 1024,
  contextLength: 128,
  width: 128,
  layers: 4,
  heads: 4,
} as const;
export const BENCHMARK_PARAMETERS = 940_000;

export const BENCHMARK_TRAINING = {
  model: BENCHMARK,
  optimizer: { kind: 'adamw', rate: 1e-3, betas: [0.9, 0.95], epsilon: 1e-8, weightDecay: 0.1 },
  schedule: { warmUpSteps: 0, totalSteps: 1, finalShare: 1 },
  batchSize: 8,
  clipNorm: 1,
} as const;

/** @returns training throughput on the reference model, in tokens per second */
export function measureMachine(threads: number): Promise<number> {
  return measureSpeed(BENCHMARK_TRAINING, threads);
}
