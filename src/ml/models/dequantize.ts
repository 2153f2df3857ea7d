import { bfloat16ToFloat32, float16ToFloat32, float32ToBfloat16, float32ToFloat16 } from '../tensor/half.ts';
import { elementsOf } from '../tensor/parameters.ts';
import type { TensorSource } from '../tensor/tensor-source.ts';
import { byRows, concatenated } from '../tensor/tensor-views.ts';
import { fromBitsandbytes, QUANT_STATE } from './bitsandbytes.ts';
import { type ConfigReader, unusableModel } from './config-reader.ts';

/**
 * Reads FP8, MXFP4 and bitsandbytes 4-bit checkpoints as `transformers` dequantizes them. Any range can be read on its
 * own.
 */

type Tensors = ReadonlyMap<string, TensorSource>;

/** Values of the float formats E4M3 and E2M1, by code (OCP Microscaling Formats). */
const E4M3 = codeValues(4, 3).map((value, code) => (code % 128 === 127 ? Number.NaN : value));
const E2M1 = codeValues(2, 1);
const E8M0 = Float32Array.from({ length: 256 }, (_, code) => 2 ** (code - 127));
/** Values that share one MXFP4 scale. */
const MX_BLOCK = 32;

function codeValues(exponentBits: number, mantissaBits: number): Float32Array {
  const [positive, steps, bias] = [2 ** (exponentBits + mantissaBits), 2 ** mantissaBits, 2 ** (exponentBits - 1) - 1];
  return Float32Array.from({ length: 2 * positive }, (_, code) => {
    const exponent = Math.floor((code % positive) / steps);
    const magnitude = (Math.min(exponent, 1) + (code % steps) / steps) * 2 ** (Math.max(exponent, 1) - bias);
    return code < positive ? magnitude : -magnitude;
  });
}

/**
 * The checkpoint's quantization method, if it has one. This needs no weights, so it runs before their download.
 *
 * @throws HelioError HELIO-3001 if that method cannot be read
 */
export function quantizationOf(config: ConfigReader): 'fp8' | 'mxfp4' | 'bitsandbytes' | undefined {
  // MLX writes `quantization`.
  const key = ['quantization_config', 'quantization'].find((each) => (config.value(each) ?? null) !== null);
  if (key === undefined) return undefined;
  const { quant_method: method, load_in_4bit: has4Bits, load_in_8bit: has8Bits } = config.inside(key).json;
  if (method === 'fp8' || method === 'mxfp4') return method;
  if ((method ?? 'bitsandbytes') === 'bitsandbytes' && has4Bits === true) return 'bitsandbytes';
  const named = has8Bits === true ? '8-bit bitsandbytes' : String(method ?? 'an unnamed method');
  throw unusableModel(
    config.file,
    `its ${key} is for ${named}, but only fp8, mxfp4 and 4-bit bitsandbytes weights can be dequantized`,
    'Name the unquantized model. To train it in less memory, set model.quantization to nf4 or int8.',
  );
}

export function dequantizationNotices(config: ConfigReader): readonly string[] {
  const method = quantizationOf(config);
  if (method === undefined) return [];
  const how = method === 'bitsandbytes' ? '' : ' to bfloat16, and activation scales are dropped';
  return [`The model's ${method} weights are dequantized${how}. Exports are not quantized.`];
}

/**
 * Replaces each quantized tensor and its scales by one float tensor. Activation scales are dropped.
 *
 * @throws HelioError HELIO-3001 if scales are missing or do not fit
 */
export function dequantized(tensors: Tensors, config: ConfigReader, folder: string): Tensors {
  if (quantizationOf(config) === undefined) return tensors;
  const settings = config.inside('quantization_config');
  const blockSize = settings.value('weight_block_size') ? settings.sizes('weight_block_size') : undefined;
  const result = new Map(tensors);
  const take = (name: string): TensorSource => {
    if (!result.delete(name)) throw unusableModel(folder, `${name} is missing`);
    return tensors.get(name)!;
  };
  const put = (name: string, tensor: TensorSource | undefined, dtype = 'bfloat16'): void => {
    if (tensor === undefined) throw unusableModel(folder, `the scales of ${name} have an unsupported shape or type`);
    result.set(name, roundedTo(dtype, tensor));
  };
  for (const [name, tensor] of tensors) {
    if (/[._](activation|input)_scale$/.test(name)) result.delete(name);
    else if (tensor.stored?.type === 'F8_E4M3') put(name, fromFp8(tensor, take(`${name}_scale_inv`), blockSize));
    else if (tensor.stored?.type === 'U8' && name.endsWith('_blocks')) {
      const stem = name.slice(0, -'_blocks'.length);
      put(stem, fromMxfp4(take(name), take(`${stem}_scales`)));
    } else if (QUANT_STATE.test(name)) {
      const stem = name.replace(QUANT_STATE, '');
      const found = fromBitsandbytes(take(name), (suffix) => take(stem + suffix));
      put(stem, found?.source, found?.dtype);
    }
  }
  return result;
}

/** Codes […, rows, columns] with one scale for each block of a matrix, or for the whole matrix. */
function fromFp8(codes: TensorSource, scales: TensorSource, blockSize?: readonly number[]): TensorSource | undefined {
  const [rows = 1, columns = 1] = codes.shape.slice(-2);
  const [blockRows = rows, blockColumns = columns] = blockSize ?? [];
  const [down, across] = [Math.ceil(rows / blockRows), Math.ceil(columns / blockColumns)];
  const count = (elementsOf(codes) / (rows * columns)) * down * across;
  if (codes.shape.length < 2 || scales.stored !== undefined || elementsOf(scales) !== count) return undefined;
  return byRows(codes.shape, (first, last) => {
    const bytes = codes.stored!.read(first * columns, last * columns);
    const factors = scales.read(0, count);
    const values = new Float32Array(bytes.length);
    for (let row = first, i = 0; row < last; row++) {
      const start = (Math.floor(row / rows) * down + Math.floor((row % rows) / blockRows)) * across;
      for (let column = 0; column < columns; column++, i++)
        values[i] = E4M3[bytes[i]!]! * factors[start + Math.floor(column / blockColumns)]!;
    }
    return values;
  });
}

/** Codes [experts, outputs, inputs / 32, 16], two to a byte, as the transposed [experts, inputs, outputs] of gpt-oss. */
function fromMxfp4(codes: TensorSource, scales: TensorSource): TensorSource | undefined {
  const fits = codes.shape.length === 4 && codes.shape.join() === [...scales.shape, MX_BLOCK / 2].join();
  if (!fits || scales.stored?.type !== 'U8') return undefined;
  const [experts, outputs, blocks] = scales.shape as readonly [number, number, number];
  const inputs = blocks * MX_BLOCK;
  const bytesOf = ({ stored }: TensorSource, expert: number): Uint8Array =>
    stored!.read((expert * stored!.byteLength) / experts, ((expert + 1) * stored!.byteLength) / experts);
  const matrixOf = (expert: number): TensorSource =>
    byRows([inputs, outputs], (first, last) => {
      const [pairs, exponents] = [bytesOf(codes, expert), bytesOf(scales, expert)];
      const values = new Float32Array((last - first) * outputs);
      for (let output = 0; output < outputs; output++)
        for (let input = first, at = output * inputs + first; input < last; input++, at++) {
          const code = (pairs[at >> 1]! >> (4 * (at & 1))) & 15;
          values[(input - first) * outputs + output] = E2M1[code]! * E8M0[exponents[Math.floor(at / MX_BLOCK)]!]!;
        }
      return values;
    });
  return concatenated(
    Array.from({ length: experts }, (_, expert) => matrixOf(expert)),
    [experts, inputs, outputs],
  );
}

/** @param dtype PyTorch's name of a type */
function roundedTo(dtype: string, source: TensorSource): TensorSource {
  if (dtype !== 'bfloat16' && dtype !== 'float16') return source;
  const [type, narrow, widen] =
    dtype === 'bfloat16'
      ? (['BF16', float32ToBfloat16, bfloat16ToFloat32] as const)
      : (['F16', float32ToFloat16, float16ToFloat32] as const);
  const rounded = (begin: number, end: number) => narrow(source.read(begin, end));
  return {
    shape: source.shape,
    read: (begin, end) => widen(rounded(begin, end)),
    half: {
      type,
      byteLength: 2 * elementsOf(source),
      read: (begin, end) =>
        new Uint8Array(rounded(Math.floor(begin / 2), Math.ceil(end / 2)).buffer, begin % 2, end - begin),
    },
  };
}
