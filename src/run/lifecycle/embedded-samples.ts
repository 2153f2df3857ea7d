import type { Document } from '../../data/text/corpus.ts';
import type { Tokenizer } from '../../data/tokenizer.ts';
import { nodeRuntime } from '../../ml/engine/node-runtime.ts';
import { type GenerateOptions, generateEach, promptAndText } from '../../ml/inference/generate.ts';
import { withDequantizedBase } from '../../ml/models/dequantized-base.ts';
import type { LanguageConfig } from '../../ml/models/model.ts';
import type { BaseStorage, Quantization } from '../../ml/models/quantization.ts';
import type { ParameterArrays } from '../../ml/tensor/parameters.ts';
import type { SampleEnding, Summary } from '../../report/summary.ts';
import { sampleWithEnding } from './sample-ending.ts';

export interface SampleSettings {
  readonly model: LanguageConfig;
  readonly options: GenerateOptions;
  readonly quantization: Quantization;
  /** The base of the saved model. */
  readonly mergedInto: BaseStorage;
  /** See {@link sampleWithEnding}. */
  readonly records: readonly Document[];
}

export type Samples = NonNullable<Summary['samples']>;

/** The samples of a run's initial and saved model, from the embedded engine. */
export async function embeddedSamples(
  tokenizer: Tokenizer,
  before: ParameterArrays,
  trained: ParameterArrays,
  { model, options, quantization, mergedInto, records }: SampleSettings,
): Promise<Samples> {
  // With int8, the generator itself computes on the embedded engine's quantized base.
  const sharesBase = mergedInto.format === 'none' || (mergedInto.format === 'rotated-int8' && quantization === 'int8');
  const after = sharesBase ? trained : withDequantizedBase(model, trained, mergedInto);
  let ending: SampleEnding | undefined;
  const texts: string[] = [];
  for (const versions of sharesBase ? [[before, after]] : [[before], [after]]) {
    const some = await generateEach(
      nodeRuntime(),
      model,
      versions,
      tokenizer,
      options,
      quantization,
      async (generator, version) => {
        if (version !== after) return promptAndText(generator, tokenizer, options);
        const sample = await sampleWithEnding(generator, tokenizer, options, records);
        ending = sample.ending;
        return sample.text;
      },
    );
    texts.push(...some);
  }
  return { before: texts[0]!, after: texts[1]!, ...(ending && { ending }) };
}
