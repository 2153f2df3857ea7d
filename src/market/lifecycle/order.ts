import type { Kind, Life } from './life.ts';

/** An order is a group's call for bids. It is open while islands are missing, and active once it is filled. */
export type OrderState = 'open' | 'active';
export type OrderEnd = 'not-filled' | 'group-paused' | 'group-closed' | 'hours-over' | 'leases-over';
export type OrderLife = Life<OrderState, OrderEnd>;

export const ORDER: Kind<OrderState, OrderEnd> = {
  name: 'order',
  ways: { open: ['active'], active: ['open'] },
  ends: {
    'not-filled': { said: 'no bid was accepted in time', fix: 'heliotrope market plan RUN.yaml' },
    'group-paused': { said: 'its group was paused', fix: 'heliotrope market resume GROUP' },
    'group-closed': { said: 'its group is closed', fix: null },
    'hours-over': { said: 'the requested hours are over', fix: null },
    'leases-over': {
      said: 'its leases have ended, and bidding was closed',
      fix: 'heliotrope market order RUN --budget CREDITS',
    },
  },
};
