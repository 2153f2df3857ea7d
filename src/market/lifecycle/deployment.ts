import type { Kind, Life } from './life.ts';

/** A deployment is a tenant's run on the market, together with its escrow. */
export type DeploymentState = 'active';
export type DeploymentEnd = 'run-is-over' | 'closed-by-tenant' | 'overdrawn' | 'all-groups-closed' | 'tenant-silent';
export type DeploymentLife = Life<DeploymentState, DeploymentEnd>;

export const DEPLOYMENT: Kind<DeploymentState, DeploymentEnd> = {
  name: 'deployment',
  ways: { active: [] },
  ends: {
    'run-is-over': { said: 'its run is over', fix: 'heliotrope ledger statement' },
    'closed-by-tenant': { said: 'its tenant closed it', fix: null },
    overdrawn: {
      said: 'its credits ran out, and none were added in time',
      fix: 'heliotrope train --resume RUN --on market --budget CREDITS',
    },
    'tenant-silent': {
      said: 'the market lost contact with its tenant',
      fix: 'heliotrope train --resume RUN --on market --budget CREDITS',
    },
    'all-groups-closed': { said: 'all of its groups are closed', fix: null },
  },
};

/** The escrow account holds the credits reserved for a deployment. */
export type EscrowState = 'open' | 'overdrawn';
export type EscrowEnd = 'deployment-closed';
export type EscrowLife = Life<EscrowState, EscrowEnd>;

export const ESCROW: Kind<EscrowState, EscrowEnd> = {
  name: 'escrow account',
  ways: { open: ['overdrawn'], overdrawn: ['open'] },
  ends: {
    'deployment-closed': { said: 'its deployment has ended, and the remainder was refunded to the tenant', fix: null },
  },
};
