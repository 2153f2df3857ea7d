/**
 * The frozen base as an island computes with it: quantized, and expanded to float32 again. An adapter learns to suit
 * these weights, so merging it into them gives the model that the island validated. Rows are computed when they are read.
 */

import { rotatedMean, roundChannels } from '../tensor/int8.ts';
import { elementsOf, type ParameterArrays, type ParameterSpec } from '../tensor/parameters.ts';
import { fakeQuantizeRows } from '../tensor/quantized-rows.ts';
import {
  joinArrays,
  LazyArrays,
  lazySources,
  sourceOf,
  sourcesOf,
  type TensorSource,
} from '../tensor/tensor-source.ts';
import { inHalf, transposed, withChangedRows } from '../tensor/tensor-views.ts';
import { mergeAdapters } from './adapter.ts';
import { keepsHalf } from './hugging-face.ts';
import { type ModelConfig, parametersOf } from './model.ts';
import { type BaseStorage, isQuantized } from './quantization.ts';

/** Quantizes and dequantizes whole rows, in place. */
type RoundRows = (values: Float32Array, columns: number) => void;

/** `parameters`, with each tensor that `storage` quantizes replaced by its dequantized values. */
export function withDequantizedBase(
  model: ModelConfig,
  parameters: ParameterArrays,
  storage: BaseStorage,
): ParameterArrays {
  if (storage.format === 'none') return parameters;
  const lazy = lazySources();
  const replaced = parametersOf(model).flatMap((spec) => {
    const stored = sourceOf(parameters, spec.name, spec.shape);
    const round = roundingOf(spec, stored, storage);
    if (round === undefined) return [];
    const rounded = (matrix: TensorSource): TensorSource =>
      withChangedRows(matrix, (rows) => round(rows, matrix.shape.at(-1)!));
    // Only GPT-2 stores [inputs, outputs], and its matrices are small.
    const source =
      spec.role === 'matrix' && spec.layout !== 'out-in'
        ? lazy(spec.shape, () => transposed(rounded(transposed(stored))).read(0, elementsOf(spec)))
        : rounded(stored);
    return [[spec.name, source] as const];
  });
  return joinArrays(parameters, new LazyArrays(new Map(replaced)));
}

/**
 * The weights that are saved: the adapters merged into the base as `storage` holds it. A large model keeps its 16-bit
 * type. Each sum is rounded once, because rounding the dequantized base first would erase small updates.
 */
export function mergedParameters(
  model: ModelConfig,
  parameters: ParameterArrays,
  storage: BaseStorage,
  isHalf: boolean = keepsHalf(model),
): ParameterArrays {
  const merged = mergeAdapters(model, withDequantizedBase(model, parameters, storage), isHalf);
  if (!isHalf || storage.format === 'none') return merged;
  const stored = new Map(sourcesOf(parameters));
  const rounded = [...sourcesOf(merged)].map(([name, sum]) => {
    const type = stored.get(name)?.half?.type;
    return [name, type === undefined || sum.half !== undefined ? sum : inHalf(sum, type)] as const;
  });
  return new LazyArrays(new Map(rounded));
}

/** Assumed if no island has said which matrices it leaves as stored: routers are not linear layers in `transformers`. */
const ROUTER = /\.(gate|router)\.weight$/;

/** Follows `quantization.ts` for the embedded engine, and `materialize` in `weights.py` for PyTorch. */
function roundingOf(
  spec: ParameterSpec,
  stored: TensorSource,
  { format, unquantized }: BaseStorage,
): RoundRows | undefined {
  const { name, shape, role, frozen } = spec;
  if (format === 'rotated-int8') {
    if (!isQuantized(spec, 'int8')) return undefined;
    let mean: Float32Array | undefined;
    return (values, columns) => {
      mean ??= role === 'embedding' ? rotatedMean(stored) : new Float32Array(columns);
      roundChannels(values, mean);
    };
  }
  const isMatrix = shape.length === 2 ? name.endsWith('.weight') : shape.length === 3 && name.includes('.experts.');
  const isLeft = unquantized?.includes(name.replace(/(?<=\.)\d+(?=\.)/g, '*')) ?? ROUTER.test(name);
  if (frozen !== true || !isMatrix || isLeft) return undefined;
  return (values, columns) =>
    fakeQuantizeRows(format === 'nf4' && role !== 'embedding' ? 'nf4' : 'int8', values, columns);
}
