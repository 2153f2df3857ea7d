import { expect, it } from 'vitest';
import { needsMaskThreads, sumMasksInThreads } from '../../../src/coordinator/aggregation/mask-threads.ts';
import { addMasks, type Mask } from '../../../src/exchange/privacy/secure-sum/masks.ts';

const masks = Array.from(
  { length: 5 },
  (_, i): Mask => ({ seed: new Uint8Array(32).fill(i + 1), sign: i % 2 === 0 ? 1 : -1 }),
);

it('summing masks in threads gives the same result as in one thread', async () => {
  const words = new Uint32Array(70_001);
  addMasks(words, masks);
  expect(await sumMasksInThreads(masks, words.length)).toEqual(words);
});

it('few masks are summed without extra threads', () => {
  expect([needsMaskThreads(masks, 70_001), needsMaskThreads(masks, 2 ** 28)]).toEqual([false, true]);
});
