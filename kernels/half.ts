/** Converts between bfloat16 and float32 (src/ml/tensor/half.ts). */

/** Values in one call. */
export const CAPACITY: usize = 8192;
export const HALVES: usize = memory.data(2 * 8192, 64);
export const FLOATS: usize = memory.data(4 * 8192, 64);

/** Converts the first `count` values of HALVES into FLOATS, and up to seven more. */
export function widen(count: usize): void {
  const zero = i32x4.splat(0);
  for (let i: usize = 0; i < count; i += 8) {
    const halves = v128.load(HALVES + 2 * i);
    v128.store(FLOATS + 4 * i, v128.shuffle<i16>(zero, halves, 0, 8, 1, 9, 2, 10, 3, 11));
    v128.store(FLOATS + 4 * i, v128.shuffle<i16>(zero, halves, 4, 12, 5, 13, 6, 14, 7, 15), 16);
  }
}

// @ts-ignore: decorator
@inline
function rounded(floats: v128): v128 {
  // To nearest, ties to even.
  const odd = v128.and(i32x4.shr_u(floats, 16), i32x4.splat(1));
  return i32x4.shr_u(i32x4.add(i32x4.add(floats, i32x4.splat(0x7fff)), odd), 16);
}

/** Rounds the first `count` values of FLOATS into HALVES, and up to seven more. */
export function narrow(count: usize): void {
  for (let i: usize = 0; i < count; i += 8) {
    const at = FLOATS + 4 * i;
    v128.store(HALVES + 2 * i, i16x8.narrow_i32x4_u(rounded(v128.load(at)), rounded(v128.load(at, 16))));
  }
}
