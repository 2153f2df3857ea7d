import { expect, it } from 'vitest';
import { acceptanceNote, isAffordable, isPaidByWork } from '../../../src/market/agents/bid-text.ts';

it('a bid that would exhaust the budget within five minutes is not affordable', () => {
  const bid = { islands: 2, perMTokensMicro: 1e6, tokensPerS: 1_000 };
  expect([isAffordable(bid, 600_000), isAffordable(bid, 599_999)]).toEqual([true, false]);
});

it('a bid with a fixed hourly price is only accepted manually', () => {
  const bid = { id: 'b', price: { perMTokensMicro: 0, perHourMicro: 2_000_000 } };
  expect(isPaidByWork(bid)).toBe(false);
  expect(acceptanceNote(bid, true, false)).toBe(
    '; it also charges 2 credits per island-hour, even when idle, so it is not accepted',
  );
  expect(acceptanceNote(bid, false, false)).toMatch(/even when idle; to accept it: heliotrope market accept b$/);
});
