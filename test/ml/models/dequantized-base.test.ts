import { expect, it } from 'vitest';
import { nodeRuntime } from '../../../src/ml/engine/node-runtime.ts';
import { floatsOf, floatTensor, intTensor } from '../../../src/ml/engine/session.ts';
import { logLikelihoods } from '../../../src/ml/inference/likelihood.ts';
import { mergedParameters, withDequantizedBase } from '../../../src/ml/models/dequantized-base.ts';
import { loadWeights, withoutLora } from '../../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, parametersOf, withContext } from '../../../src/ml/models/model.ts';
import { isQuantized, quantizedFeeds } from '../../../src/ml/models/quantization.ts';
import { bfloat16ToFloat32, float32ToBfloat16 } from '../../../src/ml/tensor/half.ts';
import { elementsOf, trainable } from '../../../src/ml/tensor/parameters.ts';
import { inMemory, joinArrays, LazyArrays, sourceOf } from '../../../src/ml/tensor/tensor-source.ts';
import { evaluationGraph } from '../../../src/ml/training/training-graph.ts';
import { folderOf } from './bases.ts';
import { runOnce } from './reference.ts';

const CONTEXT = 8;

function adapted(name: string, target: string) {
  const base = loadWeights(folderOf(name));
  const lora = { rank: 2, alpha: 4, targets: [target] };
  const model = withContext({ ...(base.model as LanguageConfig), lora }, CONTEXT);
  const adapters = trainable(parametersOf(model)).map(
    (spec) => [spec.name, Float32Array.from({ length: elementsOf(spec) }, (_, i) => 0.05 * Math.sin(i))] as const,
  );
  return { model, parameters: joinArrays(base.parameters, new Map(adapters)) };
}

it.each([
  ['llama-untied-mha', 'q_proj'],
  ['gpt2', 'c_attn'],
])(
  "a merge into the dequantized base of %s has the loss of the embedded engine's int8 validation",
  async (name, target) => {
    const { model, parameters } = adapted(name, target);
    const specs = parametersOf(model);
    const ids = Uint32Array.from({ length: CONTEXT + 1 }, (_, i) => (7 * i + 3) % model.vocabularySize);
    const floats = specs.filter((spec) => !isQuantized(spec, 'int8'));
    const graph = evaluationGraph(model, 1, 'int8');
    const shapeOf = (input: string) => graph.inputs.find((each) => each.name === input)!.shape;
    const { lossSum } = await runOnce(graph, {
      ...Object.fromEntries(floats.map((spec) => [spec.name, floatTensor(parameters.get(spec.name)!, spec.shape)])),
      ...quantizedFeeds(specs, parameters, 'int8'),
      input: intTensor(BigInt64Array.from(ids.subarray(0, -1), BigInt), [1, CONTEXT]),
      targets: intTensor(BigInt64Array.from(ids.subarray(1), BigInt), shapeOf('targets')),
      weights: floatTensor(new Float32Array(CONTEXT).fill(1), shapeOf('weights')),
    });
    const errorOf = async (format: 'none' | 'rotated-int8'): Promise<number> => {
      const merged = new Map(mergedParameters(model, parameters, { format }));
      const loaded = {
        runtime: nodeRuntime(),
        threads: 1,
        model: withoutLora(model) as LanguageConfig,
        parameters: merged,
      };
      return Math.abs((await logLikelihoods(loaded, [ids]))[0]! + floatsOf(lossSum!)[0]!);
    };
    expect(await errorOf('rotated-int8')).toBeLessThan((await errorOf('none')) / 10);
  },
);

it('a large bfloat16 base stays in bfloat16, and each dequantized sum is rounded once', () => {
  const { model, parameters } = adapted('llama-untied-mha', 'q_proj');
  const halves = parametersOf(model).flatMap(({ name, shape, frozen }) => {
    const bits = float32ToBfloat16(parameters.get(name)!);
    const bytes = new Uint8Array(bits.buffer);
    const half = { type: 'BF16', byteLength: bytes.length, read: bytes.subarray.bind(bytes) };
    return frozen === true ? [[name, { ...inMemory(shape, bfloat16ToFloat32(bits)), half }] as const] : [];
  });
  const stored = joinArrays(parameters, new LazyArrays(new Map(halves)));
  const exact = mergedParameters(
    model,
    withDequantizedBase(model, stored, { format: 'nf4' }),
    { format: 'none' },
    false,
  );
  const saved = mergedParameters(model, stored, { format: 'nf4' }, true);
  for (const [name, { shape }] of halves) {
    const { half } = sourceOf(saved, name, shape);
    expect(half!.read(0, half!.byteLength), name).toEqual(new Uint8Array(float32ToBfloat16(exact.get(name)!).buffer));
  }
});
