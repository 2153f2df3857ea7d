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
  encodeBlocks(levels: number, begin: number, end: number, codes: number, scales: number): void;
  roundBlocks(levels: number, begin: number, end: number): void;
  encodeInt8Row(begin: number, end: number, codes: number): number;
  roundInt8Row(begin: number, end: number): void;
}
let loaded: Kernel | undefined;
/** Whole blocks that stay in the CPU's cache. */
const KERNEL_VALUES = 2 ** 14;

/** The kernel, and the addresses of the NF4 table, of `count` floats, and of as many bytes for their codes and scales. */
function workspace(count: number): { kernel: Kernel; levels: number; begin: number; end: number } {
  loaded ??= loadWasm(KERNELS_BASE64).exports as unknown as Kernel;
  const levels = loaded.FREE.value;
  const begin = levels + 8 * NF4_LEVELS.length;
  reserveBytes(loaded.memory, begin + 5 * count);
  new Float32Array(loaded.memory.buffer, levels).set([...NF4_LEVELS, ...NF4_MIDPOINTS]);
  return { kernel: loaded, levels, begin, end: begin + 4 * count };
}

function roundInt8(values: Float32Array, columns: number): void {
  const { kernel, begin, end } = workspace(4 * Math.ceil(columns / 4));
  const row = new Float32Array(kernel.memory.buffer, begin, (end - begin) / 4);
  for (let at = 0; at < values.length; at += columns) {
    row.fill(0, columns).set(values.subarray(at, at + columns));
    kernel.roundInt8Row(begin, end);
    values.set(row.subarray(0, columns), at);
  }
}

/** Symmetric, with one scale per row. */
function quantizeInt8(values: Float32Array, columns: number): QuantizedRows {
  const { kernel, begin, end } = workspace(4 * Math.ceil(columns / 4));
  const row = new Float32Array(kernel.memory.buffer, begin, (end - begin) / 4).fill(0);
  const rowCodes = new Int8Array(kernel.memory.buffer, end, columns);
  const [codes, scales] = [new Int8Array(values.length), new Float32Array(values.length / columns)];
  for (let at = 0; at < values.length; at += columns) {
    row.set(values.subarray(at, at + columns));
    scales[at / columns] = kernel.encodeInt8Row(begin, end, end);
    codes.set(rowCodes, at);
  }
  return { codes, scales };
}

function roundNf4(values: Float32Array, columns: number): void {
  const { kernel, levels, begin } = workspace(KERNEL_VALUES);
  const blocks = padded(values, columns);
  for (let at = 0; at < blocks.length; at += KERNEL_VALUES) {
    const piece = blocks.subarray(at, at + KERNEL_VALUES);
    const copy = new Float32Array(kernel.memory.buffer, begin, piece.length);
    copy.set(piece);
    kernel.roundBlocks(levels, begin, begin + piece.byteLength);
    piece.set(copy);
  }
  if (blocks === values) return;
  const width = 2 * rowSizes('nf4', columns).codes;
  for (let row = 0; row * columns < values.length; row++)
    values.set(blocks.subarray(row * width, row * width + columns), row * columns);
}

/** As bitsandbytes, without double quantization. */
function quantizeNf4(blocks: Float32Array): QuantizedRows {
  const { kernel, levels, begin, end } = workspace(KERNEL_VALUES);
  const [{ buffer }, scalesAt] = [kernel.memory, end + KERNEL_VALUES / 2];
  const [codes, scales] = [new Uint8Array(blocks.length / 2), new Float32Array(blocks.length / NF4_BLOCK)];
  for (let at = 0; at < blocks.length; at += KERNEL_VALUES) {
    const piece = blocks.subarray(at, at + KERNEL_VALUES);
    new Float32Array(buffer, begin).set(piece);
    kernel.encodeBlocks(levels, begin, begin + piece.byteLength, end, scalesAt);
    codes.set(new Uint8Array(buffer, end, piece.length / 2), at / 2);
    scales.set(new Float32Array(buffer, scalesAt, piece.length / NF4_BLOCK), at / NF4_BLOCK);
  }
  return { codes, scales };
}

function padded(values: Float32Array, columns: number): Float32Array {
  if (columns % NF4_BLOCK === 0) return values;
  const [rows, width] = [values.length / columns, 2 * rowSizes('nf4', columns).codes];
  const result = new Float32Array(rows * width);
  for (let row = 0; row < rows; row++) result.set(values.subarray(row * columns, (row + 1) * columns), row * width);
  return result;
}
