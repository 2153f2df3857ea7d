/** Chooses the engine that runs a model of tables, images or labelled texts: PyTorch for a pretrained one. */
import type { Batch } from '../../data/batches.ts';
import { nodeRuntime } from '../engine/node-runtime.ts';
import { outputsOfBatches, type PredictedBatches, predictBatches } from '../inference/predict-batches.ts';
import { type ExamplePredictor, Predictor } from '../inference/predictor.ts';
import { type ExampleConfig, isClassifier, titleOf } from '../models/model.ts';
import { forInference, PyTorchInference } from '../pytorch/pytorch-inference.ts';
import { elementsOf, type ParameterArrays } from '../tensor/parameters.ts';
import { requirePyTorch } from './local-devices.ts';

/** Enough texts to group them by length, and few images. */
const MAX_BATCH_VALUES = 2 ** 21;
const MAX_BATCH = 256;

/** The caller releases it. @throws HelioError HELIO-2003 if the model needs PyTorch, and this machine has none */
export async function openPredictor(
  model: ExampleConfig,
  parameters: ParameterArrays,
  threads: number,
): Promise<ExamplePredictor> {
  if (!isClassifier(model)) return Predictor.create(model, parameters, nodeRuntime(), threads);
  const choice = await requirePyTorch(`the model is a ${titleOf(model)}`).catch((error: unknown) =>
    Promise.reject(forInference(error)),
  );
  const engine = await PyTorchInference.create(choice, { model, parameters, threads, isExact: true });
  const inputSize = elementsOf(model);
  return {
    inputSize,
    batch: Math.max(1, Math.min(MAX_BATCH, Math.floor(MAX_BATCH_VALUES / inputSize))),
    run: (inputs) => engine.predict(Float32Array.from(inputs), model.shape),
    release: () => engine.release(),
  };
}

/** The outputs for each list of labelled batches. */
export async function predictLabeled(
  model: ExampleConfig,
  parameters: ParameterArrays,
  lists: readonly Iterable<Batch>[],
  threads: number,
): Promise<readonly PredictedBatches[]> {
  const predictor = isClassifier(model) ? await openPredictor(model, parameters, threads) : undefined;
  try {
    const outputs: PredictedBatches[] = [];
    for (const batches of lists)
      outputs.push(
        await (predictor === undefined
          ? predictBatches(model, parameters, batches, nodeRuntime(), threads)
          : outputsOfBatches(model, batches, predictor.run)),
      );
    return outputs;
  } finally {
    await predictor?.release();
  }
}
