import { describe, expect, it } from 'vitest';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import type { Runtime } from '../../../src/ml/engine/session.ts';
import { fetchFloats } from '../../../src/ml/engine/session.ts';
import { logLikelihoods } from '../../../src/ml/inference/likelihood.ts';
import { runInStages } from '../../../src/ml/inference/staged-forward.ts';
import { loadWeights } from '../../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, parametersOf, withContext } from '../../../src/ml/models/model.ts';
import { elementsOf } from '../../../src/ml/tensor/parameters.ts';
import { inMemory, LazyArrays } from '../../../src/ml/tensor/tensor-source.ts';
import { batchFeeds } from '../../../src/ml/training/trainer.ts';
import { evaluationGraph } from '../../../src/ml/training/training-graph.ts';
import { expectedOf, folderOf } from '../models/bases.ts';

describe.each(['llama-tied-mqa', 'qwen3-biases', 'gpt2'])('evaluating %s in stages', (name) => {
  it.each([1, 1 / 4, 0])("gives transformers' loss with a share of %f of the weights in memory", async (share) => {
    const { model, parameters } = loadWeights(folderOf(name));
    const { tokens, targets, whole } = expectedOf(name);
    const sizes = [...parameters.values()].map(({ byteLength }) => byteLength);
    const maxBytes = share * sizes.reduce((sum, bytes) => sum + bytes);
    const stageBytes: number[] = [];
    const runtime: Runtime = {
      ...nodeRuntime(),
      compile(graph, ...rest) {
        const weights = graph.inputs.filter((input) => parameters.has(input.name));
        stageBytes.push(weights.reduce((sum, weight) => sum + 4 * elementsOf(weight), 0));
        return nodeRuntime().compile(graph, ...rest);
      },
    };
    const batch = {
      input: BigInt64Array.from(tokens, BigInt),
      shape: [1, tokens.length],
      targets: BigInt64Array.from(targets, BigInt),
      targetShape: [targets.length],
      weights: new Float32Array(targets.length).fill(1),
      count: targets.length,
    };
    const used = withContext(model as LanguageConfig, tokens.length);
    const feeds = [batchFeeds(batch), batchFeeds(batch)];
    const losses: number[] = [];
    for await (const { lossSum } of runInStages(evaluationGraph(used, 1), parameters, feeds, {
      runtime,
      threads: 1,
      maxBytes,
    }))
      losses.push((await fetchFloats(lossSum!))[0]! / targets.length);
    expect(losses).toEqual(Array(2).fill(expect.closeTo(whole.loss, 4)));
    // A matrix and its bias are never separated.
    expect(Math.max(...stageBytes)).toBeLessThanOrEqual(Math.max(maxBytes, 1.5 * Math.max(...sizes)));
  });
});

it('gives no stage the embedding table, and gives the likelihood of the resident model', async () => {
  const { model, parameters } = loadWeights(folderOf('qwen3-biases'));
  const { tokens, targets } = expectedOf('qwen3-biases');
  const inputs: string[] = [];
  const runtime: Runtime = {
    ...nodeRuntime(),
    compile(graph, ...rest) {
      inputs.push(...graph.inputs.map(({ name }) => name));
      return nodeRuntime().compile(graph, ...rest);
    },
  };
  const sources = parametersOf(model).map(({ name, shape }) => [name, inMemory(shape, parameters.get(name)!)] as const);
  const loaded = { runtime, threads: 1, model: model as LanguageConfig };
  const sequences = [Uint32Array.from([...tokens, targets.at(-1)!])];
  const [staged] = await logLikelihoods({ ...loaded, parameters: new LazyArrays(new Map(sources)) }, sequences);
  expect(inputs).toContain('model.norm.weight');
  expect(inputs).not.toContain('model.embed_tokens.weight');
  const [resident] = await logLikelihoods({ ...loaded, parameters: new Map(parameters) }, sequences);
  expect(inputs).toContain('model.embed_tokens.weight');
  expect(staged).toBeCloseTo(resident!, 4);
});
