import type { Batch } from '../../data/batches.ts';
import type { PredictionTask } from '../../data/examples.ts';
import type { Runtime } from '../engine/session.ts';
import { type ExampleConfig, taskOfModel } from '../models/model.ts';
import type { ParameterArrays } from '../tensor/parameters.ts';
import { Predictor, sigmoid, softmax } from './predictor.ts';

export interface PredictedBatches {
  readonly task: PredictionTask;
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
  let predictor: Predictor | undefined;
  try {
    return await outputsOfBatches(model, batches, async (inputs, rows) => {
      predictor ??= await Predictor.create(model, parameters, runtime, threads, rows);
      return predictor.run(inputs);
    });
  } finally {
    await predictor?.release();
  }
}

const READINGS = { classification: softmax, 'multi-label': sigmoid, regression: (row: Float32Array) => row } as const;

/** @param run computes the examples of a batch of `rows` rows */
export async function outputsOfBatches(
  model: ExampleConfig,
  batches: Iterable<Batch> | AsyncIterable<Batch>,
  run: (inputs: Float32Array, rows: number) => Promise<Float32Array[]>,
): Promise<PredictedBatches> {
  const [task, width] = [taskOfModel(model), model.outputs];
  const [predicted, actual]: [number[], number[]] = [[], []];
  for await (const { input, shape, targets, count } of batches) {
    const rows = shape[0]!;
    for (const row of await run((input as Float32Array).subarray(0, (count * input.length) / rows), rows))
      predicted.push(...READINGS[task](row));
    for (const target of targets.subarray(0, task === 'classification' ? count : count * width))
      actual.push(Number(target));
  }
  return { task, width, predicted: Float64Array.from(predicted), actual: Float64Array.from(actual) };
}
