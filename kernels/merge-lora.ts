/**
 * Adds a low-rank update to float32 weights, in place. The caller lays out the memory from `FREE` on
 * (src/ml/models/merge-half.ts).
 */

export const FREE: usize = memory.data(16, 64);

/** Columns that are summed at once: eight vectors. */
const TILE: usize = 32;

/**
 * weights += b · a
 *
 * @param weights float32 [rows, columns], where columns is a multiple of TILE
 * @param a float32 [rank, columns], with `aStride` bytes from one row to the next
 * @param b float32 [rows, rank]
 */
export function addUpdate(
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
      const w = weights + 4 * (row * columns + column);
      let s0 = v128.load(w);
      let s1 = v128.load(w, 16);
      let s2 = v128.load(w, 32);
      let s3 = v128.load(w, 48);
      let s4 = v128.load(w, 64);
      let s5 = v128.load(w, 80);
      let s6 = v128.load(w, 96);
      let s7 = v128.load(w, 112);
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
      v128.store(w, s0);
      v128.store(w, s1, 16);
      v128.store(w, s2, 32);
      v128.store(w, s3, 48);
      v128.store(w, s4, 64);
      v128.store(w, s5, 80);
      v128.store(w, s6, 96);
      v128.store(w, s7, 112);
    }
  }
}
