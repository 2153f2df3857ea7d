/**
 * Rotates and rounds the output channels of a frozen weight matrix, as `src/ml/tensor/int8.ts` describes. The caller
 * lays out the memory from `FREE` on.
 */

/** The reciprocal scale of each channel of a group. */
const PER_STEP: usize = memory.data(64, 16);
export const FREE: usize = memory.data(16, 64);

/** Values in a block of the Hadamard matrix. */
const BLOCK: usize = 32;
/** Channels whose codes of one input fill a vector. */
const GROUP: usize = 16;
const NORM: f32 = 0.17677669529663687;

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
  const y = f32x4.sub(f32x4.mul(x, f32x4.splat(NORM)), v128.load(mean));
  v128.store(at, y);
  return i32x4.max_u(f32x4.abs(y), f32x4.abs(f32x4.add(y, v128.shuffle<f32>(y, y, 1, 0, 3, 2))));
}

/** Rotates and centers a channel in place. @returns the magnitude that the code 127 stands for */
function rotateChannel(channel: usize, mean: usize, inputs: usize): f32 {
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
  return f32x4.extract_lane(i32x4.max_u(bits, v128.shuffle<i32>(bits, bits, 1, 0, 3, 2)), 0);
}

/** A smaller channel is zero for all purposes, and its reciprocal could overflow. */
// @ts-ignore: decorator
@inline
function perStepOf(max: f32): f32 {
  return max < 1e-30 ? 0 : 127 / max;
}

/** The codes of four inputs of one channel, each in the lowest byte of a lane. */
// @ts-ignore: decorator
@inline
function codesOf(at: usize, perStep: usize): v128 {
  // The sum with 1.5 · 2²³ has the rounded value in its low bits.
  const rounded = f32x4.add(f32x4.mul(v128.load(at), v128.load32_splat(perStep)), f32x4.splat(12582912));
  return v128.and(rounded, i32x4.splat(0xff));
}

/** The codes of four inputs, one in each lane, of four channels, one in each byte. */
// @ts-ignore: decorator
@inline
function fourChannels(at: usize, channelBytes: usize, perStep: usize): v128 {
  const low = v128.or(codesOf(at, perStep), i32x4.shl(codesOf(at + channelBytes, perStep + 4), 8));
  const third = i32x4.shl(codesOf(at + 2 * channelBytes, perStep + 8), 16);
  return v128.or(v128.or(low, third), i32x4.shl(codesOf(at + 3 * channelBytes, perStep + 12), 24));
}

/**
 * @param channels float32 [GROUP, inputs], where inputs is a multiple of BLOCK; they are overwritten
 * @param mean float32 [inputs], already rotated
 * @param codes receives int8 [inputs, GROUP], with `stride` bytes from one row to the next
 * @param scales receives float32 [GROUP]
 */
export function quantizeGroup(channels: usize, mean: usize, inputs: usize, codes: usize, stride: usize, scales: usize): void {
  const bytes: usize = 4 * inputs;
  for (let i: usize = 0; i < GROUP; i++) {
    const max = rotateChannel(channels + i * bytes, mean, inputs);
    store<f32>(PER_STEP + 4 * i, perStepOf(max));
    store<f32>(scales + 4 * i, max / 127);
  }
  for (let at = channels; at < channels + bytes; at += 16, codes += 4 * stride) {
    const a = fourChannels(at, bytes, PER_STEP);
    const b = fourChannels(at + 4 * bytes, bytes, PER_STEP + 16);
    const c = fourChannels(at + 8 * bytes, bytes, PER_STEP + 32);
    const d = fourChannels(at + 12 * bytes, bytes, PER_STEP + 48);
    const ab01 = v128.shuffle<i32>(a, b, 0, 4, 1, 5);
    const ab23 = v128.shuffle<i32>(a, b, 2, 6, 3, 7);
    const cd01 = v128.shuffle<i32>(c, d, 0, 4, 1, 5);
    const cd23 = v128.shuffle<i32>(c, d, 2, 6, 3, 7);
    v128.store(codes, v128.shuffle<i64>(ab01, cd01, 0, 2));
    v128.store(codes + stride, v128.shuffle<i64>(ab01, cd01, 1, 3));
    v128.store(codes + 2 * stride, v128.shuffle<i64>(ab23, cd23, 0, 2));
    v128.store(codes + 3 * stride, v128.shuffle<i64>(ab23, cd23, 1, 3));
  }
}

/** Replaces each of `count` channels by what its codes and scale from {@link quantizeGroup} stand for. */
export function roundChannels(channels: usize, mean: usize, inputs: usize, count: usize): void {
  const bytes: usize = 4 * inputs;
  for (let channel = channels; channel < channels + count * bytes; channel += bytes) {
    const max = rotateChannel(channel, mean, inputs);
    const perStep = f32x4.splat(perStepOf(max));
    const scale = f32x4.splat(max / 127);
    for (let at: usize = 0; at < bytes; at += 16) {
      const code = f32x4.nearest(f32x4.mul(v128.load(channel + at), perStep));
      v128.store(channel + at, f32x4.mul(f32x4.add(f32x4.mul(code, scale), v128.load(mean + at)), f32x4.splat(NORM)));
    }
    for (let block = channel; block < channel + bytes; block += 4 * BLOCK) {
      rotateHalf(block);
      rotateHalf(block + 64);
      for (let at = block; at < block + 64; at += 16) {
        const a = v128.load(at);
        const b = v128.load(at, 64);
        v128.store(at, f32x4.add(a, b));
        v128.store(at, f32x4.sub(a, b), 64);
      }
    }
  }
}
