import { orUndefined } from '../../util/attempt.ts';
import { elementsOf } from '../tensor/parameters.ts';
import type { TensorSource } from '../tensor/tensor-source.ts';

/** Reads the 4-bit tensors of bitsandbytes: NF4 or FP4, with or without double quantization (arXiv 2305.14314). */

/** A quantized tensor NAME has its settings in NAME.quant_state.bitsandbytes__nf4, as the bytes of a JSON object. */
export const QUANT_STATE = /\.quant_state\.bitsandbytes__(nf4|fp4)$/;
const MAX_STATE_BYTES = 4096;

interface QuantState {
  readonly shape: readonly number[];
  /** The PyTorch type of the dequantized values. */
  readonly dtype: string;
  readonly blocksize: number;
  readonly nested_blocksize?: number;
  readonly nested_offset?: number;
}

/**
 * @param part returns the tensor with a suffix after its name, such as `.absmax`
 * @returns undefined if the parts do not fit together
 */
export function fromBitsandbytes(
  state: TensorSource,
  part: (suffix: string) => TensorSource,
): { readonly source: TensorSource; readonly dtype: string; readonly blocksize: number } | undefined {
  const settings = stateOf(state);
  if (settings === undefined) return undefined;
  const { shape, dtype, blocksize } = settings;
  const elements = elementsOf({ shape });
  const packed = packedBytes(part(''), Math.ceil(elements / 2));
  const map = part('.quant_map');
  const scalesOf = blockScales(settings, Math.ceil(elements / blocksize), part);
  if (packed === undefined || scalesOf === undefined || !hasFloats(map, 16)) return undefined;
  const read = (begin: number, end: number): Float32Array => {
    const [firstByte, firstBlock] = [Math.floor(begin / 2), Math.floor(begin / blocksize)];
    const bytes = packed(firstByte, Math.ceil(end / 2));
    const levels = map.read(0, 16);
    const values = new Float32Array(end - begin);
    let [i, code] = [0, begin % 2];
    for (const [block, scale] of scalesOf(firstBlock, Math.ceil(end / blocksize)).entries()) {
      const stop = Math.min(end, (firstBlock + block + 1) * blocksize) - begin;
      // The first code of a pair is in the upper four bits.
      for (; i < stop; i++, code++) values[i] = levels[(bytes[code >> 1]! >> (code & 1 ? 0 : 4)) & 15]! * scale;
    }
    return values;
  };
  return { source: { shape, read }, dtype, blocksize };
}

const isSize = (value: unknown): value is number => Number.isSafeInteger(value) && Number(value) > 0;

const hasFloats = (tensor: TensorSource, count: number): boolean =>
  tensor.stored === undefined && elementsOf(tensor) === count;

function stateOf({ stored }: TensorSource): QuantState | undefined {
  if (stored === undefined || stored.byteLength > MAX_STATE_BYTES) return undefined;
  const text = new TextDecoder().decode(stored.read(0, stored.byteLength));
  const state = orUndefined(() => JSON.parse(text) as QuantState | null);
  return Array.isArray(state?.shape) && state.shape.every(isSize) && isSize(state.blocksize) ? state : undefined;
}

/** `bnb_4bit_quant_storage` may declare the bytes as floats, which FSDP needs. */
function packedBytes(tensor: TensorSource, count: number): ((begin: number, end: number) => Uint8Array) | undefined {
  const raw = tensor.stored ?? tensor.half;
  if ((raw?.byteLength ?? 4 * elementsOf(tensor)) !== count) return undefined;
  if (raw !== undefined) return (begin, end) => raw.read(begin, end);
  return (begin, end) => {
    const floats = tensor.read(Math.floor(begin / 4), Math.ceil(end / 4));
    return new Uint8Array(floats.buffer, floats.byteOffset + (begin % 4), end - begin);
  };
}

/** Double quantization stores the scales in 8 bits, with scales of their own and an offset. */
function blockScales(
  { nested_blocksize: size, nested_offset: offset }: QuantState,
  blocks: number,
  part: (suffix: string) => TensorSource,
): ((first: number, last: number) => Float32Array) | undefined {
  const absmax = part('.absmax');
  if (size === undefined) return hasFloats(absmax, blocks) ? (first, last) => absmax.read(first, last) : undefined;
  const [map, outer] = [part('.nested_quant_map'), part('.nested_absmax')];
  const fits = isSize(size) && hasFloats(map, 256) && hasFloats(outer, Math.ceil(blocks / size));
  if (!fits || typeof offset !== 'number' || absmax.stored?.byteLength !== blocks) return undefined;
  return (first, last) => {
    const start = Math.floor(first / size);
    const [levels, factors] = [map.read(0, 256), outer.read(start, Math.ceil(last / size))];
    return Float32Array.from(
      absmax.stored!.read(first, last),
      (code, i) => Math.fround(levels[code]! * factors[Math.floor((first + i) / size) - start]!) + Math.fround(offset),
    );
  };
}
