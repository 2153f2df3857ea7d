import { bfloat16ToFloat32, float16ToFloat32, float32ToBfloat16, float32ToFloat16 } from '../tensor/half.ts';
import { elementsOf } from '../tensor/parameters.ts';
import type { Safetensors } from '../tensor/safetensors.ts';
import type { TensorSource } from '../tensor/tensor-source.ts';
import { byRows, concatenated } from '../tensor/tensor-views.ts';
import { fromBitsandbytes, QUANT_STATE } from './bitsandbytes.ts';
import { type ConfigReader, configReader, unusableModel } from './config-reader.ts';
import { markPublished, type Published } from './published.ts';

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
  /** Replaces the tensors that `decode` takes, each named by its suffix, by one. */
  const replace = (name: string, decode: (take: (suffix: string) => TensorSource) => Decoded): void => {
    const parts = new Map<string, TensorSource>();
    const {
      source,
      dtype = 'bfloat16',
      held,
    } = decode((suffix) => {
      if (!result.delete(name + suffix)) throw unusableModel(folder, `${name}${suffix} is missing`);
      return parts.set(suffix, tensors.get(name + suffix)!).get(suffix)!;
    });
    if (source === undefined) throw unusableModel(folder, `the scales of ${name} have an unsupported shape or type`);
    const rounded = roundedTo(dtype, source);
    if (held !== undefined) markPublished(rounded, { ...held, parts });
    result.set(name, rounded);
  };
  for (const [name, tensor] of tensors) {
    if (/[._](activation|input)_scale$/.test(name)) result.delete(name);
    else if (tensor.stored?.type === 'F8_E4M3')
      replace(name, (take) => {
        const columns = tensor.shape.at(-1) ?? 1;
        const bytesPerWeight = 1 + 4 / gcd(columns, blockSize?.[1] ?? columns);
        const source = fromFp8(take(''), take('_scale_inv'), blockSize);
        return { source, held: { format: 'fp8', bytesPerWeight, blockSize } };
      });
    else if (tensor.stored?.type === 'U8' && name.endsWith('_blocks'))
      replace(name.slice(0, -'_blocks'.length), (take) => ({
        source: fromMxfp4(take('_blocks'), take('_scales')),
        held: { format: 'mxfp4', bytesPerWeight: 0.5 + 1 / MX_BLOCK },
      }));
    else if (QUANT_STATE.test(name))
      replace(name.replace(QUANT_STATE, ''), (take) => {
        const [suffix, format] = QUANT_STATE.exec(name) as unknown as [string, 'nf4' | 'fp4'];
        const found = fromBitsandbytes(take(suffix), take);
        if (found === undefined) return { source: undefined };
        const { source, blocksize } = found;
        // Islands read a matrix by rows, so no block may span two.
        const hasRows = source.shape.length >= 2 && blocksize % 2 === 0 && source.shape.at(-1)! % blocksize === 0;
        return { ...found, held: hasRows ? { format, bytesPerWeight: 0.5 + 4 / blocksize } : undefined };
      });
  }
  return result;
}

interface Decoded {
  /** Undefined if the scales do not fit. */
  readonly source: TensorSource | undefined;
  readonly dtype?: string;
  /** Undefined if islands cannot hold the tensor as it is published. */
  readonly held?: Omit<Published, 'parts'> | undefined;
}

const gcd = (a: number, b: number): number => (b === 0 ? a : gcd(b, a % b));

/** The float tensors of a base file, which may be the result of `asPublished`. */
export function expandPublished({ tensors, metadata }: Safetensors, source: string): Tensors {
  const settings = metadata.quantization_config;
  if (settings === undefined) return tensors;
  return dequantized(tensors, configReader(`{"quantization_config":${settings}}`, source), source);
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
