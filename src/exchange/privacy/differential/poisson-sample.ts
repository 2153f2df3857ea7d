import type { RandomBytes } from './grid-noise.ts';

/**
 * Poisson sampling: includes each of `count` examples independently with the same probability, so batch sizes vary. The
 * privacy accountant assumes exactly this, and that the sample stays secret.
 *
 * @param chance probability in units of 2⁻³²; an integer, so that the accountant uses the exact value
 */
export function poissonSample(count: number, chance: number, random: RandomBytes): readonly number[] {
  const drawn: number[] = [];
  const words = new Uint32Array(Math.min(count, WORDS_AT_ONCE));
  for (let begin = 0; begin < count; begin += words.length) {
    random(new Uint8Array(words.buffer));
    const end = Math.min(words.length, count - begin);
    for (let i = 0; i < end; i++) if (words[i]! < chance) drawn.push(begin + i);
  }
  return drawn;
}
/** 64 KiB, the most that Web Crypto returns per call. */
const WORDS_AT_ONCE = 2 ** 14;

/** The sampling probability, in units of 2⁻³², for a mean batch size of `expected`. At most 1. */
export const chanceOf = (expected: number, count: number): number =>
  Math.round(2 ** 32 * Math.min(1, expected / count));
