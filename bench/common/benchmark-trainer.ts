import { nodeRuntime } from '../../src/ml/engine/node-runtime.ts';
import { type ModelConfig, parametersOf } from '../../src/ml/models/model.ts';
import { initializeParameters } from '../../src/ml/tensor/parameters.ts';
import type { InnerOptimizer } from '../../src/ml/training/optimizer.ts';
import { Trainer, type TrainerOptions } from '../../src/ml/training/trainer.ts';

/** A trainer with seeded initial parameters. */
export function benchmarkTrainer(
  model: ModelConfig,
  optimizer: InnerOptimizer,
  batchSize: number,
  threads: number,
  more: Partial<TrainerOptions> = {},
): Promise<Trainer> {
  const schedule = { warmUpSteps: 10, totalSteps: 1000, finalShare: 1 };
  const parameters = initializeParameters(parametersOf(model), 1);
  return Trainer.create(
    { runtime: nodeRuntime(), model, optimizer, schedule, batchSize, clipNorm: 1, threads, ...more },
    parameters,
  );
}
