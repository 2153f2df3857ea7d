import type { Batch } from '../../data/batches.ts';
import type { Runtime } from '../engine/session.ts';
import { type ExampleConfig, isRegression } from '../models/model.ts';
import type { ParameterArrays } from '../tensor/parameters.ts';
import { Predictor, softmax } from './predictor.ts';

export interface PredictedBatches {
  readonly task: 'classification' | 'regression';
  /** The number of classes or regression targets. */
  readonly width: number;
  /** [examples, width]: class probabilities, or predicted numbers. */
  readonly predicted: Float64Array;
  /** [examples] classes, or [examples, width] numbers. */
  readonly actual: Float64Array;
}

/** The outputs of a table or image model for labeled batches, without their padding rows. */
export async function predictBatches(
  model: ExampleConfig,
  parameters: ParameterArrays,
  batches: Iterable<Batch> | AsyncIterable<Batch>,
  runtime: Runtime,
  threads: number,
): Promise<PredictedBatches> {
  const task = isRegression(model) ? 'regression' : 'classification';
  const width = model.outputs;
  const [predicted, actual]: [number[], number[]] = [[], []];
  let predictor: Predictor | undefined;
  try {
    for await (const { input, shape, targets, count } of batches) {
      predictor ??= await Predictor.create(model, parameters, runtime, threads, shape[0]);
      for (const row of await predictor.run((input as Float32Array).subarray(0, count * predictor.inputSize)))
        predicted.push(...(task === 'regression' ? row : softmax(row)));
      for (const target of targets.subarray(0, task === 'regression' ? count * width : count))
        actual.push(Number(target));
    }
  } finally {
    await predictor?.release();
  }
  return { task, width, predicted: Float64Array.from(predicted), actual: Float64Array.from(actual) };
}
