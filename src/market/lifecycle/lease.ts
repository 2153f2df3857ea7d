import type { Kind, Life } from './life.ts';

/** Islands of a provider that train for a tenant, at a fixed price. */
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
    'closed-by-provider': { said: 'its provider closed it before its time', fix: null },
    reclaimed: { said: 'its provider needed the machine, and had said so in time', fix: null },
    'hours-over': { said: 'the hours that were agreed are over', fix: null },
    'group-paused': { said: 'its tenant paused the group', fix: 'heliotrope market resume GROUP' },
    overdrawn: {
      said: 'the credits that were set aside are used up',
      fix: 'heliotrope ledger deposit DEPLOYMENT CREDITS',
    },
    'never-joined': { said: 'none of its islands reached the run in time', fix: 'heliotrope doctor' },
    'provider-silent': { said: 'its provider was not heard of any more', fix: 'heliotrope provide --market URL' },
    'tenant-silent': { said: 'its tenant was not heard of any more', fix: null },
    'false-work': { said: 'a check found work that was not done', fix: 'heliotrope market lease ID' },
    'taken-over': { said: 'another tenant took it over', fix: null },
    replaced: { said: 'its island was not training, and the tenant accepted another bid', fix: null },
  },
};

/** Ends that count against a provider: he had promised otherwise. */
export const BROKEN: ReadonlySet<LeaseEnd> = new Set([
  'closed-by-provider',
  'never-joined',
  'provider-silent',
  'false-work',
]);
