/** The reference is the model whose merged tables are trained in full. bases.test.ts checks it against transformers. */
import { describe, expect, it } from 'vitest';
import { LARGE_VOCABULARY } from '../../../src/ml/engine/cross-entropy.ts';
import type { Graph } from '../../../src/ml/engine/graph.ts';
import { type Feeds, floatsOf, floatTensor, intTensor, scalarTensor } from '../../../src/ml/engine/session.ts';
import { mergeAdapters } from '../../../src/ml/models/adapter.ts';
import { type LanguageConfig, loraTargetsOf, parametersOf } from '../../../src/ml/models/model.ts';
import { quantizedFeeds } from '../../../src/ml/models/quantization.ts';
import { policyObjective } from '../../../src/ml/rl/policy-graph.ts';
import { initializeParameters, type ParameterArrays, trainable } from '../../../src/ml/tensor/parameters.ts';
import { type GradientGraphOptions, gradientGraph, outputsGraph } from '../../../src/ml/training/training-graph.ts';
import { openBase } from './bases.ts';
import { feedsOf, formula, ids, relativeError, runOnce } from './reference.ts';

const IDS = [0, 3, 4, 9];
const SCALE = 2.5;
const TOKENS = [3, 1, 9, 9, 4, 2, 0, 5];
const TARGETS = [1, 9, 9, 4, 2, 0, 5, 3];
const SIZE = TOKENS.length;
const PLAIN = { batchSize: 1, precision: 'float32', recompute: false, dropout: 0, labelSmoothing: 0 } as const;
const BATCH = {
  input: intTensor(ids(TOKENS), [1, SIZE]),
  targets: intTensor(ids(TARGETS), [SIZE]),
  weights: floatTensor(Float32Array.of(0, 1, 1, 2, 1, 1, 1, 1), [SIZE, 1]),
  lossWeight: scalarTensor(0.25),
};

function modelsOf(name: string, sizes: Partial<LanguageConfig> = {}) {
  const whole = { ...openBase(name).model, contextLength: SIZE, ...sizes } as LanguageConfig;
  const tables = parametersOf(whole).filter(({ role, byPosition }) => role === 'embedding' && byPosition !== true);
  const modules = tables.map((table) => table.name.replace('.weight', ''));
  const lora = { rank: 2, alpha: 4, targets: loraTargetsOf(whole), tokenRows: { modules, ids: IDS, scale: SCALE } };
  const model: LanguageConfig = { ...whole, lora };
  const parameters = new Map(initializeParameters(parametersOf(model), 1));
  for (const [k, module] of modules.entries())
    parameters.set(`${module}.lora_tokens.weight`, formula(IDS.length * whole.width, k));
  const merged = new Map(mergeAdapters(model, parameters));
  const ofRows = (results: Feeds): Float32Array =>
    Float32Array.from(modules.flatMap((module) => [...floatsOf(results[`gradient:${module}.lora_tokens.weight`]!)]));
  const ofTables = (results: Feeds): Float32Array =>
    Float32Array.from(
      tables.flatMap((table) =>
        IDS.flatMap((id) => [
          ...floatsOf(results[`gradient:${table.name}`]!).subarray(id * whole.width, (id + 1) * whole.width),
        ]),
      ),
      (value) => SCALE * value,
    );
  return { whole, merged, model, parameters, ofRows, ofTables };
}

function gradients(model: LanguageConfig, parameters: ParameterArrays, options: Partial<GradientGraphOptions>) {
  const { graph } = gradientGraph(model, { ...PLAIN, accumulate: false, ...options });
  const int8 = quantizedFeeds(parametersOf(model), parameters, options.quantization ?? 'none');
  return runOnce(graph, { ...feedsOf(model, parameters), ...int8, ...BATCH });
}

describe.each(['smollm2', 'gpt2-untied'])('token rows on %s', (name) => {
  const { whole, merged, model, parameters, ofRows, ofTables } = modelsOf(name);

  it('give the logits of the merged model', async () => {
    const logits = async (of: LanguageConfig, values: ParameterArrays) =>
      floatsOf((await runOnce(outputsGraph(of, 1), { ...feedsOf(of, values), input: BATCH.input })).outputs!);
    expect(relativeError(await logits(model, parameters), await logits(whole, merged))).toBeLessThan(1e-5);
  });

  it.each([
    [{}, 1e-4],
    [{ recompute: true, labelSmoothing: 0.2, lossRows: 3 }, 1e-4],
    [{ clipExamples: 1e6 }, 1e-4],
    [{ quantization: 'int8', labelSmoothing: 0.2, lossRows: 3 }, 0.1],
  ] as const)('get the gradient of their rows with %o', async (options, tolerance) => {
    const expected = ofTables(await gradients(whole, merged, options));
    expect(relativeError(ofRows(await gradients(model, parameters, options)), expected)).toBeLessThan(tolerance);
  });

  it('get the policy gradient of their rows', async () => {
    const run = (
      of: LanguageConfig,
      values: ParameterArrays,
      graph: Graph = policyObjective(of, SIZE, false).gradients,
    ) => {
      const positions = intTensor(ids([...TOKENS.keys()]), [SIZE]);
      const sums = trainable(parametersOf(of)).map(({ name, shape }) => [
        `sum:${name}`,
        floatTensor(new Float32Array(values.get(name)!.length), shape),
      ]);
      const mask = Float32Array.from({ length: SIZE ** 2 }, (_, i) => (i % SIZE > i / SIZE ? -1e9 : 0));
      const terms = Float32Array.from({ length: 5 * SIZE }, (_, i) => [1, -0.5, 0.1, -4, -3][i % 5]!);
      return runOnce(graph, {
        ...{ ...feedsOf(of, values), ...Object.fromEntries(sums), input: BATCH.input, targets: BATCH.targets },
        ...{ positions, nodes: positions, mask: floatTensor(mask, [SIZE, SIZE]), terms: floatTensor(terms, [SIZE, 5]) },
        ...{ inverseTemperature: scalarTensor(1.5), clip: scalarTensor(0.2) },
      });
    };
    expect(relativeError(ofRows(await run(model, parameters)), ofTables(await run(whole, merged)))).toBeLessThan(1e-4);
  });
});

it('token rows get their gradient in a large vocabulary', async () => {
  const { whole, merged, model, parameters, ofRows, ofTables } = modelsOf('smollm2', {
    vocabularySize: LARGE_VOCABULARY,
  });
  const expected = ofTables(await gradients(whole, merged, {}));
  expect(relativeError(ofRows(await gradients(model, parameters, { lossRows: 5 })), expected)).toBeLessThan(1e-4);
});
