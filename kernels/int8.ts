/**
 * Rotates and rounds one output channel of a frozen weight matrix, as `src/ml/tensor/int8.ts` describes. The caller
 * lays out the memory from `FREE` on.
 */

export const FREE: usize = memory.data(16, 64);

/** Values in a block of the Hadamard matrix. */
const BLOCK: usize = 32;

/** The two butterfly stages within a vector. */
// @ts-ignore: decorator
@inline
function withinVector(at: usize): v128 {
  const x = v128.load(at);
  const y = f32x4.add(f32x4.mul(x, f32x4(1, -1, 1, -1)), v128.shuffle<f32>(x, x, 1, 0, 3, 2));
  return f32x4.add(f32x4.mul(y, f32x4(1, 1, -1, -1)), v128.shuffle<f32>(y, y, 2, 3, 0, 1));
}

/** The first four stages, which stay within 16 values. */
// @ts-ignore: decorator
@inline
function rotateHalf(at: usize): void {
  const a = withinVector(at);
  const b = withinVector(at + 16);
  const c = withinVector(at + 32);
  const d = withinVector(at + 48);
  v128.store(at, f32x4.add(f32x4.add(a, b), f32x4.add(c, d)));
  v128.store(at, f32x4.add(f32x4.sub(a, b), f32x4.sub(c, d)), 16);
  v128.store(at, f32x4.sub(f32x4.add(a, b), f32x4.add(c, d)), 32);
  v128.store(at, f32x4.sub(f32x4.sub(a, b), f32x4.sub(c, d)), 48);
}

/**
 * Stores x / √32 − mean. @returns the bits of the largest magnitude of a value or of the sum of a pair. As integers,
 * they order like the magnitudes, and NaN is above all.
 */
// @ts-ignore: decorator
@inline
function center(at: usize, x: v128, mean: usize): v128 {
  const y = f32x4.sub(f32x4.mul(x, f32x4.splat(0.17677669529663687)), v128.load(mean));
  v128.store(at, y);
  return i32x4.max_u(f32x4.abs(y), f32x4.abs(f32x4.add(y, v128.shuffle<f32>(y, y, 1, 0, 3, 2))));
}

/**
 * @param channel float32 [inputs], a multiple of BLOCK; it is overwritten
 * @param mean float32 [inputs], already rotated
 * @param codes receives int8 [inputs], `stride` bytes apart
 * @returns the scale of the codes
 */
export function quantizeChannel(channel: usize, mean: usize, inputs: usize, codes: usize, stride: usize): f32 {
  let bits = i32x4.splat(0);
  for (let block: usize = 0; block < 4 * inputs; block += 4 * BLOCK) {
    rotateHalf(channel + block);
    rotateHalf(channel + block + 64);
    for (let at = block; at < block + 64; at += 16) {
      const a = v128.load(channel + at);
      const b = v128.load(channel + at, 64);
      bits = i32x4.max_u(bits, center(channel + at, f32x4.add(a, b), mean + at));
      bits = i32x4.max_u(bits, center(channel + at + 64, f32x4.sub(a, b), mean + at + 64));
    }
  }
  bits = i32x4.max_u(bits, v128.shuffle<i32>(bits, bits, 2, 3, 0, 1));
  const max = f32x4.extract_lane(i32x4.max_u(bits, v128.shuffle<i32>(bits, bits, 1, 0, 3, 2)), 0);
  // A smaller channel is zero for all purposes, and its reciprocal could overflow.
  const perStep = f32x4.splat(max < 1e-30 ? 0 : 127 / max);
  for (let i: usize = 0; i < inputs; i += 4, codes += 4 * stride) {
    // The sum with 1.5 · 2²³ has the rounded value in its low bits.
    const rounded = f32x4.add(f32x4.mul(v128.load(channel + 4 * i), perStep), f32x4.splat(12582912));
    v128.store8_lane(codes, rounded, 0);
    v128.store8_lane(codes + stride, rounded, 4);
    v128.store8_lane(codes + 2 * stride, rounded, 8);
    v128.store8_lane(codes + 3 * stride, rounded, 12);
  }
  return max / 127;
}
