import type { MaskedFragment } from '../../protocol/frame.ts';
import { wordsOf } from './fixed-point.ts';
import { addMasks, type Mask } from './masks.ts';

/**
 * Exact secure sums of integers, modulo 2⁶⁴ in two words each. Summing digits separately would reveal more than the
 * total. Runs store float32 tensors, so an integer is stored as a pair: the nearest float32 and the remainder.
 */

/** Each site's values are clamped to this magnitude, so that the sum cannot overflow. */
const MAX_MAGNITUDE = 2 ** 55;

/** Splits integers into float32 pairs. Exact up to 2⁴⁸. */
export function toPairs(numbers: Float64Array): Float32Array<ArrayBuffer> {
  const pairs = new Float32Array(2 * numbers.length);
  numbers.forEach((number, i) => {
    pairs[2 * i] = number;
    pairs[2 * i + 1] = number - pairs[2 * i]!;
  });
  return pairs;
}

export const fromPairs = (pairs: Float32Array): Float64Array<ArrayBuffer> =>
  Float64Array.from({ length: pairs.length / 2 }, (_, i) => pairs[2 * i]! + pairs[2 * i + 1]!);

/** @returns the masked payload, and the number of values that were clamped */
export function packWhole(
  pairs: Float32Array,
  masks: readonly Mask[],
): { readonly encoded: MaskedFragment; readonly clipped: number } {
  const words = new Uint32Array(wordsOf(pairs.length));
  const wide = wideOf(words);
  let clipped = 0;
  fromPairs(pairs).forEach((number, i) => {
    // Clamp non-finite values too, so that one site cannot fail the whole sum.
    const within = Math.abs(number) <= MAX_MAGNITUDE ? number : Math.sign(number) * MAX_MAGNITUDE || 0;
    if (within !== number) clipped++;
    wide[i] = BigInt(Math.round(within));
  });
  for (const mask of masks) addWideMask(wide, mask);
  return { encoded: { form: 'masked', codec: 'f32', payload: new Uint8Array(words.buffer) }, clipped };
}

/** Unmasks the sum of the contributors' payloads, given the masks that did not cancel, and returns it as pairs. */
export function openWhole(
  payloads: readonly (() => Uint8Array)[],
  elements: number,
  masks: readonly Mask[],
): Float32Array<ArrayBuffer> {
  const sum = wideOf(new Uint32Array(wordsOf(elements)));
  for (const payload of payloads) {
    const wide = wideOf(new Uint32Array(payload().slice().buffer));
    for (let i = 0; i < sum.length; i++) sum[i]! += wide[i]!;
  }
  for (const mask of masks) addWideMask(sum, mask);
  return toPairs(Float64Array.from(sum, (number) => Number(BigInt.asIntN(64, number))));
}

/** Views the words as 64-bit integers, without the last word (the unused weight). */
const wideOf = (words: Uint32Array<ArrayBuffer>): BigUint64Array<ArrayBuffer> =>
  new BigUint64Array(words.buffer, 0, (words.length - 1) / 2);

/** wide ← wide + sign · keystream. BigUint64Array wraps modulo 2⁶⁴. */
function addWideMask(wide: BigUint64Array, { seed, sign }: Mask): void {
  const stream = new Uint32Array(2 * wide.length);
  addMasks(stream, [{ seed, sign: 1 }]);
  const keys = new BigUint64Array(stream.buffer);
  for (let i = 0; i < wide.length; i++) {
    if (sign === 1) wide[i]! += keys[i]!;
    else wide[i]! -= keys[i]!;
  }
}
