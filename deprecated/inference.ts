import type { Batch } from '../src/data/batches.ts';
import type { Tokenizer } from '../src/data/tokenizer.ts';
import { type Feeds, fetchFloats } from '../src/ml/engine/session.ts';
import { type GenerateOptions, promptIds } from '../src/ml/inference/generate.ts';
import { runInStages, type StagedOptions } from '../src/ml/inference/staged-forward.ts';
import { type LanguageConfig, withContext } from '../src/ml/models/model.ts';
import type { ParameterArrays } from '../src/ml/tensor/parameters.ts';
import { batchFeeds, type Evaluation } from '../src/ml/training/trainer.ts';
import { evaluationGraph } from '../src/ml/training/training-graph.ts';

const MIN_CONTEXT = 64;

/**
 * Shrinks the model's context to fit the prompt and its continuation. `Generator` now sizes its own graphs.
 * Sizes are powers of two, so most prompts compile to the same graph.
 */
export function withContextFor(
  model: LanguageConfig,
  tokenizer: Tokenizer,
  options: Pick<GenerateOptions, 'prompt' | 'chat' | 'history' | 'tokens'>,
): LanguageConfig {
  const needed = promptIds(tokenizer, options).length + options.tokens;
  const room = 2 ** Math.ceil(Math.log2(Math.max(MIN_CONTEXT, needed)));
  return room < model.contextLength ? withContext(model, room) : model;
}

/** Like `Trainer.evaluate`, for a language model whose weights stay on disk. */
export async function evaluateInStages(
  model: LanguageConfig,
  parameters: ParameterArrays,
  batchSize: number,
  batches: Iterable<Batch>,
  options: StagedOptions,
): Promise<Evaluation> {
  let [lossSum, tokens] = [0, 0];
  function* inputs(): Generator<Feeds> {
    for (const batch of batches) {
      tokens += batch.count;
      yield batchFeeds(batch);
    }
  }
  for await (const results of runInStages(evaluationGraph(model, batchSize), parameters, inputs(), options))
    lossSum += (await fetchFloats(results.lossSum!))[0]!;
  return { lossSum, tokens };
}
