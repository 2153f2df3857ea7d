/**
 * The frozen base as an island computes with it: quantized, and expanded to float32 again. An adapter learns to suit
 * these weights, so merging it into them gives the model that the island validated. Rows are computed when they are read.
 */

import { bfloat16ToFloat32, float16ToFloat32, float32ToBfloat16, float32ToFloat16 } from '../tensor/half.ts';
import { quantizeMatrix, rotate, rotationBlock } from '../tensor/int8.ts';
import { elementsOf, type ParameterArrays, type ParameterSpec } from '../tensor/parameters.ts';
import { roundRows } from '../tensor/quantized-rows.ts';
import {
  eachPiece,
  inMemory,
  joinArrays,
  LazyArrays,
  lazySources,
  sourceOf,
  sourcesOf,
  type TensorSource,
} from '../tensor/tensor-source.ts';
import { byRows } from '../tensor/tensor-views.ts';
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
    const isTransposed = spec.role === 'matrix' && spec.layout !== 'out-in';
    const source = isTransposed
      ? lazy(spec.shape, () => roundedColumns(stored, round))
      : byRows(spec.shape, (first, last) => roundedRows(stored, first, last, round));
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

function inHalf(source: TensorSource, type: string): TensorSource {
  const [narrow, widen] =
    type === 'BF16' ? [float32ToBfloat16, bfloat16ToFloat32] : [float32ToFloat16, float16ToFloat32];
  const bits = (begin: number, end: number): Uint16Array<ArrayBuffer> => narrow(source.read(begin, end));
  const read = (begin: number, end: number): Uint8Array =>
    new Uint8Array(bits(Math.floor(begin / 2), Math.ceil(end / 2)).buffer, begin % 2, end - begin);
  const half = { type, byteLength: 2 * elementsOf(source), read };
  return { shape: source.shape, read: (begin, end) => widen(bits(begin, end)), half };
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
      mean ??= role === 'embedding' ? meanRow(stored) : new Float32Array(columns);
      roundRotatedInt8(values, mean);
    };
  }
  const isMatrix = shape.length === 2 ? name.endsWith('.weight') : shape.length === 3 && name.includes('.experts.');
  const isLeft = unquantized?.includes(name.replace(/(?<=\.)\d+(?=\.)/g, '*')) ?? ROUTER.test(name);
  if (frozen !== true || !isMatrix || isLeft) return undefined;
  return (values, columns) => roundRows(format === 'nf4' && role !== 'embedding' ? 'nf4' : 'int8', values, columns);
}

function roundedRows(stored: TensorSource, first: number, last: number, round: RoundRows): Float32Array {
  const columns = stored.shape.at(-1)!;
  const values = stored.read(first * columns, last * columns).slice();
  round(values, columns);
  return values;
}

/** Only GPT-2 stores [inputs, outputs], and its matrices are small. */
function roundedColumns(stored: TensorSource, round: RoundRows): Float32Array {
  const [inputs, outputs] = stored.shape as readonly [number, number];
  const values = transposed(stored.read(0, elementsOf(stored)), inputs, outputs);
  round(values, inputs);
  return transposed(values, outputs, inputs);
}

function transposed(values: ArrayLike<number>, rows: number, columns: number): Float32Array {
  const result = new Float32Array(values.length);
  for (let row = 0; row < rows; row++)
    for (let column = 0; column < columns; column++) result[column * rows + row] = values[row * columns + column]!;
  return result;
}

function meanRow(table: TensorSource): Float32Array {
  const [rows, columns] = table.shape as readonly [number, number];
  const sums = new Float64Array(columns);
  eachPiece(table, (piece, begin) => {
    for (let i = 0; i < piece.length; i++) sums[(begin + i) % columns]! += piece[i]!;
  });
  return Float32Array.from(sums, (sum) => sum / rows);
}

/** `tensor/int8.ts`. @param mean the row that is subtracted first */
function roundRotatedInt8(values: Float32Array, mean: Float32Array): void {
  const columns = mean.length;
  const rows = values.length / columns;
  const addMean = (factor: number): void => {
    for (let begin = 0; begin < values.length; begin += columns)
      for (let i = 0; i < columns; i++) values[begin + i]! += factor * mean[i]!;
  };
  addMean(-1);
  const { codes, scales } = quantizeMatrix(inMemory([rows, columns], values), 'out-in', false);
  for (let row = 0; row < rows; row++)
    for (let i = 0; i < columns; i++) values[row * columns + i] = codes[i * rows + row]! * scales[row]!;
  rotate(values, rotationBlock(columns));
  addMean(1);
}
