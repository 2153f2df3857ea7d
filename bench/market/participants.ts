import type { Command } from '../../src/market/core/model/commands.ts';
import type { OfferTerms } from '../../src/market/core/model/terms.ts';
import { bidTerms, OFFER } from '../../test/market/world.ts';

/** Participant keys, offers, orders and bids for the market benchmarks. */
export const keyOf = (kind: string, i: number): string => `${kind}${i}-`.padEnd(43, 'x');

/** @param speed 0 to 1 @param price 0 to 1 */
export const offerOf = (speed: number, price: number): OfferTerms => ({
  ...OFFER,
  islands: 1,
  flopPerS: Math.round(1e9 * (0.5 + speed)),
  perHourMicro: Math.round(100_000 * (0.5 + price)),
});

export const orderFor = (run: number, tokensPerS: number, islands: number): Command => ({
  kind: 'deploy',
  run: { id: `run-${run}`, host: keyOf('h', run) },
  depositMicro: 1e6,
  whenOverdrawn: 'pause',
  groups: [{ wants: { islands, flopPerToken: 1e6, tokensPerS }, biddingS: 600, stands: true }],
});

export const bidFor = (order: string): Command => ({ kind: 'bid', bid: bidTerms(order, { validS: 600 }) });
