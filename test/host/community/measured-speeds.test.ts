import { expect, it } from 'vitest';
import { correctionOf, withSamples } from '../../../src/host/community/measured-speeds.ts';
import type { Lease, Market } from '../../../src/market/core/model/state.ts';

/** The correction after one lease that trained for 15 s at its offered speed. */
function correctionAfter(perHourMicro: number, billedMicro: number) {
  const lease = {
    ...{ id: 'lease', life: { state: 'closed', sinceS: 15 }, beganS: 0, islands: 1, tokens: 1_500, tokensPerS: 100 },
    ...{ billedMicro, price: { perHourMicro, perMTokensMicro: 0 } },
  };
  return correctionOf({} as Market, 'home', withSamples([], [lease as unknown as Lease]), 100);
}

it('learns that a machine bills twice the offered time', () => {
  expect(correctionAfter(240_000, 2_000).cost).toBe(2);
});

it.each([0, 1])('learns nothing from a bill that was rounded to %i micro-credits', (billedMicro) => {
  expect(correctionAfter(1, billedMicro)).toEqual({ cost: 1, time: 1 });
});
