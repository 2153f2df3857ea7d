import { availableParallelism } from 'node:os';
import { MASK_CHUNK, type Mask } from '../../exchange/privacy/secure-sum/masks.ts';
import { ThreadClient } from '../../util/threads.ts';

/** Below this many keystream words (about four seconds of work), threads are not worth starting. */
const MIN_WORDS = 2 ** 30;

/** Whether to sum the masks in threads. A large sum with dropouts has tens of thousands of masks. */
export const needsMaskThreads = (masks: readonly Mask[], words: number): boolean => masks.length * words >= MIN_WORDS;

/** Sums masks on all CPU cores, with one slice of the words per thread. */
export async function sumMasksInThreads(masks: readonly Mask[], words: number): Promise<Uint32Array> {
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
