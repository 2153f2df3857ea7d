import type { Kind, Life } from './life.ts';

/** A provider's answer to an order. It keeps his islands free for as long as it is valid. */
export type BidState = 'open' | 'active' | 'lost';
export type BidEnd = 'expired' | 'withdrawn' | 'order-closed' | 'lease-closed';
export type BidLife = Life<BidState, BidEnd>;

export const BID: Kind<BidState, BidEnd> = {
  name: 'bid',
  ways: { open: ['active', 'lost'], active: [], lost: [] },
  ends: {
    expired: { said: 'it was not accepted while it was valid', fix: null },
    withdrawn: { said: 'its provider took it back', fix: null },
    'order-closed': { said: 'its order is closed', fix: null },
    'lease-closed': { said: 'its lease is over', fix: 'heliotrope ledger statement' },
  },
};
