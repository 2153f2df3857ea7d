/** Conversions for IEEE 754 float16 and for bfloat16, the upper 16 bits of a float32. */

import { loadWasm } from '../../util/wasm.ts';
import { KERNELS_BASE64 } from './half-wasm.ts';

export const float16ToFloat32 = (bits: Uint16Array<ArrayBuffer>): Float32Array =>
  new Float32Array(new Float16Array(bits.buffer, bits.byteOffset, bits.length));

/** Rounds to nearest, ties to even. Values beyond 65,504 overflow to infinity. */
export function float32ToFloat16(numbers: Float32Array): Uint16Array<ArrayBuffer> {
  const halves = new Float16Array(numbers);
  return new Uint16Array(halves.buffer);
}

/** Rounds to nearest, ties to even. */
export function float32ToBfloat16(numbers: Float32Array): Uint16Array<ArrayBuffer> {
  const bits = new Int32Array(numbers.buffer, numbers.byteOffset, numbers.length);
  const halves = new Uint16Array(bits.length);
  for (let i = 0; i < bits.length; i++) halves[i] = (bits[i]! + 0x7fff + ((bits[i]! >>> 16) & 1)) >>> 16;
  return halves;
}

interface Kernel {
  readonly halves: Uint16Array;
  readonly floats: Float32Array;
  widen(count: number): void;
}
let kernel: Kernel | undefined;

function loadKernel(): Kernel {
  const { exports, buffer, place } = loadWasm(KERNELS_BASE64);
  return {
    halves: new Uint16Array(buffer, place('HALVES'), place('CAPACITY')),
    floats: new Float32Array(buffer, place('FLOATS'), place('CAPACITY')),
    widen: exports.widen as Kernel['widen'],
  };
}

/** @param into the result, which may hold `bits` in its second half */
export function bfloat16ToFloat32(bits: Uint16Array, into: Float32Array = new Float32Array(bits.length)): Float32Array {
  kernel ??= loadKernel();
  const { halves, floats, widen } = kernel;
  for (let at = 0; at < bits.length; at += halves.length) {
    const some = bits.subarray(at, at + halves.length);
    halves.set(some);
    widen(some.length);
    into.set(floats.subarray(0, some.length), at);
  }
  return into;
}
