import { loadWasm } from '../../util/wasm.ts';
import { KERNELS_BASE64 } from './int8-wasm.ts';
import type { TensorSource } from './tensor-source.ts';

/**
 * Quantizes a frozen weight matrix to eight bits, for `engine/int8.ts`.
 *
 * The input axis is first rotated by a block-diagonal Hadamard matrix H, which spreads outliers of both the weights and
 * the activations over a block (QuaRot, Ashkboos et al., arXiv 2404.00456). H is symmetric and its own inverse, so
 * x · W = (x · H) · (H · W). Without it, SmolLM2's loss rises by 1.5% instead of 0.4%.
 */

/** W [in, out] ≈ H · (codes · diag(scales) + mean). */
export interface Int8Weights {
  /** The quantized weights, [in, out]. */
  readonly codes: Int8Array;
  /** The scale of each output channel, [out]. */
  readonly scales: Float32Array;
  /** [in]: the rotated mean of all output channels. Zero unless the matrix is centered. */
  readonly mean: Float32Array;
}

/** The size of H's blocks: the largest power of two up to 32 that divides the input width. */
export const rotationBlock = (inputs: number): number => Math.min(MAX_BLOCK, inputs & -inputs);
const MAX_BLOCK = 32;

/** Multiplies each block of `row` by the orthonormal Hadamard matrix, in place (fast Walsh–Hadamard transform). */
export function rotate(row: Float32Array, block: number): void {
  let half = 1;
  // Two butterfly stages of the Hadamard transform in one pass over memory are twice as fast.
  for (; 4 * half <= block; half *= 4) twoStages(row, half);
  if (half < block) oneStage(row, half);
}

/** @param half the distance between paired elements, a power of two */
function oneStage(row: Float32Array, half: number): void {
  for (let pair = 0; pair < row.length >> 1; pair++) {
    const i = pair + (pair & -half);
    const a = row[i]!;
    const b = row[i + half]!;
    row[i] = (a + b) * Math.SQRT1_2;
    row[i + half] = (a - b) * Math.SQRT1_2;
  }
}

function twoStages(row: Float32Array, half: number): void {
  for (let four = 0; four < row.length >> 2; four++) {
    const i = four + 3 * (four & -half);
    const a = row[i]!;
    const b = row[i + half]!;
    const c = row[i + 2 * half]!;
    const d = row[i + 3 * half]!;
    row[i] = (a + b + (c + d)) / 2;
    row[i + half] = (a - b + (c - d)) / 2;
    row[i + 2 * half] = (a + b - (c + d)) / 2;
    row[i + 3 * half] = (a - b - (c - d)) / 2;
  }
}

/**
 * @param layout the layout of `source`. An [out, in] matrix is read a few rows at a time.
 * @param centered subtract the mean output channel first. A token table needs less range then, and logits only shift.
 */
export function quantizeMatrix(source: TensorSource, layout: 'in-out' | 'out-in', centered: boolean): Int8Weights {
  const [outputs, inputs] = (layout === 'out-in' ? source.shape : source.shape.toReversed()) as [number, number];
  const block = rotationBlock(inputs);
  const mean = new Float32Array(inputs);
  if (centered) {
    const sums = new Float64Array(inputs);
    eachChannel(source, layout, (channel) => {
      for (let i = 0; i < inputs; i++) sums[i] = sums[i]! + channel[i]!;
    });
    mean.set(sums.map((sum) => sum / outputs));
    rotate(mean, block);
  }
  const codes = new Int8Array(inputs * outputs);
  const scales = new Float32Array(outputs);
  const { tile, quantize } = block === MAX_BLOCK ? kernelQuantizer(mean) : plainQuantizer(mean);
  eachChannel(source, layout, (channel, output) => {
    const column = output % TILE;
    scales[output] = quantize(channel, column);
    if (column < TILE - 1 && output < outputs - 1) return;
    for (let i = 0; i < inputs; i++)
      codes.set(tile.subarray(i * TILE, i * TILE + column + 1), i * outputs + output - column);
  });
  return { codes, scales, mean };
}

/** Output channels that are read and transposed together, which keeps the strided writes in the CPU cache. */
const TILE = 64;

interface Quantizer {
  /** Codes, [in, TILE]. */
  readonly tile: Int8Array;
  /** Rotates a channel, and writes its codes to a column of the tile. @returns their scale */
  quantize(channel: Float32Array, column: number): number;
}

function plainQuantizer(mean: Float32Array): Quantizer {
  const tile = new Int8Array(TILE * mean.length);
  return {
    tile,
    quantize(channel, column) {
      rotate(channel, rotationBlock(mean.length));
      return roundChannel(channel, mean, tile, column);
    },
  };
}

interface Kernel {
  readonly memory: { readonly buffer: ArrayBuffer; grow(pages: number): number };
  readonly FREE: { readonly value: number };
  quantizeChannel(channel: number, mean: number, inputs: number, codes: number, stride: number): number;
}
let kernel: Kernel | undefined;
const PAGE_BYTES = 2 ** 16;

/** The same with SIMD, for blocks of the largest size, which all published models have. Valid until the next call. */
function kernelQuantizer(mean: Float32Array): Quantizer {
  kernel ??= loadWasm(KERNELS_BASE64).exports as unknown as Kernel;
  const { memory, FREE, quantizeChannel } = kernel;
  const inputs = mean.length;
  const [channelAt, meanAt, tileAt] = [FREE.value, FREE.value + 4 * inputs, FREE.value + 8 * inputs];
  const missingBytes = tileAt + TILE * inputs - memory.buffer.byteLength;
  if (missingBytes > 0) memory.grow(Math.ceil(missingBytes / PAGE_BYTES));
  new Float32Array(memory.buffer, meanAt).set(mean);
  const own = new Float32Array(memory.buffer, channelAt, inputs);
  return {
    tile: new Int8Array(memory.buffer, tileAt, TILE * inputs),
    quantize(channel, column) {
      own.set(channel);
      return quantizeChannel(channelAt, meanAt, inputs, tileAt + column, TILE);
    },
  };
}

/**
 * Writes the codes of `channel − mean` to one column of `tile`, and returns their scale.
 *
 * Without VNNI, x86 kernels add the products of two adjacent inputs in a saturating 16-bit integer (`vpmaddubsw`). The
 * scale keeps the sum of each such pair of codes within ±128, so that 255 · 128 fits and every CPU gives the same
 * result. That costs far less accuracy than 7-bit weights.
 */
function roundChannel(channel: Float32Array, mean: Float32Array, tile: Int8Array, column: number): number {
  const { length } = channel;
  let max = 0;
  for (let i = 0; i < length; i += 2) {
    const a = channel[i]! - mean[i]!;
    const b = i + 1 < length ? channel[i + 1]! - mean[i + 1]! : 0;
    // Comparisons are faster than Math.max. NaN must reach the scale, so that the loss shows it.
    const sum = Math.abs(a + b);
    if (sum > max || Number.isNaN(sum)) max = sum;
    if (Math.abs(a) > max) max = Math.abs(a);
    if (Math.abs(b) > max) max = Math.abs(b);
  }
  const perStep = max === 0 ? 0 : 127 / max;
  // Truncating a positive number is the fastest way to round.
  for (let i = 0; i < length; i++) tile[i * TILE + column] = (((channel[i]! - mean[i]!) * perStep + 128.5) | 0) - 128;
  return max / 127;
}

/** Visits the weights of each output channel in order. `visit` may modify them, but not keep them. */
function eachChannel(
  source: TensorSource,
  layout: 'in-out' | 'out-in',
  visit: (channel: Float32Array, output: number) => void,
): void {
  const [rows, columns] = source.shape as readonly [number, number];
  if (layout === 'in-out') {
    const all = source.read(0, rows * columns);
    const channel = new Float32Array(rows);
    for (let output = 0; output < columns; output++) {
      for (let i = 0; i < rows; i++) channel[i] = all[i * columns + output]!;
      visit(channel, output);
    }
    return;
  }
  const channel = new Float32Array(columns);
  for (let first = 0; first < rows; first += TILE) {
    const count = Math.min(TILE, rows - first);
    const some = source.read(first * columns, (first + count) * columns);
    for (let row = 0; row < count; row++) {
      channel.set(some.subarray(row * columns, (row + 1) * columns));
      visit(channel, first + row);
    }
  }
}
