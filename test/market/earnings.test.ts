import { expect, it } from 'vitest';
import { earningsOf } from '../../src/market/core/matching/earnings.ts';

it('a day brings what is rented of it, at the prices that others ask, less the power', () => {
  const prices = [400_000, 100_000, 200_000, 300_000, 500_000];
  const machine = { hours: 10, powerW: 200, kWhMicro: 300_000 };
  // With his there are four islands, and two are rented: five hours at 0.3 credits, and 0.06 for power in each.
  expect(earningsOf(prices, { offered: 3, rented: 2 }, machine)).toEqual({
    rented: 0.5,
    dayMicro: [700_000, 1_200_000, 1_700_000],
    mostMicro: 2_400_000,
  });
  expect(earningsOf([], { offered: 0, rented: 0 }, machine)).toBeUndefined();
});
