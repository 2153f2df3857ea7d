import path from 'node:path';
import { PACKAGE_FOLDER } from '../../src/util/package.ts';
import type { Tuning } from './search.ts';

export type Corpus = 'austen' | 'moby-dick';

export const otherCorpus = (corpus: Corpus): Corpus => (corpus === 'austen' ? 'moby-dick' : 'austen');

export interface Workload {
  /** `tiny-base` is a new model after pretraining on the other corpus. */
  readonly model: 'new' | 'tiny-base' | 'published';
  readonly optimizer?: 'adamw';
  /** The corpus of the figures. One island's settings are tuned on the other, as the product's defaults were. */
  readonly corpus: Corpus;
  /** Of all islands together. */
  readonly sequences: number;
  readonly testTokens: number;
  readonly seeds: readonly number[];
  /** The last result of tuning one island, at which the next search starts. */
  readonly tuned: Tuning;
  /** Limits the tuned batch size. */
  readonly minSteps?: number;
}

const CONTEXT = 32;

export const LORA: Workload = {
  ...{ model: 'tiny-base', corpus: 'austen', sequences: 8_192, testTokens: 16_384, seeds: [1, 2, 3] },
  tuned: { learningRate: 0.02, batchSize: 16 },
};
export const ADAMW: Workload = { ...LORA, optimizer: 'adamw', tuned: { learningRate: 0.01, batchSize: 16 } };
/** Several islands get a lower weight decay by default, which also helps one island in a long run. */
export const LONG: Workload = {
  ...{ ...LORA, sequences: 4 * LORA.sequences },
  tuned: { learningRate: 0.01, batchSize: 16, weightDecay: 0.0125 },
};
export const PRETRAINING: Workload = {
  ...{ ...LORA, model: 'new', corpus: 'moby-dick', sequences: 16_384 },
  tuned: { learningRate: 0.04, batchSize: 16 },
};
export const PUBLISHED: Workload = {
  ...{ model: 'published', corpus: 'austen', sequences: 800, testTokens: 4_096, seeds: [1], minSteps: 400 },
  tuned: { learningRate: 0.0025, batchSize: 1 },
};

/** For `--short`, which only shows that the benchmark runs. */
export const shortened = (workload: Workload): Workload => ({
  ...workload,
  ...{ sequences: 32 * Math.ceil(workload.sequences / 1_024), testTokens: workload.testTokens / 16, seeds: [1] },
});

export interface Trial extends Tuning {
  readonly corpus: Corpus;
  readonly seed: number;
  readonly islands: number;
  /** Of the workload's sequences. */
  readonly share: number;
}

/** A run file without `outer` keys. It validates only before and after training. @param base folder of a tiny base */
export function runFileOf(workload: Workload, trial: Trial, base: string | undefined): object {
  const { corpus, seed, islands, share, batchSize, learningRate, weightDecay } = trial;
  const models = {
    new: { model: { layers: 2, width: 32, heads: 1 }, tokenizer: { vocabularySize: 512 } },
    'tiny-base': { model: { base, lora: { rank: 4 } } },
    published: { model: { base: 'HuggingFaceTB/SmolLM2-135M', lora: {} } },
  };
  return {
    ...models[workload.model],
    data: path.join(PACKAGE_FOLDER, 'data', corpus, '*.txt'),
    ...{ context: CONTEXT, batchSize, islands, seed },
    inner: { learningRate, weightDecay, optimizer: workload.optimizer },
    stop: { totalSteps: Math.ceil((share * workload.sequences) / batchSize) },
    evaluation: { everyMerges: 1_000_000, tokens: workload.testTokens },
  };
}
