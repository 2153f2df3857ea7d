/**
 * Quantizes float32 weights to NF4, or to int8 as PyTorch does, or rounds them to those values in place. The caller lays
 * out the memory from `FREE` on (src/ml/tensor/quantized-rows.ts).
 */

/** For each of the four bytes of a level, that byte of all 16 levels. */
const LEVEL_BYTES: usize = memory.data(64, 16);
export const FREE: usize = memory.data(16, 64);

const BLOCK_BYTES: usize = 4 * 64;
const MIN_FLOAT32: f32 = 1.1754943508222875e-38;

/** The largest magnitude of [begin, end), in every lane. As integers, the bits order alike, and NaN is above all. */
// @ts-ignore: decorator
@inline
function maxMagnitude(begin: usize, end: usize): v128 {
  let bits = i32x4.splat(0);
  for (let at = begin; at < end; at += 16) bits = i32x4.max_s(bits, f32x4.abs(v128.load(at)));
  bits = i32x4.max_s(bits, v128.shuffle<i32>(bits, bits, 2, 3, 0, 1));
  return i32x4.max_s(bits, v128.shuffle<i32>(bits, bits, 1, 0, 3, 2));
}

/**
 * The NF4 codes of 16 weights, one in each byte. A code is the number of midpoints below the scaled weight.
 * @param levels the 16 levels, followed by the 15 midpoints between them
 */
// @ts-ignore: decorator
@inline
function codesOf(levels: usize, at: usize, inverse: v128): v128 {
  const x0 = f32x4.mul(v128.load(at), inverse);
  const x1 = f32x4.mul(v128.load(at, 16), inverse);
  const x2 = f32x4.mul(v128.load(at, 32), inverse);
  const x3 = f32x4.mul(v128.load(at, 48), inverse);
  let code0 = i32x4.splat(0);
  let code1 = code0;
  let code2 = code0;
  let code3 = code0;
  for (let i: usize = 16; i < 31; i++) {
    const midpoint = v128.load32_splat(levels + 4 * i);
    // A true comparison is −1.
    code0 = i32x4.sub(code0, f32x4.gt(x0, midpoint));
    code1 = i32x4.sub(code1, f32x4.gt(x1, midpoint));
    code2 = i32x4.sub(code2, f32x4.gt(x2, midpoint));
    code3 = i32x4.sub(code3, f32x4.gt(x3, midpoint));
  }
  return i8x16.narrow_i16x8_s(i16x8.narrow_i32x4_s(code0, code1), i16x8.narrow_i32x4_s(code2, code3));
}

// @ts-ignore: decorator
@inline
function inverseOf(scale: v128): v128 {
  return f32x4.div(f32x4.splat(1), f32x4.max(scale, f32x4.splat(MIN_FLOAT32)));
}

/** @param end the weights [begin, end) are whole blocks. Each gets 32 bytes at `codes`, and a float at `scales`. */
export function encodeBlocks(levels: usize, begin: usize, end: usize, codes: usize, scales: usize): void {
  for (let block = begin; block < end; block += BLOCK_BYTES, scales += 4) {
    const scale = maxMagnitude(block, block + BLOCK_BYTES);
    v128.store32_lane(scales, scale, 0);
    const inverse = inverseOf(scale);
    for (let at = block; at < block + BLOCK_BYTES; at += 64, codes += 8) {
      // The first code of a pair goes in the upper four bits.
      const pairs = codesOf(levels, at, inverse);
      const packed = v128.and(v128.or(i16x8.shl(pairs, 4), i16x8.shr_u(pairs, 8)), i16x8.splat(0xff));
      v128.store64_lane(codes, i8x16.narrow_i16x8_u(packed, packed), 0);
    }
  }
}

/** @param end the weights [begin, end) are whole blocks */
export function roundBlocks(levels: usize, begin: usize, end: usize): void {
  for (let i: usize = 0; i < 64; i++) store<u8>(LEVEL_BYTES + 16 * (i % 4) + i / 4, load<u8>(levels + i));
  for (let block = begin; block < end; block += BLOCK_BYTES) {
    const scale = maxMagnitude(block, block + BLOCK_BYTES);
    const inverse = inverseOf(scale);
    for (let at = block; at < block + BLOCK_BYTES; at += 64) {
      const codes = codesOf(levels, at, inverse);
      const b0 = i8x16.swizzle(v128.load(LEVEL_BYTES), codes);
      const b1 = i8x16.swizzle(v128.load(LEVEL_BYTES, 16), codes);
      const b2 = i8x16.swizzle(v128.load(LEVEL_BYTES, 32), codes);
      const b3 = i8x16.swizzle(v128.load(LEVEL_BYTES, 48), codes);
      storeLevels(at, firstPairs(b0, b1), firstPairs(b2, b3), scale);
      storeLevels(at + 32, lastPairs(b0, b1), lastPairs(b2, b3), scale);
    }
  }
}

// @ts-ignore: decorator
@inline
function firstPairs(a: v128, b: v128): v128 {
  return i8x16.shuffle(a, b, 0, 16, 1, 17, 2, 18, 3, 19, 4, 20, 5, 21, 6, 22, 7, 23);
}

// @ts-ignore: decorator
@inline
function lastPairs(a: v128, b: v128): v128 {
  return i8x16.shuffle(a, b, 8, 24, 9, 25, 10, 26, 11, 27, 12, 28, 13, 29, 14, 30, 15, 31);
}

/** Stores eight floats from their lower and upper 16 bits. */
// @ts-ignore: decorator
@inline
function storeLevels(at: usize, lower: v128, upper: v128, scale: v128): void {
  v128.store(at, f32x4.mul(v128.shuffle<i16>(lower, upper, 0, 8, 1, 9, 2, 10, 3, 11), scale));
  v128.store(at, f32x4.mul(v128.shuffle<i16>(lower, upper, 4, 12, 5, 13, 6, 14, 7, 15), scale), 16);
}

// @ts-ignore: decorator
@inline
function int8ScaleOf(begin: usize, end: usize): v128 {
  return f32x4.max(f32x4.div(maxMagnitude(begin, end), f32x4.splat(127)), f32x4.splat(MIN_FLOAT32));
}

/** The sum with 1.5 · 2²³ is a whole number, whose lowest byte is the code. The difference is never −0. */
const ROUNDING_SHIFT: f32 = 12582912;

/**
 * @param end the weights [begin, end) are one row, padded with zeros to whole vectors. Each gets a byte at `codes`.
 * @returns the row's scale
 */
export function encodeInt8Row(begin: usize, end: usize, codes: usize): f32 {
  const scale = int8ScaleOf(begin, end);
  for (let at = begin; at < end; at += 16, codes += 4) {
    const shifted = f32x4.add(f32x4.div(v128.load(at), scale), f32x4.splat(ROUNDING_SHIFT));
    v128.store32_lane(codes, i8x16.shuffle(shifted, shifted, 0, 4, 8, 12, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0), 0);
  }
  return f32x4.extract_lane(scale, 0);
}

/** @param end the weights [begin, end) are one row, padded with zeros to whole vectors */
export function roundInt8Row(begin: usize, end: usize): void {
  const scale = int8ScaleOf(begin, end);
  const shift = f32x4.splat(ROUNDING_SHIFT);
  for (let at = begin; at < end; at += 16)
    v128.store(at, f32x4.mul(f32x4.sub(f32x4.add(f32x4.div(v128.load(at), scale), shift), shift), scale));
}
