import type { Document } from '../../../data/text/corpus.ts';
import type { Tokenizer } from '../../../data/tokenizer.ts';
import { nodeRuntime } from '../../../ml/engine/node-runtime.ts';
import { type GenerateOptions, Generator, promptAndText } from '../../../ml/inference/generate.ts';
import { withDequantizedBase } from '../../../ml/models/dequantized-base.ts';
import { type LanguageConfig, loraOf } from '../../../ml/models/model.ts';
import type { BaseStorage, Quantization } from '../../../ml/models/quantization.ts';
import type { ParameterArrays } from '../../../ml/tensor/parameters.ts';
import type { Summary } from '../../report/summary.ts';
import { sampleWithEnding } from './sample-ending.ts';

export interface SampleSettings {
  readonly model: LanguageConfig;
  readonly options: GenerateOptions;
  readonly quantization: Quantization;
  /** See {@link sampleWithEnding}. */
  readonly records: readonly Document[];
}

export type Samples = NonNullable<Summary['samples']>;

/**
 * The samples of a run's initial and saved model, from the embedded engine. The first needs no result of the run.
 * @param trained called after the first sample; `mergedInto` is the base of the saved model
 */
export async function embeddedSamples(
  tokenizer: Tokenizer,
  initial: ParameterArrays,
  trained: () => Promise<{ readonly parameters: ParameterArrays; readonly mergedInto: BaseStorage }>,
  { model, options, quantization, records }: SampleSettings,
): Promise<Samples> {
  // Activations are rounded as in the islands' validation, which halves the time with int8.
  const load = (parameters: ParameterArrays): Promise<Generator> =>
    Generator.create(nodeRuntime(), model, parameters, options.threads, quantization, false);
  let generator = await load(initial);
  try {
    const before = await promptAndText(generator, tokenizer, options);
    const { parameters, mergedInto } = await trained();
    // With int8, the generator itself computes on the embedded engine's quantized base.
    const sharesBase =
      mergedInto.format === 'none' || (mergedInto.format === 'rotated-int8' && quantization === 'int8');
    if (sharesBase && loraOf(model) !== undefined) generator.loadAdapters(parameters);
    else {
      await generator.release();
      generator = await load(withDequantizedBase(model, parameters, mergedInto));
    }
    const { text, ending } = await sampleWithEnding(generator, tokenizer, options, records);
    return { before, after: text, ...(ending && { ending }) };
  } finally {
    await generator.release();
  }
}
