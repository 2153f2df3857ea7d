import type { Kind, Life } from './life.ts';

/** A lease is an accepted bid: a provider's islands train for a tenant at a fixed price. */
export type LeaseState = 'active' | 'insufficient-funds';
export type LeaseEnd =
  | 'run-is-over'
  | 'closed-by-tenant'
  | 'closed-by-provider'
  | 'reclaimed'
  | 'hours-over'
  | 'group-paused'
  | 'overdrawn'
  | 'never-joined'
  | 'provider-silent'
  | 'false-work'
  | 'tenant-silent'
  | 'taken-over'
  | 'replaced';
export type LeaseLife = Life<LeaseState, LeaseEnd>;

export const LEASE: Kind<LeaseState, LeaseEnd> = {
  name: 'lease',
  ways: { active: ['insufficient-funds'], 'insufficient-funds': ['active'] },
  ends: {
    'run-is-over': { said: 'its run is over', fix: null },
    'closed-by-tenant': { said: 'its tenant closed it', fix: null },
    'closed-by-provider': { said: 'its provider closed it early', fix: null },
    reclaimed: { said: 'its provider reclaimed the machine after giving notice', fix: null },
    'hours-over': { said: 'the agreed hours are over', fix: null },
    'group-paused': { said: 'its tenant paused the group', fix: 'heliotrope market resume GROUP' },
    overdrawn: {
      said: 'the credits in escrow ran out',
      fix: 'heliotrope ledger deposit DEPLOYMENT CREDITS',
    },
    'never-joined': { said: 'none of its islands reached the run in time', fix: 'heliotrope doctor' },
    'provider-silent': { said: 'the market lost contact with its provider', fix: 'heliotrope provide --market URL' },
    'tenant-silent': { said: 'the market lost contact with its tenant', fix: null },
    'false-work': { said: 'its work failed verification', fix: 'heliotrope market lease ID' },
    'taken-over': { said: 'another tenant took it over', fix: null },
    replaced: { said: 'its island was not training, and the tenant accepted another bid', fix: null },
  },
};

/** Close reasons that count against the provider's reliability. */
export const BROKEN: ReadonlySet<LeaseEnd> = new Set([
  'closed-by-provider',
  'never-joined',
  'provider-silent',
  'false-work',
]);
