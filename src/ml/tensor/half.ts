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

interface Kernel {
  readonly halves: Uint16Array;
  readonly floats: Float32Array;
  widen(count: number): void;
  narrow(count: number): void;
}
let kernel: Kernel | undefined;

function loadKernel(): Kernel {
  const { exports, buffer, place } = loadWasm(KERNELS_BASE64);
  return {
    halves: new Uint16Array(buffer, place('HALVES'), place('CAPACITY')),
    floats: new Float32Array(buffer, place('FLOATS'), place('CAPACITY')),
    widen: exports.widen as Kernel['widen'],
    narrow: exports.narrow as Kernel['narrow'],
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

/** Rounds to nearest, ties to even. */
export function float32ToBfloat16(numbers: Float32Array): Uint16Array<ArrayBuffer> {
  const halves = new Uint16Array(numbers.length);
  narrowInto(halves, numbers, 'BF16');
  return halves;
}

/** Fills `bits` with the rounded numbers. @param type `BF16` or `F16` */
export function narrowInto(bits: Uint16Array, numbers: Float32Array, type: string): void {
  if (type === 'F16') return new Float16Array(bits.buffer, bits.byteOffset, bits.length).set(numbers);
  kernel ??= loadKernel();
  const { halves, floats, narrow } = kernel;
  for (let at = 0; at < numbers.length; at += floats.length) {
    const some = numbers.subarray(at, at + floats.length);
    floats.set(some);
    narrow(some.length);
    bits.set(halves.subarray(0, some.length), at);
  }
}

/** Rounds the numbers in place. @param type `BF16` or `F16` */
export function roundToHalf(numbers: Float32Array, type: string): void {
  if (type === 'F16') return numbers.set(new Float16Array(numbers));
  kernel ??= loadKernel();
  const { floats, narrow, widen } = kernel;
  for (let at = 0; at < numbers.length; at += floats.length) {
    const some = numbers.subarray(at, at + floats.length);
    floats.set(some);
    narrow(some.length);
    widen(some.length);
    some.set(floats.subarray(0, some.length));
  }
}
