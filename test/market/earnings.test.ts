import { expect, it } from 'vitest';
import { earningsOf } from '../../src/market/core/matching/earnings.ts';

it('daily earnings are utilization times the market price, minus electricity', () => {
  const prices = [400_000, 100_000, 200_000, 300_000, 500_000];
  const machine = { hours: 10, powerW: 200, kWhMicro: 300_000 };
  // Including the new one, two of four islands are rented: five hours at 0.3 credits, minus 0.06 per hour for power.
  expect(earningsOf(prices, { offered: 3, rented: 2 }, machine)).toEqual({
    rented: 0.5,
    dayMicro: [700_000, 1_200_000, 1_700_000],
    mostMicro: 2_400_000,
  });
  expect(earningsOf([], { offered: 0, rented: 0 }, machine)).toBeUndefined();
});
