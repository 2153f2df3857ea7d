import type { Kind, Life } from './life.ts';

/** A tenant's run on the market, with the credits set aside for it. */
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
      said: 'its credits were used up, and nobody added any in time',
      fix: 'heliotrope train --resume RUN --on market --budget CREDITS',
    },
    'tenant-silent': {
      said: 'its tenant was not heard of any more',
      fix: 'heliotrope train --resume RUN --on market --budget CREDITS',
    },
    'all-groups-closed': { said: 'all of its groups are closed', fix: null },
  },
};

/** The credits set aside for a deployment. */
export type EscrowState = 'open' | 'overdrawn';
export type EscrowEnd = 'deployment-closed';
export type EscrowLife = Life<EscrowState, EscrowEnd>;

export const ESCROW: Kind<EscrowState, EscrowEnd> = {
  name: 'escrow account',
  ways: { open: ['overdrawn'], overdrawn: ['open'] },
  ends: {
    'deployment-closed': { said: 'its deployment is over, and what was left went back to the tenant', fix: null },
  },
};
