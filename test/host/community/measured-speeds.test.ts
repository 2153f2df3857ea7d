import { expect, it } from 'vitest';
import { correctionOf, forOffer, withSamples } from '../../../src/host/community/measured-speeds.ts';
import type { Lease, Market } from '../../../src/market/core/model/state.ts';
import { speedFor } from '../../../src/market/core/model/terms.ts';
import { OFFER, WANTS } from '../../market/world.ts';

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

/** 100 s of offered work, which took and cost 150 s. */
const SLOW = {
  ...{ lease: 'lease', atS: 0, wants: WANTS, accelerator: OFFER.accelerator, tokensPerS: speedFor(OFFER, WANTS) },
  ...{ promisedS: 100, trainedS: 150, billedS: 150 },
};

it.each([
  ['a luckier speed test', 1.3],
  ['a speed test under load', 0.7],
])('predicts the bill for the same work after %s', (_, gain) => {
  const terms = { ...OFFER, flopPerS: gain * OFFER.flopPerS };
  const { cost } = correctionOf({} as Market, 'home', forOffer([SLOW], terms), speedFor(terms, WANTS));
  expect((cost * 100) / gain).toBeCloseTo(150);
});

it('does not price a large model by the bills of one that is a thousand times as fast', () => {
  expect(correctionOf({} as Market, 'home', [SLOW], SLOW.tokensPerS / 1_000).cost).toBeCloseTo(1, 2);
});

it('takes another GPU, or a speed test that is five times as fast, for new hardware', () => {
  expect(forOffer([SLOW], { ...OFFER, flopPerS: 5 * OFFER.flopPerS })).toEqual([SLOW]);
  expect(forOffer([SLOW], { ...OFFER, flopPerS: 2 * OFFER.flopPerS, accelerator: 'rtx-4090' })).toEqual([SLOW]);
});

it('does not count the hours that a machine has slept through as slow training', () => {
  const lease = {
    ...{ id: 'lease', life: { state: 'closed', end: 'hours-over', sinceS: 25_000 }, beganS: 0, islands: 1 },
    ...{ tokens: 60_000, tokensPerS: 100, billedMicro: 900, price: { perHourMicro: 3_600, perMTokensMicro: 0 } },
  };
  expect(withSamples([], [lease as unknown as Lease])).toMatchObject([{ promisedS: 600, trainedS: 900, wasCut: true }]);
});
