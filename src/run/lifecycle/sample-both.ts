import { availableParallelism } from 'node:os';
import { pyTorchFor, requireEngineFor, withFullContext } from '../../engine-choice/open-inference.ts';
import { quantizationOf } from '../../island/core/layout.ts';
import { onnxRuntimeError } from '../../ml/engine/native-library.ts';
import { nodeRuntime } from '../../ml/engine/node-runtime.ts';
import { generateEach, promptAndText } from '../../ml/inference/generate.ts';
import { isLanguage } from '../../ml/models/model.ts';
import { PyTorchInference } from '../../ml/pytorch/pytorch-inference.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import type { Summary } from '../../report/summary.ts';
import { initialParameters } from '../prepare/parameters.ts';
import type { PreparedRun } from '../prepare/prepare-run.ts';

/**
 * Continuations of the same prompt by the untrained and the trained model. Null if the model generates no text.
 * @throws HelioError HELIO-2003 if the model needs PyTorch, and the host has none
 */
export async function sampleBoth(prepared: PreparedRun, after: ParameterArrays): Promise<Summary['samples']> {
  const { tokenizer, job } = prepared;
  if (prepared.model === null || !isLanguage(prepared.model) || tokenizer === undefined) return null;
  requireEngineFor(prepared.model, `\`heliotrope sample ${job.name}\``);
  // A host without ONNX Runtime, such as an Intel Mac, still finishes the run that other machines trained.
  if (onnxRuntimeError() !== undefined) return null;
  const model = withFullContext(prepared.model, job.context);
  const options = { ...job.sample, prompt: job.sample.prompt ?? '', seed: job.seed, threads: 1 };
  const before = initialParameters(prepared);
  const choice = await pyTorchFor(model, {});
  if (choice === undefined) {
    // The samples only illustrate the run, so the host holds a large model in int8 even if all its weights were trained.
    const quantization = quantizationOf(job, prepared.parameterCount);
    const texts = await generateEach(nodeRuntime(), model, [before, after], tokenizer, options, quantization);
    return { before: texts[0]!, after: texts[1]! };
  }
  let engine: PyTorchInference | undefined;
  const sample = async (parameters: ParameterArrays): Promise<string> => {
    const settings = { model, parameters, threads: availableParallelism(), isExact: false };
    engine = await PyTorchInference.create(choice, settings, engine);
    return promptAndText(engine, tokenizer, options);
  };
  try {
    return { before: await sample(before), after: await sample(after) };
  } finally {
    await engine?.release();
  }
}
