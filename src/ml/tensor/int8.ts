import { loadWasm, reserveBytes, type WasmMemory } from '../../util/wasm.ts';
import { KERNELS_BASE64 } from './int8-wasm.ts';
import { type TensorSource, withElements } from './tensor-source.ts';
import { transposed } from './tensor-views.ts';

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
  const channels = layout === 'out-in' ? source : transposed(source);
  const [outputs, inputs] = channels.shape as readonly [number, number];
  const mean = centered ? rotatedMean(channels) : new Float32Array(inputs);
  const codes = new Int8Array(inputs * outputs);
  const scales = new Float32Array(outputs);
  const quantize = rotationBlock(inputs) === MAX_BLOCK ? quantizeInKernel : quantizePlainly;
  for (let first = 0; first < outputs; first += TILE) {
    const last = Math.min(outputs, first + TILE);
    const tile = withElements(channels, first * inputs, last * inputs, (some) =>
      quantize(some, mean, scales.subarray(first, last)),
    );
    for (let i = 0; i < inputs; i++) codes.set(tile.subarray(i * TILE, i * TILE + last - first), i * outputs + first);
  }
  return { codes, scales, mean };
}

/** Output channels that are read and transposed together, which keeps the strided writes in the CPU cache. */
const TILE = 256;

/** The `mean` of a centered matrix [out, in]. */
export function rotatedMean(channels: TensorSource): Float32Array {
  const [outputs, inputs] = channels.shape as readonly [number, number];
  const sums = new Float64Array(inputs);
  for (let first = 0; first < outputs; first += TILE)
    withElements(channels, first * inputs, Math.min(outputs, first + TILE) * inputs, (rows) => addRows(sums, rows));
  const mean = Float32Array.from(sums, (sum) => sum / outputs);
  rotate(mean, rotationBlock(inputs));
  return mean;
}

function addRows(sums: Float64Array, rows: Float32Array): void {
  const { length } = sums;
  for (let at = 0; at < rows.length; at += length) for (let i = 0; i < length; i++) sums[i]! += rows[at + i]!;
}

/** Replaces channels [out, in] by the weights that their codes from {@link quantizeMatrix} stand for. */
export function roundChannels(channels: Float32Array, mean: Float32Array): void {
  const inputs = mean.length;
  const block = rotationBlock(inputs);
  for (let begin = 0; begin < channels.length; begin += TILE * inputs) {
    const some = channels.subarray(begin, begin + TILE * inputs);
    if (block === MAX_BLOCK) {
      const { channelsAt, meanAt, group } = kernelMemory(mean);
      for (let at = 0; at < some.length; at += group.length) {
        const part = some.subarray(at, at + group.length);
        group.set(part);
        kernel!.roundChannels(channelsAt, meanAt, inputs, part.length / inputs);
        part.set(group.subarray(0, part.length));
      }
      continue;
    }
    const scales = new Float32Array(some.length / inputs);
    const tile = quantizePlainly(some, mean, scales);
    for (const [row, scale] of scales.entries())
      for (let i = 0; i < inputs; i++) some[row * inputs + i] = tile[i * TILE + row]! * scale + mean[i]!;
    rotate(some, block);
  }
}

/** Quantizes up to TILE channels, and fills `scales`. @returns their codes, [in, TILE] */
function quantizePlainly(channels: Float32Array, mean: Float32Array, scales: Float32Array): Int8Array {
  const inputs = mean.length;
  const tile = new Int8Array(TILE * inputs);
  const turned = channels.slice();
  rotate(turned, rotationBlock(inputs));
  for (let row = 0; row < scales.length; row++)
    scales[row] = roundChannel(turned.subarray(row * inputs, (row + 1) * inputs), mean, tile, row);
  return tile;
}

interface Kernel {
  readonly memory: WasmMemory;
  readonly FREE: { readonly value: number };
  quantizeGroup(channels: number, mean: number, inputs: number, codes: number, stride: number, scales: number): void;
  roundChannels(channels: number, mean: number, inputs: number, count: number): void;
}
let kernel: Kernel | undefined;
/** Channels in one call of the kernel. */
const GROUP = 16;

/** Lays out the kernel's memory, and stores `mean` in it. */
function kernelMemory(mean: Float32Array) {
  kernel ??= loadWasm(KERNELS_BASE64).exports as unknown as Kernel;
  const { memory, FREE } = kernel;
  const inputs = mean.length;
  const meanAt = FREE.value;
  const channelsAt = meanAt + 4 * inputs;
  const scalesAt = channelsAt + 4 * GROUP * inputs;
  const tileAt = scalesAt + 4 * TILE;
  reserveBytes(memory, tileAt + TILE * inputs);
  new Float32Array(memory.buffer, meanAt).set(mean);
  return { meanAt, channelsAt, scalesAt, tileAt, group: new Float32Array(memory.buffer, channelsAt, GROUP * inputs) };
}

/** The same with SIMD, for blocks of the largest size, which all published models have. Valid until the next call. */
function quantizeInKernel(channels: Float32Array, mean: Float32Array, scales: Float32Array): Int8Array {
  const inputs = mean.length;
  const { meanAt, channelsAt, scalesAt, tileAt, group } = kernelMemory(mean);
  for (let first = 0; first < scales.length; first += GROUP) {
    // The results for the rest of an incomplete group are not used.
    group.set(channels.subarray(first * inputs, (first + GROUP) * inputs));
    kernel!.quantizeGroup(channelsAt, meanAt, inputs, tileAt + first, TILE, scalesAt + 4 * first);
  }
  scales.set(new Float32Array(group.buffer, scalesAt, scales.length));
  return new Int8Array(group.buffer, tileAt, TILE * inputs);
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
