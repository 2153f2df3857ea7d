/**
 * Secure aggregation masks in AssemblyScript, for WebAssembly with SIMD: adds or subtracts a ChaCha20 keystream (RFC
 * 8439, section 2.3). Each SIMD lane computes one of four blocks. `npm run kernels` compiles this file into
 * src/exchange/privacy/secure-sum/masks-wasm.ts.
 */

/** Address of the 32-byte key. */
export const SEED: u32 = 4_096;
/** Address of up to 65,536 words to mask. Lower addresses are reserved for the compiler. */
export const WORDS: u32 = 4_096 + 2_048;

// @ts-ignore: decorator
@inline
function rotated(x: v128, left: i32): v128 {
  return v128.or(i32x4.shl(x, left), i32x4.shr_u(x, 32 - left));
}

// @ts-ignore: decorator
@inline
function rotated16(x: v128): v128 {
  return i8x16.shuffle(x, x, 2, 3, 0, 1, 6, 7, 4, 5, 10, 11, 8, 9, 14, 15, 12, 13);
}

// @ts-ignore: decorator
@inline
function rotated8(x: v128): v128 {
  return i8x16.shuffle(x, x, 3, 0, 1, 2, 7, 4, 5, 6, 11, 8, 9, 10, 15, 12, 13, 14);
}

// @ts-ignore: decorator
@inline
function put(at: u32, a: v128, b: v128, c: v128, d: v128, isAdded: bool): void {
  // Transpose 4 × 4: each lane holds one block, but a block's words must be contiguous.
  const ab = i8x16.shuffle(a, b, 0, 1, 2, 3, 16, 17, 18, 19, 4, 5, 6, 7, 20, 21, 22, 23);
  const cd = i8x16.shuffle(c, d, 0, 1, 2, 3, 16, 17, 18, 19, 4, 5, 6, 7, 20, 21, 22, 23);
  const ba = i8x16.shuffle(a, b, 8, 9, 10, 11, 24, 25, 26, 27, 12, 13, 14, 15, 28, 29, 30, 31);
  const dc = i8x16.shuffle(c, d, 8, 9, 10, 11, 24, 25, 26, 27, 12, 13, 14, 15, 28, 29, 30, 31);
  add(at, i8x16.shuffle(ab, cd, 0, 1, 2, 3, 4, 5, 6, 7, 16, 17, 18, 19, 20, 21, 22, 23), isAdded);
  add(at + 64, i8x16.shuffle(ab, cd, 8, 9, 10, 11, 12, 13, 14, 15, 24, 25, 26, 27, 28, 29, 30, 31), isAdded);
  add(at + 128, i8x16.shuffle(ba, dc, 0, 1, 2, 3, 4, 5, 6, 7, 16, 17, 18, 19, 20, 21, 22, 23), isAdded);
  add(at + 192, i8x16.shuffle(ba, dc, 8, 9, 10, 11, 12, 13, 14, 15, 24, 25, 26, 27, 28, 29, 30, 31), isAdded);
}

// @ts-ignore: decorator
@inline
function add(at: u32, stream: v128, isAdded: bool): void {
  const words = v128.load(at);
  v128.store(at, isAdded ? i32x4.add(words, stream) : i32x4.sub(words, stream));
}

/**
 * WORDS ← WORDS ± the keystream of SEED with a zero nonce.
 *
 * @param count number of words; a multiple of 64 (four blocks)
 * @param counter index of the first block
 */
export function mask(count: u32, counter: u32, isAdded: bool): void {
  const k0 = v128.load32_splat(SEED);
  const k1 = v128.load32_splat(SEED + 4);
  const k2 = v128.load32_splat(SEED + 8);
  const k3 = v128.load32_splat(SEED + 12);
  const k4 = v128.load32_splat(SEED + 16);
  const k5 = v128.load32_splat(SEED + 20);
  const k6 = v128.load32_splat(SEED + 24);
  const k7 = v128.load32_splat(SEED + 28);
  const c0 = i32x4.splat(0x61707865);
  const c1 = i32x4.splat(0x3320646e);
  const c2 = i32x4.splat(0x79622d32);
  const c3 = i32x4.splat(0x6b206574);
  let block = i32x4.add(i32x4.splat(counter), i32x4(0, 1, 2, 3));
  for (let at: u32 = WORDS; at < WORDS + 4 * count; at += 256) {
    let a0 = c0, a1 = c1, a2 = c2, a3 = c3;
    let b0 = k0, b1 = k1, b2 = k2, b3 = k3;
    let e0 = k4, e1 = k5, e2 = k6, e3 = k7;
    let d0 = block, d1 = i32x4.splat(0), d2 = i32x4.splat(0), d3 = i32x4.splat(0);
    for (let round = 0; round < 10; round++) {
      a0 = i32x4.add(a0, b0); a1 = i32x4.add(a1, b1); a2 = i32x4.add(a2, b2); a3 = i32x4.add(a3, b3);
      d0 = rotated16(v128.xor(d0, a0)); d1 = rotated16(v128.xor(d1, a1)); d2 = rotated16(v128.xor(d2, a2)); d3 = rotated16(v128.xor(d3, a3));
      e0 = i32x4.add(e0, d0); e1 = i32x4.add(e1, d1); e2 = i32x4.add(e2, d2); e3 = i32x4.add(e3, d3);
      b0 = rotated(v128.xor(b0, e0), 12); b1 = rotated(v128.xor(b1, e1), 12); b2 = rotated(v128.xor(b2, e2), 12); b3 = rotated(v128.xor(b3, e3), 12);
      a0 = i32x4.add(a0, b0); a1 = i32x4.add(a1, b1); a2 = i32x4.add(a2, b2); a3 = i32x4.add(a3, b3);
      d0 = rotated8(v128.xor(d0, a0)); d1 = rotated8(v128.xor(d1, a1)); d2 = rotated8(v128.xor(d2, a2)); d3 = rotated8(v128.xor(d3, a3));
      e0 = i32x4.add(e0, d0); e1 = i32x4.add(e1, d1); e2 = i32x4.add(e2, d2); e3 = i32x4.add(e3, d3);
      b0 = rotated(v128.xor(b0, e0), 7); b1 = rotated(v128.xor(b1, e1), 7); b2 = rotated(v128.xor(b2, e2), 7); b3 = rotated(v128.xor(b3, e3), 7);

      a0 = i32x4.add(a0, b1); a1 = i32x4.add(a1, b2); a2 = i32x4.add(a2, b3); a3 = i32x4.add(a3, b0);
      d3 = rotated16(v128.xor(d3, a0)); d0 = rotated16(v128.xor(d0, a1)); d1 = rotated16(v128.xor(d1, a2)); d2 = rotated16(v128.xor(d2, a3));
      e2 = i32x4.add(e2, d3); e3 = i32x4.add(e3, d0); e0 = i32x4.add(e0, d1); e1 = i32x4.add(e1, d2);
      b1 = rotated(v128.xor(b1, e2), 12); b2 = rotated(v128.xor(b2, e3), 12); b3 = rotated(v128.xor(b3, e0), 12); b0 = rotated(v128.xor(b0, e1), 12);
      a0 = i32x4.add(a0, b1); a1 = i32x4.add(a1, b2); a2 = i32x4.add(a2, b3); a3 = i32x4.add(a3, b0);
      d3 = rotated8(v128.xor(d3, a0)); d0 = rotated8(v128.xor(d0, a1)); d1 = rotated8(v128.xor(d1, a2)); d2 = rotated8(v128.xor(d2, a3));
      e2 = i32x4.add(e2, d3); e3 = i32x4.add(e3, d0); e0 = i32x4.add(e0, d1); e1 = i32x4.add(e1, d2);
      b1 = rotated(v128.xor(b1, e2), 7); b2 = rotated(v128.xor(b2, e3), 7); b3 = rotated(v128.xor(b3, e0), 7); b0 = rotated(v128.xor(b0, e1), 7);
    }
    put(at, i32x4.add(a0, c0), i32x4.add(a1, c1), i32x4.add(a2, c2), i32x4.add(a3, c3), isAdded);
    put(at + 16, i32x4.add(b0, k0), i32x4.add(b1, k1), i32x4.add(b2, k2), i32x4.add(b3, k3), isAdded);
    put(at + 32, i32x4.add(e0, k4), i32x4.add(e1, k5), i32x4.add(e2, k6), i32x4.add(e3, k7), isAdded);
    put(at + 48, i32x4.add(d0, block), d1, d2, d3, isAdded);
    block = i32x4.add(block, i32x4.splat(4));
  }
}
