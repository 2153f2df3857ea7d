import type { Lifecycle, LifecycleSpec } from './transitions.ts';

/** A deployment is a tenant's run on the market, together with its escrow. */
export type DeploymentState = 'active';
export type DeploymentEnd = 'run-is-over' | 'closed-by-tenant' | 'overdrawn' | 'all-groups-closed' | 'tenant-silent';
export type DeploymentLife = Lifecycle<DeploymentState, DeploymentEnd>;

export const DEPLOYMENT: LifecycleSpec<DeploymentState, DeploymentEnd> = {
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
export type EscrowLife = Lifecycle<EscrowState, EscrowEnd>;

export const ESCROW: LifecycleSpec<EscrowState, EscrowEnd> = {
  name: 'escrow account',
  ways: { open: ['overdrawn'], overdrawn: ['open'] },
  ends: {
    'deployment-closed': { said: 'its deployment has ended, and the remainder was refunded to the tenant', fix: null },
  },
};

/** A group is a deployment's request for islands with the same requirements. */
export type GroupState = 'open' | 'paused' | 'insufficient-funds';
export type GroupEnd = 'deployment-closed' | 'closed-by-tenant' | 'not-filled' | 'hours-over' | 'leases-over';
export type GroupLife = Lifecycle<GroupState, GroupEnd>;

export const GROUP: LifecycleSpec<GroupState, GroupEnd> = {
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

/** An order is a group's call for bids. It is open while islands are missing, and active once it is filled. */
export type OrderState = 'open' | 'active';
export type OrderEnd = 'not-filled' | 'group-paused' | 'group-closed' | 'hours-over' | 'leases-over';
export type OrderLife = Lifecycle<OrderState, OrderEnd>;

export const ORDER: LifecycleSpec<OrderState, OrderEnd> = {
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

/** A bid is a provider's response to an order. It reserves the provider's islands while it is valid. */
export type BidState = 'open' | 'active' | 'lost';
export type BidEnd = 'expired' | 'withdrawn' | 'order-closed' | 'lease-closed' | 'access-revoked';
export type BidLife = Lifecycle<BidState, BidEnd>;

export const BID: LifecycleSpec<BidState, BidEnd> = {
  name: 'bid',
  ways: { open: ['active', 'lost'], active: [], lost: [] },
  ends: {
    expired: { said: 'it expired before it was accepted', fix: null },
    'access-revoked': { said: 'the operator no longer allows its machine to run this order', fix: null },
    withdrawn: { said: 'its provider withdrew it', fix: null },
    'order-closed': { said: 'its order is closed', fix: null },
    'lease-closed': { said: 'its lease is over', fix: 'heliotrope ledger statement' },
  },
};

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
  | 'access-revoked'
  | 'replaced';
export type LeaseLife = Lifecycle<LeaseState, LeaseEnd>;

export const LEASE: LifecycleSpec<LeaseState, LeaseEnd> = {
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
    'access-revoked': { said: 'the operator no longer allows its machine to train this run', fix: null },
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

/** A payment holds the credits for merged work until the tenant confirms it or the objection period ends. */
export type PaymentState = 'pending' | 'objected' | 'disputed';
export type PaymentEnd = 'paid' | 'found-false' | 'forfeited' | 'decided-against';
export type PaymentLife = Lifecycle<PaymentState, PaymentEnd>;

export const PAYMENT: LifecycleSpec<PaymentState, PaymentEnd> = {
  name: 'payment',
  ways: { pending: ['objected'], objected: ['disputed'], disputed: [] },
  ends: {
    paid: { said: 'it was paid', fix: null },
    'found-false': {
      said: 'the work failed verification, and the provider did not dispute the objection',
      fix: null,
    },
    forfeited: { said: 'a verification challenge was not answered, and the provider did not dispute it', fix: null },
    'decided-against': { said: 'the operator decided against the provider', fix: null },
  },
};
