import { loadWasm } from '../../../util/wasm.ts';
import { KERNELS_BASE64 } from './kernels-wasm.ts';

/** Elements per kernel call: a multiple of the block size that fits the CPU cache. */
export const CHUNK = 32_768;

/** The compiled inner loops (kernels/codecs.ts) and their scratch memory, which is valid for one codec call. */
export interface Kernels {
  readonly loops: Loops;
  /** The parameters, which {@link Loops.prepare} turns into sign · (parameters − base) + residual. */
  readonly wanted: Float32Array;
  readonly base: Float32Array;
  readonly residual: Float32Array;
  readonly decoded: Float32Array;
  readonly sum: Float32Array;
  readonly codes: Uint8Array;
  readonly scales: Uint8Array;
}

/** `count` is a multiple of the block size. The encoders and `finite` return 0 if a value is not finite. */
export interface Loops {
  prepare(count: number, sign: number): void;
  settle(count: number, sign: number): void;
  difference(count: number): void;
  accumulate(count: number, weight: number): void;
  accumulateDifference(count: number, weight: number): void;
  /** @param isNesterov 1 or 0 */
  stepMomentum(count: number, rate: number, momentum: number, isNesterov: number): void;
  /** @param place the byte offset of an array in kernel memory */
  squares(count: number, place: number): number;
  finite(count: number, place: number): number;
  encodeBf16(count: number): number;
  decodeBf16(count: number): void;
  encodeInt8(count: number): number;
  decodeInt8(count: number): void;
  encodeInt4(count: number): number;
  decodeInt4(count: number): void;
  settleInt4(count: number, sign: number): void;
  squaresInt4(count: number): number;
  encodeE3m0(count: number): number;
  decodeE3m0(count: number): void;
  /** @param elements number of values in the chunk, without padding */
  encodeInt2(count: number, elements: number): number;
  decodeInt2(count: number): void;
  encodeSign(count: number, elements: number): number;
  decodeSign(count: number): void;
}

let shared: Kernels | undefined;

/** Returns this thread's kernels, compiling them on first use. */
export function kernels(): Kernels {
  shared ??= instantiate();
  return shared;
}

function instantiate(): Kernels {
  const { exports, buffer, place } = loadWasm(KERNELS_BASE64);
  const floats = (name: string): Float32Array => new Float32Array(buffer, place(name), CHUNK);
  return {
    loops: exports as unknown as Loops,
    wanted: floats('WANTED'),
    base: floats('BASE'),
    residual: floats('RESIDUAL'),
    decoded: floats('DECODED'),
    sum: floats('SUM'),
    codes: new Uint8Array(buffer, place('CODES'), 2 * CHUNK),
    scales: new Uint8Array(buffer, place('SCALES'), CHUNK / 64),
  };
}
