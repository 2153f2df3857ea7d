import { loadWasm } from '../../../util/wasm.ts';
import { KERNELS_BASE64 } from './masks-wasm.ts';

/** A pseudorandom mask: the keystream of a seed, added or subtracted. */
export interface Mask {
  /** The ChaCha20 key: 32 bytes, used for one secure sum only. */
  readonly seed: Uint8Array;
  readonly sign: 1 | -1;
}

/** Words processed per pass over all masks: a multiple of four ChaCha20 blocks that fits the CPU cache. */
export const MASK_CHUNK = 16_384;
const WORDS_AT_ONCE = 64;
const WORDS_PER_BLOCK = 16;

/** The compiled loop (kernels/masks.ts) and views of its memory. */
interface Kernel {
  readonly mask: (count: number, counter: number, isAdded: boolean) => void;
  readonly seed: Uint8Array;
  readonly words: Uint32Array;
}

let shared: Kernel | undefined;

function instantiate(): Kernel {
  const { exports, buffer, place } = loadWasm(KERNELS_BASE64);
  return {
    mask: exports.mask as Kernel['mask'],
    seed: new Uint8Array(buffer, place('SEED'), 32),
    words: new Uint32Array(buffer, place('WORDS'), MASK_CHUNK),
  };
}

/**
 * words ← words + Σ sign · ChaCha20(seed) modulo 2³². The keystream (RFC 8439) starts at block 0 and is read as
 * little-endian words. The nonce is zero, because each seed is used once.
 *
 * @param first offset of `words` in the whole vector; a multiple of {@link MASK_CHUNK}
 */
export function addMasks(words: Uint32Array, masks: readonly Mask[], first = 0): void {
  shared ??= instantiate();
  const { mask, seed, words: chunk } = shared;
  for (let begin = 0; begin < words.length; begin += MASK_CHUNK) {
    const part = words.subarray(begin, begin + MASK_CHUNK);
    const count = WORDS_AT_ONCE * Math.ceil(part.length / WORDS_AT_ONCE);
    chunk.set(part);
    for (const { seed: key, sign } of masks) {
      seed.set(key);
      mask(count, (first + begin) / WORDS_PER_BLOCK, sign === 1);
    }
    part.set(chunk.subarray(0, part.length));
  }
  // Wipe the seed from the WebAssembly module's memory.
  seed.fill(0);
  chunk.fill(0);
}
