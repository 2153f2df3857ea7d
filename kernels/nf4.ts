/**
 * Rounds float32 weights to NF4, or to int8 as PyTorch does, in place. The caller lays out the memory from `FREE` on
 * (src/ml/tensor/quantized-rows.ts).
 */

export const FREE: usize = memory.data(16, 64);

const BLOCK_BYTES: usize = 4 * 64;
const MIN_FLOAT32: f32 = 1.1754943508222875e-38;

/**
 * @param levels the 16 levels, followed by the 15 midpoints between them
 * @param end the weights [begin, end) are whole blocks
 */
export function roundBlocks(levels: usize, begin: usize, end: usize): void {
  for (let block = begin; block < end; block += BLOCK_BYTES) {
    // Comparing the bits of magnitudes keeps a NaN.
    let max = i32x4.splat(0);
    for (let at = block; at < block + BLOCK_BYTES; at += 16) max = i32x4.max_s(max, f32x4.abs(v128.load(at)));
    max = i32x4.max_s(max, v128.shuffle<i32>(max, max, 2, 3, 0, 1));
    const scale = i32x4.max_s(max, v128.shuffle<i32>(max, max, 1, 0, 3, 2));
    const inverse = f32x4.div(f32x4.splat(1), f32x4.max(scale, f32x4.splat(MIN_FLOAT32)));
    for (let at = block; at < block + BLOCK_BYTES; at += 32) {
      const x0 = f32x4.mul(v128.load(at), inverse);
      const x1 = f32x4.mul(v128.load(at, 16), inverse);
      // A code is the number of midpoints below the value, and a true comparison is −1.
      let code0 = i32x4.splat(0);
      let code1 = code0;
      for (let i: usize = 16; i < 31; i++) {
        const midpoint = v128.load32_splat(levels + 4 * i);
        code0 = i32x4.sub(code0, f32x4.gt(x0, midpoint));
        code1 = i32x4.sub(code1, f32x4.gt(x1, midpoint));
      }
      v128.store(at, f32x4.mul(levelsOf(levels, code0), scale));
      v128.store(at, f32x4.mul(levelsOf(levels, code1), scale), 16);
    }
  }
}

// @ts-ignore: decorator
@inline
function levelsOf(levels: usize, codes: v128): v128 {
  let found = v128.load32_zero(levels + 4 * i32x4.extract_lane(codes, 0));
  found = v128.load32_lane(levels + 4 * i32x4.extract_lane(codes, 1), found, 1);
  found = v128.load32_lane(levels + 4 * i32x4.extract_lane(codes, 2), found, 2);
  return v128.load32_lane(levels + 4 * i32x4.extract_lane(codes, 3), found, 3);
}

/** @param end the weights [begin, end) are one row, padded with zeros to whole vectors */
export function roundInt8Row(begin: usize, end: usize): void {
  // As integers, the bits order like the magnitudes, and NaN is above all.
  let bits = i32x4.splat(0);
  for (let at = begin; at < end; at += 16) bits = i32x4.max_u(bits, f32x4.abs(v128.load(at)));
  bits = i32x4.max_u(bits, v128.shuffle<i32>(bits, bits, 2, 3, 0, 1));
  bits = i32x4.max_u(bits, v128.shuffle<i32>(bits, bits, 1, 0, 3, 2));
  const scale = f32x4.max(f32x4.div(bits, f32x4.splat(127)), f32x4.splat(MIN_FLOAT32));
  // The sum with 1.5 · 2²³ is a whole number, and the difference is never −0.
  const shift = f32x4.splat(12582912);
  for (let at = begin; at < end; at += 16)
    v128.store(at, f32x4.mul(f32x4.sub(f32x4.add(f32x4.div(v128.load(at), scale), shift), shift), scale));
}
