import { expect, it } from 'vitest';
import { addUpMasks, areMany } from '../../src/coordinator/aggregation/mask-threads.ts';
import { addMasks, type Mask } from '../../src/privacy/secure-sum/masks.ts';

const masks = Array.from(
  { length: 5 },
  (_, i): Mask => ({ seed: new Uint8Array(32).fill(i + 1), sign: i % 2 === 0 ? 1 : -1 }),
);

it('masks that threads add up are the same as in one', async () => {
  const words = new Uint32Array(70_001);
  addMasks(words, masks);
  expect(await addUpMasks(masks, words.length)).toEqual(words);
});

it('a few masks are left to whoever adds up the updates', () => {
  expect([areMany(masks, 70_001), areMany(masks, 2 ** 28)]).toEqual([false, true]);
});
