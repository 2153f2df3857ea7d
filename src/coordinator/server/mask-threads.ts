import { availableParallelism } from 'node:os';
import { MASK_CHUNK, type Mask } from '../../privacy/secure-sum/masks.ts';
import { ThreadClient } from '../../util/threads.ts';

/** Below so many words of keystream, about four seconds, threads are not worth starting. */
const LEAST_WORDS = 2 ** 30;

/** In a large sum of which sites have vanished they are tens of thousands. */
export const areMany = (masks: readonly Mask[], words: number): boolean => masks.length * words >= LEAST_WORDS;

/** Adds up masks on all cores: each thread has its part of the words. */
export async function addUpMasks(masks: readonly Mask[], words: number): Promise<Uint32Array> {
  const each = MASK_CHUNK * Math.ceil(words / MASK_CHUNK / availableParallelism());
  const sum = new Uint32Array(words);
  const threads = Array.from(
    { length: Math.ceil(words / each) },
    () => new ThreadClient(new URL('./mask-thread', import.meta.url), 'masks'),
  );
  try {
    await Promise.all(
      threads.map(async (thread, i) => {
        const begin = each * i;
        sum.set(await thread.call<Uint32Array>('addUp', [masks, begin, Math.min(each, words - begin)]), begin);
      }),
    );
  } finally {
    await Promise.all(threads.map((thread) => thread.end()));
  }
  return sum;
}
