import { describe, expect, it } from 'vitest';
import { modelSchema } from '../../../src/exchange/protocol/run-file/model.ts';
import { Graph } from '../../../src/ml/engine/graph.ts';
import { int8HeadGradient, int8Linear } from '../../../src/ml/engine/int8.ts';
import { floatsOf, floatTensor, intTensor, scalarTensor } from '../../../src/ml/engine/session.ts';
import { quantizationOf } from '../../../src/ml/layout/layout.ts';
import { type LanguageConfig, loraTargetsOf, parametersOf } from '../../../src/ml/models/model.ts';
import {
  declareParameters,
  isQuantized,
  type Quantization,
  quantizedFeeds,
} from '../../../src/ml/models/quantization.ts';
import { quantizeMatrix, rotate, rotatedMean, rotationBlock, roundChannels } from '../../../src/ml/tensor/int8.ts';
import { elementsOf, type ParameterSpec, trainable } from '../../../src/ml/tensor/parameters.ts';
import { inMemory } from '../../../src/ml/tensor/tensor-source.ts';
import { evaluationGraph, type GradientGraphOptions, gradientGraph } from '../../../src/ml/training/training-graph.ts';
import { seededRandom } from '../../../src/util/random.ts';
import { openBase } from './bases.ts';
import { feedsOf, formula, ids, relativeError, runOnce } from './reference.ts';

const random = seededRandom(3);
const normal = (length: number): Float32Array => Float32Array.from({ length }, () => random.normal());
const specOf = (role: 'matrix' | 'embedding', shape: readonly number[]): ParameterSpec => ({
  ...{ name: 'w', shape, role },
  ...{ initial: 'zeros', layout: 'out-in', frozen: true },
});

/** x · Wᵀ in float64, for W [outputs, width]. */
const multiply = (x: Float32Array, w: Float32Array, width: number): Float32Array =>
  Float32Array.from({ length: (x.length / width) * (w.length / width) }, (_, at) => {
    const [row, output] = [Math.floor(at / (w.length / width)), at % (w.length / width)];
    let sum = 0;
    for (let i = 0; i < width; i++) sum += x[row * width + i]! * w[output * width + i]!;
    return sum;
  });

async function layer(x: Float32Array, w: Float32Array, width: number, precise = false): Promise<Float32Array> {
  const specs = [specOf('matrix', [w.length / width, width])];
  const g = new Graph();
  const { int8 } = declareParameters(g, specs, 'int8', precise);
  const shape = [x.length / width, width];
  g.output('y', int8Linear(g, g.input('x', 'float32', shape), int8.get('w')!));
  const feeds = { x: floatTensor(x, shape), ...quantizedFeeds(specs, new Map([['w', w]]), 'int8') };
  return floatsOf((await runOnce(g, feeds)).y!);
}

describe('an int8 layer', () => {
  it.each([96, 70, 33])(
    'is within 2 percent of the exact product at width %i, and closer if precise',
    async (width) => {
      const [x, w] = [normal(5 * width), normal(131 * width)];
      const error = relativeError(await layer(x, w, width), multiply(x, w, width));
      expect(error).toBeLessThan(0.02);
      expect(relativeError(await layer(x, w, width, true), multiply(x, w, width))).toBeLessThan(0.9 * error);
    },
  );

  it('does not saturate when all activations and weights are at their maximum', async () => {
    // These become constant rows under the rotation.
    const [x, w] = [new Float32Array(8 * 64).fill(1), new Float32Array(16 * 64).fill(1)];
    for (const each of [x, w]) rotate(each, 32);
    expect(relativeError(await layer(x, w, 64), multiply(x, w, 64))).toBeLessThan(0.01);
  });

  it('keeps small activations beside an outlier that the weights ignore', async () => {
    const x = normal(8 * 64).map((value, i) => (i % 64 === 5 ? 60 : value));
    const w = normal(32 * 64).map((value, i) => (i % 64 === 5 ? 0 : value));
    // Without the rotation, the activations' step of 60 / 127 alone would give an error of 14%.
    expect(relativeError(await layer(x, w, 64), multiply(x, w, 64))).toBeLessThan(0.12);
  });

  it('gives zeros for a row or a channel of zeros', async () => {
    const y = await layer(normal(64).fill(0, 32), normal(64).fill(0, 0, 32), 32);
    expect([...y].map((value) => value === 0)).toEqual([true, false, true, true]);
  });

  it.each([48, 96, 16_384])('restores each weight of width %d, and bounds the codes of each pair', (width) => {
    const w = normal(3 * width);
    expect(relativeError(dequantized(specOf('embedding', [3, width]), w), w)).toBeLessThan(0.015);
    const { codes } = quantizeMatrix(inMemory([3, width], w), 'out-in', false);
    const pairs = Array.from(codes, (code, at) => (Math.floor(at / 3) % 2 === 0 ? code + codes[at + 3]! : code));
    expect(Math.max(...pairs.map(Math.abs))).toBeOneOf([127, 128]);
    expect(quantizeMatrix(inMemory([3, width], w.with(5, Number.NaN)), 'out-in', false).scales[0]).toBeNaN();
  });

  it.each([48, 96])('rounds a table of width %d for a merge to the weights that its codes stand for', (width) => {
    const [rows, w] = [300, normal(300 * width).map((value) => value + 1)];
    const expected = dequantized(specOf('embedding', [rows, width]), w);
    expect(relativeError(expected, w)).toBeLessThan(0.015);
    roundChannels(w, rotatedMean(inMemory([rows, width], w)));
    expect(relativeError(w, expected)).toBeLessThan(1e-6);
  });

  it('has the same codes for both layouts', () => {
    const w = normal(70 * 32);
    const swapped = w.map((_, at) => w[(at % 70) * 32 + Math.floor(at / 70)]!);
    expect(quantizeMatrix(inMemory([32, 70], swapped), 'in-out', false)).toEqual(
      quantizeMatrix(inMemory([70, 32], w), 'out-in', false),
    );
  });
});

it("keeps the long tail of small probabilities in the head's gradient", async () => {
  const [classes, width] = [4096, 32];
  // Token 0 has half of the probability. The other half is spread over tokens that share a direction.
  const p = new Float32Array(classes).map((_, i) => (i === 0 ? 0.5 : i <= 2048 ? 0.5 / 2048 : 0));
  const w = normal(classes * width).map((value, at) => value + (at < 2049 * width && at >= width ? 4 : -4));
  const specs = [specOf('embedding', [classes, width])];
  const g = new Graph();
  const table = declareParameters(g, specs, 'int8').int8.get('w')!;
  g.output('dx', int8HeadGradient(g, table, g.input('p', 'float32', [1, classes]), g.input('t', 'int64', [1]), 1, 1));
  const feeds = { p: floatTensor(p, [1, classes]), t: intTensor(ids([0]), [1]) };
  const { dx } = await runOnce(g, { ...feeds, ...quantizedFeeds(specs, new Map([['w', w]]), 'int8') });
  const exact = new Float32Array(width).map((_, i) => p.reduce((sum, q, v) => sum + q * w[v * width + i]!, -w[i]!));
  expect(relativeError(floatsOf(dx!), exact)).toBeLessThan(0.1);
});

/** The float32 weights that an int8 matrix stands for. */
function dequantized(spec: ParameterSpec, data: Float32Array): Float32Array {
  const isTable = spec.role === 'embedding';
  const layout = isTable ? 'out-in' : (spec.layout ?? 'in-out');
  const { codes, scales, mean } = quantizeMatrix(inMemory(spec.shape, data), layout, isTable);
  const [inputs, outputs] = [mean.length, scales.length];
  const restored = new Float32Array(data.length);
  for (let o = 0; o < outputs; o++) {
    const channel = mean.map((center, i) => center + codes[i * outputs + o]! * scales[o]!);
    rotate(channel, rotationBlock(inputs));
    for (let i = 0; i < inputs; i++) restored[layout === 'out-in' ? o * inputs + i : i * outputs + o] = channel[i]!;
  }
  return restored;
}

// The reference is the float32 graph on the dequantized weights. bases.test.ts checks
// that graph against transformers and PEFT.
describe.each(['gpt2', 'gpt2-untied', 'smollm2', 'qwen2', 'qwen3'])('the int8 base %s', (name) => {
  const { model: base, parameters: frozen, expected } = openBase(name);
  const model: LanguageConfig = { ...base, lora: { rank: 2, alpha: 4, targets: loraTargetsOf(base) } };
  const specs = parametersOf(model);
  const adapters = trainable(specs);
  const parameters = new Map([
    ...frozen,
    ...adapters.map((spec, k) => [spec.name, formula(elementsOf(spec), k)] as const),
  ]);
  const restored = new Map(parameters);
  for (const spec of specs)
    if (isQuantized(spec, 'int8')) restored.set(spec.name, dequantized(spec, parameters.get(spec.name)!));
  const rows = expected.tokens.length;
  const feeds = (quantization: Quantization) => ({
    ...feedsOf(model, restored),
    ...quantizedFeeds(specs, parameters, quantization),
    input: intTensor(ids(expected.tokens), [1, rows]),
    targets: intTensor(ids(expected.targets), [rows]),
    weights: floatTensor(
      Float32Array.from({ length: rows }, (_, i) => Number(i > 1)),
      [rows, 1],
    ),
    lossWeight: scalarTensor(1 / rows),
  });
  const gradients = async (quantization: Quantization, options: Partial<GradientGraphOptions>) => {
    const plain = { batchSize: 1, precision: 'float32', recompute: false, dropout: 0, labelSmoothing: 0 } as const;
    const { graph } = gradientGraph(model, { ...plain, accumulate: false, quantization, ...options });
    const results = await runOnce(graph, feeds(quantization));
    return Float32Array.from(adapters.flatMap((spec) => [...floatsOf(results[`gradient:${spec.name}`]!)]));
  };

  it('is evaluated without rounding the activations', async () => {
    const loss = async (quantization: Quantization): Promise<number> =>
      floatsOf((await runOnce(evaluationGraph(model, 1, quantization), feeds(quantization))).lossSum!)[0]!;
    const apart = Math.abs((await loss('int8')) / (await loss('none')) - 1);
    expect(apart).toBeLessThan(1e-4);
  });

  const variants = [{}, { recompute: true, labelSmoothing: 0.2, lossRows: 5 }, { clipExamples: 0.01 }];
  it.each(name === 'smollm2' ? variants : [{}])('has nearly the gradients of float32 with %o', async (options) => {
    expect(relativeError(await gradients('int8', options), await gradients('none', options))).toBeLessThan(0.1);
  });
});

describe('model.quantization', () => {
  const lora = { base: 'owner/name', lora: {} };
  const job = (more: object) => ({ model: modelSchema.parse({ ...lora, ...more }) });

  it('defaults to int8 only for a large base', () => {
    expect([1e6, 135e6].map((frozen) => quantizationOf(job({}), frozen))).toEqual(['none', 'int8']);
    expect(quantizationOf(job({ quantization: 'int8' }), 1e6)).toBe('int8');
    expect(quantizationOf(job({ quantization: 'none' }), 135e6)).toBe('none');
  });

  it('does not apply on WebGPU', () => {
    const island = { device: 'webgpu' };
    expect(quantizationOf(job({ quantization: 'int8' }), 135e6, island)).toBe('none');
  });

  it('needs adapters', () => {
    expect(() => job({ lora: undefined, quantization: 'int8' })).toThrow(/int8 needs model.lora/);
  });
});
