import type { Kind, Life } from './life.ts';

/** A group is a deployment's request for islands with the same requirements. */
export type GroupState = 'open' | 'paused' | 'insufficient-funds';
export type GroupEnd = 'deployment-closed' | 'closed-by-tenant' | 'not-filled' | 'hours-over' | 'leases-over';
export type GroupLife = Life<GroupState, GroupEnd>;

export const GROUP: Kind<GroupState, GroupEnd> = {
  name: 'group',
  ways: {
    open: ['paused', 'insufficient-funds'],
    paused: ['open'],
    'insufficient-funds': ['open', 'paused'],
  },
  ends: {
    'deployment-closed': { said: 'its deployment is closed', fix: null },
    'closed-by-tenant': { said: 'its tenant closed it', fix: null },
    'not-filled': {
      said: 'no matching offer arrived in time',
      fix: 'heliotrope market plan RUN.yaml',
    },
    'hours-over': { said: 'the requested hours are over', fix: null },
    'leases-over': { said: 'its leases are over', fix: null },
  },
};
