import { describe, expect, it } from 'vitest';
import { Graph } from '../../../src/ml/engine/graph.ts';
import { createSession } from '../../../src/ml/engine/native-session.ts';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { reachable, toOnnx } from '../../../src/ml/engine/onnx.ts';
import { type Feeds, floatsOf, floatTensor, scalarTensor } from '../../../src/ml/engine/session.ts';
import { type Loop, withLoops } from '../../../src/ml/engine/tiles.ts';
import { randomBatch } from '../../../src/ml/engine-choice/benchmark.ts';
import { type LanguageConfig, parametersOf } from '../../../src/ml/models/model.ts';
import { initializeParameters } from '../../../src/ml/tensor/parameters.ts';
import { batchFeeds } from '../../../src/ml/training/passes.ts';
import { gradientGraph } from '../../../src/ml/training/training-graph.ts';

const sizes = { layers: 1, width: 96, heads: 4, contextLength: 180, vocabularySize: 50 } as const;
const gpt2: LanguageConfig = { ...sizes, architecture: 'gpt2' };
const llama: LanguageConfig = {
  ...sizes,
  architecture: 'llama',
  keyValueHeads: 2,
  hiddenWidth: 130,
  tied: true,
  ropeTheta: 10_000,
  normEpsilon: 1e-5,
};

function stepOf(model: LanguageConfig, batchSize: number, recompute = false): { graph: Graph; feeds: Feeds } {
  const options = { batchSize, recompute, dropout: 0, labelSmoothing: 0, accumulate: false };
  const specs = parametersOf(model);
  const parameters = initializeParameters(specs, 1);
  return {
    graph: gradientGraph(model, { ...options, precision: 'float32' }).graph,
    feeds: {
      ...Object.fromEntries(specs.map(({ name, shape }) => [name, floatTensor(parameters.get(name)!, shape)])),
      ...batchFeeds(randomBatch(model, batchSize)),
      lossWeight: scalarTensor(1),
    },
  };
}

async function run(graph: Graph, feeds: Feeds, threads: number): Promise<Feeds> {
  const session = await nodeRuntime().compile(graph, 'test', { threads });
  const results = await session.run(feeds);
  await session.release();
  return results;
}

function loopsOf(graph: Graph): readonly Loop[] {
  const results = graph.outputs.map(({ value }) => value);
  return withLoops(reachable(graph), results).filter((step) => 'body' in step);
}

/** The outputs in which one thread, which uses tiles, differs from two threads, which do not. */
async function differing(graph: Graph, feeds: Feeds): Promise<readonly string[]> {
  const [tiled, whole] = [await run(graph, feeds, 1), await run(graph, feeds, 2)];
  return Object.keys(whole).filter((name) => floatsOf(whole[name]!).some((x, i) => x !== floatsOf(tiled[name]!)[i]));
}

describe('tiles', () => {
  it.each([
    // Three norms, the activation's backward pass, and both passes of attention.
    ['GPT-2', gpt2, false, 6],
    // Also SwiGLU's forward pass.
    ['Llama', llama, false, 7],
    ['Llama with activation checkpointing', llama, true, 9],
  ])('give the bits of whole tensors in a step of %s', async (_, model, recompute, loops) => {
    const { graph, feeds } = stepOf(model, 8, recompute);
    expect(loopsOf(graph)).toHaveLength(loops);
    expect(await differing(graph, feeds)).toEqual([]);
  });

  it('refuse a chain that mixes rows', () => {
    const g = new Graph();
    const x = g.input('x', 'float32', [512, 512]);
    const gram = g.rowwise([x], () => g.one('Gemm', [x, x], { transA: 1 }));
    g.output('y', gram);
    expect(() => loopsOf(g)).toThrow(/Gemm: the rows of \[512, 512\] are not independent/);
  });
});

it('decomposes the fused operators into standard ONNX with the results of ONNX Runtime’s kernels', async () => {
  const { graph, feeds } = stepOf(llama, 2);
  const fused = await run(graph, feeds, 1);
  const standard = toOnnx(graph, 'standard');
  expect(Buffer.from(standard).toString('latin1')).not.toMatch(/com\.microsoft|SimplifiedLayer|Scan/);
  const session = await createSession(standard, { graphOptimizationLevel: 'disabled', logSeverityLevel: 3 });
  const decomposed = await session.run(feeds);
  await session.release();
  for (const [name, tensor] of Object.entries(fused)) {
    const [a, b] = [floatsOf(tensor), floatsOf(decomposed[name]!)];
    const error = a.reduce((sum, x, i) => sum + (x - b[i]!) ** 2, 0) / a.reduce((sum, x) => sum + x ** 2, 0);
    expect(Math.sqrt(error), name).toBeLessThan(1e-5);
  }
});
