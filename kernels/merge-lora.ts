/**
 * Adds a low-rank update to bfloat16 or float32 weights, in place. The caller lays out the memory from `FREE` on
 * (src/ml/models/merge-half.ts).
 */

export const FREE: usize = memory.data(16, 64);

/** Columns that are summed at once: four pairs of vectors. */
const TILE: usize = 32;

// @ts-ignore: decorator
@inline
function rounded(sum: v128): v128 {
  // To nearest, ties to even.
  const odd = v128.and(i32x4.shr_u(sum, 16), i32x4.splat(1));
  return i32x4.shr_u(i32x4.add(i32x4.add(sum, i32x4.splat(0x7fff)), odd), 16);
}

// @ts-ignore: decorator
@inline
function widened(at: usize): v128 {
  return i32x4.shl(v128.load16x4_u(at), 16);
}

// @ts-ignore: decorator
@inline
function loaded<T>(tile: usize, vector: usize): v128 {
  return sizeof<T>() == 2 ? widened(tile + 8 * vector) : v128.load(tile + 16 * vector);
}

// @ts-ignore: decorator
@inline
function storePair<T>(tile: usize, vector: usize, first: v128, second: v128): void {
  if (sizeof<T>() == 2) v128.store(tile + 8 * vector, i16x8.narrow_i32x4_u(rounded(first), rounded(second)));
  else {
    v128.store(tile + 16 * vector, first);
    v128.store(tile + 16 * vector, second, 16);
  }
}

/**
 * weights += b · a, summed in float32.
 *
 * @param weights [rows, columns] of bfloat16 if T is u16, and otherwise of float32. Columns is a multiple of TILE.
 * @param a float32 [rank, columns], with `aStride` bytes from one row to the next
 * @param b float32 [rows, rank]
 */
function add<T>(
  weights: usize,
  a: usize,
  aStride: usize,
  b: usize,
  rows: usize,
  columns: usize,
  rank: usize,
): void {
  // A tile of `a` stays in the first-level cache for all rows.
  for (let column: usize = 0; column < columns; column += TILE) {
    for (let row: usize = 0; row < rows; row++) {
      const w = weights + sizeof<T>() * (row * columns + column);
      let s0 = loaded<T>(w, 0);
      let s1 = loaded<T>(w, 1);
      let s2 = loaded<T>(w, 2);
      let s3 = loaded<T>(w, 3);
      let s4 = loaded<T>(w, 4);
      let s5 = loaded<T>(w, 5);
      let s6 = loaded<T>(w, 6);
      let s7 = loaded<T>(w, 7);
      let at = a + 4 * column;
      for (let r: usize = 0; r < rank; r++, at += aStride) {
        const factor = v128.load32_splat(b + 4 * (row * rank + r));
        s0 = f32x4.add(s0, f32x4.mul(factor, v128.load(at)));
        s1 = f32x4.add(s1, f32x4.mul(factor, v128.load(at, 16)));
        s2 = f32x4.add(s2, f32x4.mul(factor, v128.load(at, 32)));
        s3 = f32x4.add(s3, f32x4.mul(factor, v128.load(at, 48)));
        s4 = f32x4.add(s4, f32x4.mul(factor, v128.load(at, 64)));
        s5 = f32x4.add(s5, f32x4.mul(factor, v128.load(at, 80)));
        s6 = f32x4.add(s6, f32x4.mul(factor, v128.load(at, 96)));
        s7 = f32x4.add(s7, f32x4.mul(factor, v128.load(at, 112)));
      }
      storePair<T>(w, 0, s0, s1);
      storePair<T>(w, 2, s2, s3);
      storePair<T>(w, 4, s4, s5);
      storePair<T>(w, 6, s6, s7);
    }
  }
}

export function addToBfloat16(w: usize, a: usize, aStride: usize, b: usize, rows: usize, columns: usize, rank: usize): void {
  add<u16>(w, a, aStride, b, rows, columns, rank);
}

export function addToFloat32(w: usize, a: usize, aStride: usize, b: usize, rows: usize, columns: usize, rank: usize): void {
  add<f32>(w, a, aStride, b, rows, columns, rank);
}
