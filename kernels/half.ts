/** Widens bfloat16 to float32 (src/ml/tensor/half.ts). */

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
