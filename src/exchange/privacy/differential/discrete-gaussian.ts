import { chacha20 } from '@noble/ciphers/chacha.js';

/**
 * Samples integers with P(x) ∝ exp(−x² / 2σ²) using integer arithmetic only, because floating-point noise leaks the
 * value that it hides (Mironov, CCS 2012; Canonne, Kamath and Steinke, arXiv 2004.00010). The method is from Karney,
 * Sampling exactly from the normal distribution, ACM TOMS 2016, algorithm D.
 */
export class DiscreteGaussian {
  readonly #deviation: number;
  readonly #seed: Uint8Array;
  readonly #words = new Uint32Array(WORDS_AT_ONCE);
  #taken = WORDS_AT_ONCE;
  #block = 0;

  /** `deviation` is σ, an integer below 2³². `seed` is 32 random bytes, and must never be reused. */
  constructor(deviation: number, seed: Uint8Array) {
    this.#deviation = deviation;
    this.#seed = seed;
  }

  next(): number {
    for (;;) {
      // |x| = k σ + j. Draw k with P ∝ exp(−k² / 2), then draw j uniformly and accept it with the remaining factor.
      let k = 0;
      while (this.#bernoulliExpHalf()) k++;
      if (!this.#all(k * (k - 1))) continue;
      const j = this.#below(this.#deviation);
      const isNegative = this.#below(2) === 0;
      if (isNegative && k === 0 && j === 0) continue;
      if (!this.#accepts(k, j)) continue;
      const size = k * this.#deviation + j;
      return isNegative ? -size : size;
    }
  }

  /** True with probability exp(−x (2k + x) / 2) for x = j / σ, by k + 1 trials with exponents of at most 1. */
  #accepts(k: number, j: number): boolean {
    for (let i = 0; i <= k; i++) {
      let step = 1;
      while (this.#below(step) === 0 && this.#below(this.#deviation) < j && this.#isBelowShare(k, j)) step++;
      if (step % 2 === 0) return false;
    }
    return true;
  }

  /** True with probability (2k + x) / (2k + 2). */
  #isBelowShare(k: number, j: number): boolean {
    const part = this.#below(2 * k + 2);
    return part < 2 * k || (part === 2 * k && this.#below(this.#deviation) < j);
  }

  #all(times: number): boolean {
    for (let i = 0; i < times; i++) if (!this.#bernoulliExpHalf()) return false;
    return true;
  }

  /** True with probability exp(−½), by von Neumann's method: the parity of the length of a run of ever rarer events. */
  #bernoulliExpHalf(): boolean {
    let step = 1;
    while (this.#below(2 * step) === 0) step++;
    return step % 2 === 1;
  }

  /** Uniform from 0 to `end` − 1. */
  #below(end: number): number {
    if (end === 1) return 0;
    // Rejection sampling avoids modulo bias.
    const shift = Math.clz32(end - 1);
    for (;;) {
      const word = this.#word() >>> shift;
      if (word < end) return word;
    }
  }

  #word(): number {
    if (this.#taken === WORDS_AT_ONCE) {
      const bytes = new Uint8Array(this.#words.buffer);
      chacha20(this.#seed, NONCE, ZEROS, bytes, this.#block);
      this.#block += WORDS_AT_ONCE / WORDS_PER_BLOCK;
      this.#taken = 0;
    }
    return this.#words[this.#taken++]!;
  }
}

const WORDS_AT_ONCE = 4_096;
const WORDS_PER_BLOCK = 16;
const NONCE = new Uint8Array(12);
const ZEROS = new Uint8Array(4 * WORDS_AT_ONCE);
