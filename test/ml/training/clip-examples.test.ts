import { describe, expect, it } from 'vitest';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { floatsOf, floatTensor, intTensor, scalarTensor, type Tensor } from '../../../src/ml/engine/session.ts';
import type { LoraConfig } from '../../../src/ml/models/lora.ts';
import {
  inputShapeOf,
  isLanguage,
  isRegression,
  type LanguageConfig,
  type ModelConfig,
  parametersOf,
} from '../../../src/ml/models/model.ts';
import { elementsOf, initializeParameters, trainable } from '../../../src/ml/tensor/parameters.ts';
import { gradientGraph, gradientName, targetShapeOf } from '../../../src/ml/training/training-graph.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { feedsOf, relativeError } from '../models/reference.ts';

const EXAMPLES = 5;
const options = { precision: 'float32', recompute: false, dropout: 0, labelSmoothing: 0, accumulate: false } as const;

const gpt2: LanguageConfig = {
  architecture: 'gpt2',
  vocabularySize: 40,
  contextLength: 6,
  width: 8,
  layers: 1,
  heads: 2,
};
const llama: LanguageConfig = {
  ...gpt2,
  architecture: 'llama',
  keyValueHeads: 1,
  hiddenWidth: 12,
  tied: false,
  ropeTheta: 10_000,
  normEpsilon: 1e-5,
};
const lora: LoraConfig = { rank: 2, alpha: 6, targets: ['q_proj', 'down_proj'] };
const mlp: ModelConfig = { architecture: 'mlp', inputs: 7, hidden: [9, 6], outputs: 3, task: 'classification' };

/** Examples `from` to `from` + `count` of one fixed random batch. */
function batchOf(model: ModelConfig, from: number, count: number): Readonly<Record<string, Tensor>> {
  const part = (shape: readonly number[], below: number | null, seed: number): Tensor => {
    const random = seededRandom(seed);
    const size = elementsOf({ shape }) / EXAMPLES;
    const all = Array.from({ length: size * EXAMPLES }, () =>
      below === null ? random.normal() : random.integer(below),
    );
    const own = all.slice(from * size, (from + count) * size);
    const dims = [(shape[0]! / EXAMPLES) * count, ...shape.slice(1)];
    return below === null
      ? floatTensor(Float32Array.from(own), dims)
      : intTensor(BigInt64Array.from(own, BigInt), dims);
  };
  const targets = targetShapeOf(model, EXAMPLES);
  const classes = isLanguage(model) ? model.vocabularySize : isRegression(model) ? null : 3;
  const rows = (targets[0]! / EXAMPLES) * count;
  return {
    input: part(inputShapeOf(model, EXAMPLES), isLanguage(model) ? model.vocabularySize : null, 1),
    targets: part(targets, classes, 2),
    weights: floatTensor(new Float32Array(rows).fill(1), [rows, 1]),
    lossWeight: scalarTensor(1),
  };
}

describe('the sum of clipped gradients', () => {
  it.each<readonly [string, ModelConfig, { readonly recompute?: boolean; readonly labelSmoothing?: number }]>([
    ['an MLP', mlp, {}],
    ['a regression', { ...mlp, task: 'regression' }, {}],
    ['a CNN', { architecture: 'cnn', channels: 2, height: 8, width: 8, stages: [8, 16], outputs: 3 }, {}],
    ['a GPT-2 with tied embeddings', gpt2, {}],
    ['a GPT-2 with a large vocabulary', { ...gpt2, vocabularySize: 3_000 }, {}],
    ['a GPT-2 with more positions than its context', { ...gpt2, positions: 9, tied: false }, { labelSmoothing: 0.1 }],
    ['a Llama', { ...llama, contextLength: 16 }, {}],
    ['a Llama with recomputation', llama, { recompute: true }],
    ['a Qwen3', { ...llama, architecture: 'qwen3', queryKeyNorm: true, attentionBias: 'all', tied: true }, {}],
    ['adapters of a Llama', { ...llama, lora }, {}],
  ])('matches clipping each example separately, for %s', async (_, model, more) => {
    const specs = trainable(parametersOf(model));
    const random = seededRandom(3);
    // Zero weights would make upstream gradients vanish.
    const parameters = new Map(
      [...initializeParameters(parametersOf(model), 1)].map(
        ([name, data]) => [name, data.map((x) => x + 0.1 * random.normal())] as const,
      ),
    );
    const runtime = nodeRuntime();
    const fed = feedsOf(model, parameters);

    const alone = await runtime.compile(
      gradientGraph(model, { ...options, ...more, recompute: false, batchSize: 1 }).graph,
      'one',
      { threads: 1 },
    );
    const each: Float32Array[][] = [];
    for (let i = 0; i < EXAMPLES; i++) {
      const results = await alone.run({ ...fed, ...batchOf(model, i, 1) });
      each.push(specs.map(({ name }) => floatsOf(results[gradientName(name)]!).slice()));
    }
    const norms = each.map((gradient) => Math.sqrt(gradient.flatMap((g) => [...g]).reduce((sum, x) => sum + x * x, 0)));
    // Clip near the median norm, so that some examples are clipped and some are not.
    const maxNorm = norms.toSorted((a, b) => a - b)[2]! * 1.01;
    const expected = specs.map((spec, p) => {
      const sum = new Float32Array(elementsOf(spec));
      each.forEach((gradient, i) => {
        gradient[p]!.forEach((x, j) => {
          sum[j]! += x * Math.min(1, maxNorm / norms[i]!);
        });
      });
      return sum;
    });

    const { graph } = gradientGraph(model, { ...options, ...more, batchSize: EXAMPLES, clipExamples: maxNorm });
    const together = await runtime.compile(graph, 'clipped', { threads: 1 });
    const results = await together.run({ ...fed, ...batchOf(model, 0, EXAMPLES) });

    const off = specs.flatMap(({ name }, p) => {
      const error = relativeError(floatsOf(results[gradientName(name)]!), expected[p]!);
      return error < 2e-5 ? [] : [`${name}: ${error}`];
    });
    expect(off).toEqual([]);
    await alone.release();
    await together.release();
  });
});
