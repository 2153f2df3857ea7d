import type { NumberCodecName } from '../protocol/codec-names.ts';
import { BLOCK } from './codecs/codec.ts';
import { addChunk, squaresOf } from './codecs/index.ts';
import { cutNumbers, readNumbers } from './codecs/numbers.ts';

/**
 * Splits a merge's sum into chunks that different islands compute (reduce-scatter). Chunks align with codec blocks, so
 * they decode bit-identically to the whole fragment.
 */

export const chunkCount = (elements: number, islands: number): number => Math.min(islands, Math.ceil(elements / BLOCK));

/** Element range [begin, end) of a chunk. */
export function chunkBounds(
  elements: number,
  count: number,
  chunk: number,
): { readonly begin: number; readonly end: number } {
  const blocks = Math.ceil(elements / BLOCK);
  const from = (index: number): number => Math.min(elements, BLOCK * Math.floor((index * blocks) / count));
  return { begin: from(chunk), end: from(chunk + 1) };
}

/** Splits an encoded update into `count` chunks, each with its squared norm. */
export function cutIntoChunks(
  codec: NumberCodecName,
  elements: number,
  payload: Uint8Array,
  count: number,
): readonly { readonly payload: Uint8Array<ArrayBuffer>; readonly squares: number }[] {
  return Array.from({ length: count }, (_, chunk) => {
    const { begin, end } = chunkBounds(elements, count, chunk);
    const cut = cutNumbers(codec, elements, payload, begin, end);
    return { payload: cut, squares: squaresIn(codec, end - begin, cut) };
  });
}

/** Squared L2 norm of a payload. @throws HelioError HELIO-4004 if its size is wrong */
export function squaresIn(codec: NumberCodecName, elements: number, payload: Uint8Array): number {
  let squares = 0;
  readNumbers(codec, elements, payload, (numbers) => {
    squares += squaresOf(numbers);
  });
  return squares;
}

/** sum ← sum + scale · payload. */
export function addPayload(sum: Float32Array, codec: NumberCodecName, payload: Uint8Array, scale: number): void {
  readNumbers(codec, sum.length, payload, (numbers, offset) => addChunk(sum, numbers, offset, scale));
}
