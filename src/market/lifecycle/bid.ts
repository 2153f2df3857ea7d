import type { Kind, Life } from './life.ts';

/** A bid is a provider's response to an order. It reserves the provider's islands while it is valid. */
export type BidState = 'open' | 'active' | 'lost';
export type BidEnd = 'expired' | 'withdrawn' | 'order-closed' | 'lease-closed';
export type BidLife = Life<BidState, BidEnd>;

export const BID: Kind<BidState, BidEnd> = {
  name: 'bid',
  ways: { open: ['active', 'lost'], active: [], lost: [] },
  ends: {
    expired: { said: 'it expired before it was accepted', fix: null },
    withdrawn: { said: 'its provider withdrew it', fix: null },
    'order-closed': { said: 'its order is closed', fix: null },
    'lease-closed': { said: 'its lease is over', fix: 'heliotrope ledger statement' },
  },
};
