import { expect, it } from 'vitest';
import { idOf, isMasked, MASKED } from '../../../src/data/token-stream.ts';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { floatsOf, floatTensor, intTensor } from '../../../src/ml/engine/session.ts';
import { Generator } from '../../../src/ml/inference/generate.ts';
import { logLikelihoods } from '../../../src/ml/inference/likelihood.ts';
import { draw } from '../../../src/ml/inference/sampling.ts';
import { passesOf } from '../../../src/ml/inference/sequence-trees.ts';
import { loadWeights, openWeights } from '../../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, parametersOf, withContext } from '../../../src/ml/models/model.ts';
import { initializeParameters, type ParameterArrays } from '../../../src/ml/tensor/parameters.ts';
import { outputsGraph } from '../../../src/ml/training/training-graph.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { folderOf } from '../models/bases.ts';

/** The reference is the plain forward pass on one sequence, which test/ml/models compares with transformers. */

const llama = loadWeights(folderOf('llama'));
const LONG = { ...llama.model, contextLength: 131_072 } as LanguageConfig;
const engine = { runtime: nodeRuntime(), threads: 1 };

async function logitsOf(model: LanguageConfig, parameters: ParameterArrays, ids: readonly number[]) {
  const session = await engine.runtime.compile(outputsGraph(withContext(model, ids.length), 1), 'reference', engine);
  const weights = parametersOf(model).map(({ name, shape }) => [name, floatTensor(parameters.get(name)!, shape)]);
  const input = intTensor(BigInt64Array.from(ids, BigInt), [1, ids.length]);
  const all = floatsOf((await session.run({ ...Object.fromEntries(weights), input })).outputs!);
  await session.release();
  return ids.map((_, i) => all.subarray(i * model.vocabularySize, (i + 1) * model.vocabularySize));
}

async function reference(model: LanguageConfig, parameters: ParameterArrays, sequence: Uint32Array): Promise<number> {
  const rows = await logitsOf(model, parameters, [...sequence].slice(0, -1).map(idOf));
  const logProb = (row: Float32Array, id: number) => row[id]! - Math.log(row.reduce((sum, x) => sum + Math.exp(x), 0));
  return rows.reduce((sum, row, i) => sum + (isMasked(sequence[i + 1]!) ? 0 : logProb(row, sequence[i + 1]!)), 0);
}

it('scores packed sequences as if each were alone, with resident and with lazy weights', async () => {
  const random = seededRandom(1);
  const fresh = (length: number) => Array.from({ length }, (_, i) => random.integer(20) + (i % 7 < 3 ? MASKED : 0));
  const [long, short] = [fresh(600), fresh(12)];
  const lists = [
    short,
    long,
    [1, 2],
    short,
    [...short, 3],
    short.slice(0, 6),
    [...long.slice(0, 590), ...fresh(9)],
    fresh(30),
  ];
  const sequences = lists.map((ids) => Uint32Array.from(ids));
  const expected = await Promise.all(sequences.map((each) => reference(LONG, llama.parameters, each)));
  const lazy = openWeights(folderOf('llama'));
  for (const { parameters } of [llama, lazy])
    expect([...(await logLikelihoods({ ...engine, model: LONG, parameters }, sequences))]).toEqual(
      expected.map((sum) => expect.closeTo(sum, 3)),
    );
  lazy.close();
});

it('normalizes over a vocabulary that it reads in slices', async () => {
  const model = { ...LONG, vocabularySize: Math.ceil(5e6 / LONG.width), tied: true };
  const parameters = initializeParameters(parametersOf(model), 1);
  const sequence = Uint32Array.of(5, model.vocabularySize - 1, 0);
  const [sum] = await logLikelihoods({ ...engine, model, parameters }, [sequence]);
  expect(sum).toBeCloseTo(await reference(model, parameters, sequence), 4);
});

it('pads records of 20 to 1,400 tokens by less than 5 %', () => {
  const random = seededRandom(2);
  const sequences = Array.from({ length: 300 }, (_, i) => new Uint32Array(20 + random.integer(1_380)).fill(i));
  const computed = passesOf(sequences).reduce((sum, { size }) => sum + size, 0);
  expect(computed / sequences.reduce((sum, { length }) => sum + length - 1, 0)).toBeLessThan(1.05);
});

it('generates after a long prompt, while the KV cache grows', async () => {
  const random = seededRandom(3);
  const ids = Array.from({ length: 760 }, () => random.integer(20));
  const generator = await Generator.create(engine.runtime, LONG, llama.parameters, 1);
  for await (const id of generator.continue(ids, { temperature: 1 }, 4)) if (ids.push(id) === 800) break;
  await generator.release();
  const draws = seededRandom(4);
  const rows = (await logitsOf(LONG, llama.parameters, ids)).slice(759, -1);
  expect(ids.slice(760)).toEqual(rows.map((row) => draw(row, { temperature: 1 }, draws.uniform())));
});
