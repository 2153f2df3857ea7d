import { describe, expect, it } from 'vitest';
import { evaluateInStages } from '../../../deprecated/inference.ts';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import type { Runtime } from '../../../src/ml/engine/session.ts';
import { loadWeights } from '../../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, withContext } from '../../../src/ml/models/model.ts';
import { elementsOf } from '../../../src/ml/tensor/parameters.ts';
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
    const result = await evaluateInStages(used, parameters, 1, [batch, batch], { runtime, threads: 1, maxBytes });
    expect(result.tokens).toBe(2 * targets.length);
    expect(result.lossSum / result.tokens).toBeCloseTo(whole.loss, 4);
    // A matrix and its bias are never separated.
    expect(Math.max(...stageBytes)).toBeLessThanOrEqual(Math.max(maxBytes, 1.5 * Math.max(...sizes)));
  });
});
