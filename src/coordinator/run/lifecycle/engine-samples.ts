import { availableParallelism } from 'node:os';
import type { Tokenizer } from '../../../data/tokenizer.ts';
import { storedFileOf } from '../../../ml/engine-choice/open-inference.ts';
import { promptAndText } from '../../../ml/inference/generate.ts';
import { withDequantizedBase } from '../../../ml/models/dequantized-base.ts';
import { PyTorchInference } from '../../../ml/pytorch/pytorch-inference.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import { embeddedSamples, type SampleSettings, type Samples } from './embedded-samples.ts';
import { sampleWithEnding } from './sample-ending.ts';

export interface EngineSampleSettings extends SampleSettings {
  /** Undefined for the embedded engine. */
  readonly pyTorch?: Parameters<typeof PyTorchInference.create>[0] | undefined;
  /** Whether the model is too large for samples on the host's CPU. */
  readonly needsGpu?: boolean;
}

/** Like {@link embeddedSamples}, on the engine that the settings name. */
export async function engineSamples(
  tokenizer: Tokenizer,
  initial: ParameterArrays,
  trained: Parameters<typeof embeddedSamples>[2],
  settings: EngineSampleSettings,
): Promise<Samples> {
  const { pyTorch, model, options, records, needsGpu = false } = settings;
  if (pyTorch === undefined) return embeddedSamples(tokenizer, initial, trained, settings);
  let engine: PyTorchInference | undefined;
  const load = async (parameters: ParameterArrays): Promise<PyTorchInference> => {
    const loaded = { model, parameters, threads: availableParallelism(), isExact: false, storedFileOf, needsGpu };
    engine = await PyTorchInference.create(pyTorch, loaded, engine);
    return engine;
  };
  try {
    const before = await promptAndText(await load(initial), tokenizer, options);
    const { parameters, mergedInto } = await trained();
    const after = await load(withDequantizedBase(model, parameters, mergedInto));
    const { text, ending } = await sampleWithEnding(after, tokenizer, options, records);
    return { before, after: text, ...(ending && { ending }) };
  } finally {
    await engine?.release();
  }
}
