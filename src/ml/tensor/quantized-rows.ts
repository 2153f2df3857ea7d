/** Quantizes the rows of a frozen matrix to the same bits as the PyTorch engine (`frozen.py` and `nf4.py`). */

import { loadWasm, reserveBytes, type WasmMemory } from '../../util/wasm.ts';
import { KERNELS_BASE64 } from './nf4-wasm.ts';

export type RowFormat = 'int8' | 'nf4';

export interface QuantizedRows {
  /** One int8 code per weight, or two NF4 codes per byte, the first in the upper four bits. */
  readonly codes: Int8Array | Uint8Array;
  readonly scales: Float32Array;
}

/** The values of 4-bit NormalFloat (QLoRA, arXiv 2305.14314, appendix E). */
const NF4_LEVELS = Float32Array.from([
  -1, -0.6961928009986877, -0.5250730514526367, -0.39491748809814453, -0.28444138169288635, -0.18477343022823334,
  -0.09105003625154495, 0, 0.07958029955625534, 0.16093020141124725, 0.24611230194568634, 0.33791524171829224,
  0.44070982933044434, 0.5626170039176941, 0.7229568362236023, 1,
]);
const NF4_BLOCK = 64;
const NF4_MIDPOINTS = NF4_LEVELS.map((level, code) => (level + (NF4_LEVELS[code + 1] ?? Infinity)) / 2);
/** The code at the start of each bin of [−1, 1]. A bin holds at most one midpoint, so one comparison finds a code. */
const BINS_PER_UNIT = 128;
const NF4_BIN_CODES = Uint8Array.from({ length: 2 * BINS_PER_UNIT + 1 }, (_, bin) =>
  NF4_MIDPOINTS.findIndex((midpoint) => bin / BINS_PER_UNIT - 1 <= midpoint),
);
/** Adding and subtracting this rounds a double to an integer, ties to even. */
const ROUNDING_SHIFT = 1.5 * 2 ** 52;
const MIN_FLOAT32 = 2 ** -126;

/** The number of code bytes and of scales in a row. NF4 pads a row with zeros to whole blocks. */
export function rowSizes(format: RowFormat, columns: number): { readonly codes: number; readonly scales: number } {
  const blocks = Math.ceil(columns / NF4_BLOCK);
  return format === 'int8' ? { codes: columns, scales: 1 } : { codes: (blocks * NF4_BLOCK) / 2, scales: blocks };
}

export const quantizeRows = (format: RowFormat, values: Float32Array, columns: number): QuantizedRows =>
  format === 'int8' ? quantizeInt8(values, columns) : quantizeNf4(padded(values, columns));

/** Replaces whole rows by their dequantized values. */
export function fakeQuantizeRows(format: RowFormat, values: Float32Array, columns: number): void {
  (format === 'nf4' ? roundNf4 : roundInt8)(values, columns);
}

interface Kernel {
  readonly memory: WasmMemory;
  readonly FREE: { readonly value: number };
  roundBlocks(levels: number, begin: number, end: number): void;
  roundInt8Row(begin: number, end: number): void;
}
let kernel: Kernel | undefined;
/** Whole blocks that fit in the kernel's initial memory. */
const KERNEL_VALUES = 2 ** 14;

function roundInt8(values: Float32Array, columns: number): void {
  kernel ??= loadWasm(KERNELS_BASE64).exports as unknown as Kernel;
  const [begin, width] = [kernel.FREE.value, 4 * Math.ceil(columns / 4)];
  reserveBytes(kernel.memory, begin + 4 * width);
  const memory = new Float32Array(kernel.memory.buffer, begin, width);
  const row = memory.subarray(0, columns);
  for (let at = 0; at < values.length; at += columns) {
    memory.fill(0, columns).set(values.subarray(at, at + columns));
    kernel.roundInt8Row(begin, begin + 4 * width);
    values.set(row, at);
  }
}

function roundNf4(values: Float32Array, columns: number): void {
  kernel ??= loadWasm(KERNELS_BASE64).exports as unknown as Kernel;
  const levelsAt = kernel.FREE.value;
  const memory = new Float32Array(kernel.memory.buffer, levelsAt);
  memory.set([...NF4_LEVELS, ...NF4_MIDPOINTS]);
  const first = 2 * NF4_LEVELS.length;
  const blocks = padded(values, columns);
  for (let begin = 0; begin < blocks.length; begin += KERNEL_VALUES) {
    const piece = blocks.subarray(begin, begin + KERNEL_VALUES);
    memory.set(piece, first);
    kernel.roundBlocks(levelsAt, levelsAt + 4 * first, levelsAt + 4 * (first + piece.length));
    piece.set(memory.subarray(first, first + piece.length));
  }
  if (blocks === values) return;
  const width = 2 * rowSizes('nf4', columns).codes;
  for (let row = 0; row * columns < values.length; row++)
    values.set(blocks.subarray(row * width, row * width + columns), row * columns);
}

/** The largest magnitude in each group of `size` values. Comparing their bits is faster, and keeps a NaN. */
function maxMagnitudes(values: Float32Array, size: number): Float32Array {
  const bits = new Int32Array(values.buffer, values.byteOffset, values.length);
  const maxima = new Int32Array(values.length / size);
  for (let group = 0, i = 0; group < maxima.length; group++) {
    let max = 0;
    for (const end = i + size; i < end; i++) {
      const excess = ((bits[i]! & 0x7fffffff) - max) | 0;
      max = (max + (excess & ~(excess >> 31))) | 0;
    }
    maxima[group] = max;
  }
  return new Float32Array(maxima.buffer);
}

/** Symmetric, with one scale per row. */
function quantizeInt8(values: Float32Array, columns: number): QuantizedRows {
  const scales = maxMagnitudes(values, columns).map((max) => Math.max(Math.fround(max / 127), MIN_FLOAT32));
  const codes = new Int8Array(values.length);
  for (let row = 0, i = 0; row < scales.length; row++)
    for (const [scale, end] = [scales[row]!, i + columns]; i < end; i++)
      codes[i] = Math.fround(values[i]! / scale) + ROUNDING_SHIFT - ROUNDING_SHIFT;
  return { codes, scales };
}

function padded(values: Float32Array, columns: number): Float32Array {
  if (columns % NF4_BLOCK === 0) return values;
  const [rows, width] = [values.length / columns, 2 * rowSizes('nf4', columns).codes];
  const result = new Float32Array(rows * width);
  for (let row = 0; row < rows; row++) result.set(values.subarray(row * columns, (row + 1) * columns), row * width);
  return result;
}

function nf4Code(scaled: number): number {
  const code = NF4_BIN_CODES[((scaled + 1) * BINS_PER_UNIT) | 0]!;
  return scaled > NF4_MIDPOINTS[code]! ? code + 1 : code;
}

/** As bitsandbytes, without double quantization. */
function quantizeNf4(values: Float32Array): QuantizedRows {
  const scales = maxMagnitudes(values, NF4_BLOCK);
  const codes = new Uint8Array(values.length / 2);
  for (let block = 0, i = 0; block < scales.length; block++) {
    const inverse = Math.fround(1 / Math.max(scales[block]!, MIN_FLOAT32));
    for (const end = i + NF4_BLOCK; i < end; i += 2)
      codes[i >> 1] =
        (nf4Code(Math.fround(values[i]! * inverse)) << 4) | nf4Code(Math.fround(values[i + 1]! * inverse));
  }
  return { codes, scales };
}
