import { coverage, workingLeases } from '../matching/capacity.ts';
import { updateReputation } from '../matching/reputation.ts';
import { matchingProviders } from '../matching/screen.ts';
import {
  BID,
  type BidEnd,
  BROKEN,
  DEPLOYMENT,
  type DeploymentEnd,
  ESCROW,
  GROUP,
  type GroupEnd,
  LEASE,
  type LeaseEnd,
  ORDER,
  type OrderEnd,
} from '../model/lifecycles.ts';
import type { Bid, Deployment, Group, Lease, Order } from '../model/state.ts';
import type { Hours } from '../model/terms.ts';
import { closed, moved } from '../model/transitions.ts';
import { type MarketContext, recordEvent } from './context.ts';
import { coverWithheld, payHours, refundEscrow } from './escrow.ts';
import { recordLeaseEnd } from './registry.ts';

/** Cascading closure: a deployment closes its groups, a group its order, and an order its bids and leases. */

export function closeBid(context: MarketContext, bid: Bid, end: BidEnd): void {
  context.market.bids.set(bid.id, { ...bid, life: closed(BID, bid.id, bid.life, end, context.nowS) });
  recordEvent(context, 'bid-closed', bid.id, end);
}

/** Close reasons after which the order reopens for a replacement. */
const REPLACED: ReadonlySet<LeaseEnd> = new Set([...BROKEN, 'reclaimed', 'access-revoked']);

/** Reclaiming with less notice than this counts as a broken lease, whatever the bid said. */
const MIN_NOTICE_S = 60;

/** A provider silent for this long has missed two heartbeats: its agent polls at least every 8 s. */
const MISSED_HEARTBEATS_S = 18;

/** Whether the market also lost contact with a replaced provider. A tenant's report alone does not harm reputation. */
const hasVanished = ({ heardS, nowS }: MarketContext, provider: string, end: LeaseEnd): boolean =>
  end === 'replaced' && heardS(provider) < nowS - MISSED_HEARTBEATS_S;

/** Whether the closure counts against the provider. A run that no island ever joined is assumed unreachable. */
const isBroken = (context: MarketContext, { deployment, provider, life, noticeS }: Lease, end: LeaseEnd): boolean =>
  (BROKEN.has(end) || hasVanished(context, provider, end) || (end === 'reclaimed' && noticeS < MIN_NOTICE_S)) &&
  // A provider has no obligation to train while the tenant's escrow is overdrawn.
  (life.state === 'active' || end === 'false-work') &&
  (end !== 'never-joined' || context.market.leases.of(deployment).some(({ paidUntilS }) => paidUntilS !== null));

/** The provider gave up because its island kept crashing, which the run may have caused. */
const hasCrashed = ({ life, fault }: Lease): boolean =>
  life.state === 'closed' && life.end === 'closed-by-provider' && fault?.isOfMachine === false;

/**
 * A crash counts against a provider only once another has trained the run without one.
 * @returns the leases that count now because `ended` has closed
 */
function provenCrashes({ market }: MarketContext, ended: Lease): readonly Lease[] {
  const all = market.leases.of(ended.deployment).filter(({ life }) => life.state === 'closed');
  const isProven = (crash: Lease, among: readonly Lease[]): boolean =>
    among.some(({ provider, tokens, fault }) => provider !== crash.provider && tokens > 0 && fault === undefined);
  const earlier = all.filter(({ id }) => id !== ended.id);
  return all.filter(
    (each) => hasCrashed(each) && isProven(each, all) && (each.id === ended.id || !isProven(each, earlier)),
  );
}

export function closeLease(context: MarketContext, { id }: Lease, end: LeaseEnd): void {
  const { market, nowS } = context;
  // Reload the lease: closing another one may have overdrawn the escrow.
  const before = market.leases.get(id)!;
  const lease = payHours(context, before);
  market.leases.set(lease.id, { ...lease, premiumMicro: null, life: closed(LEASE, lease.id, lease.life, end, nowS) });
  recordEvent(context, 'lease-closed', lease.id, end);
  recordLeaseEnd(context, lease);
  const workedS = lease.paidUntilS === null ? 0 : nowS - lease.beganS;
  // Downloads and pauses are not billed, so they do not count as slow training either.
  const trainingS = Math.max(Math.min(1, workedS), workedS * lease.islands - (lease.idleS ?? 0));
  const ended = market.leases.get(id)!;
  for (const { provider } of provenCrashes(context, ended)) updateReputation(context, provider, { broken: 1 });
  const outcome = isBroken(context, before, end) ? { broken: 1 } : lease.tokens > 0 ? { kept: 1 } : {};
  updateReputation(context, lease.provider, {
    ...(!hasCrashed(ended) && outcome),
    tokens: lease.tokens,
    promisedTokens: lease.tokens > 0 ? trainingS * lease.tokensPerS : 0,
  });
  const bid = market.bids.get(lease.id);
  if (bid?.life.state === 'active') closeBid(context, bid, 'lease-closed');
  const order = market.orders.get(lease.order);
  if (order === undefined || order.life.state === 'closed') return;
  if (REPLACED.has(end)) reopen(context, order);
  else if (order.life.state === 'active' && !hasLeases(context, order)) closeOrder(context, order, 'leases-over');
}

const hasLeases = ({ market }: MarketContext, { id }: Order): boolean =>
  market.leases.of(id).some(({ life }) => life.state !== 'closed');

/** Reopens an order for bids, including from providers that appeared while it was full. */
export function reopen(context: MarketContext, order: Order): void {
  const { market, nowS } = context;
  const group = market.groups.get(order.group)!;
  const bidsUntilS = group.stands ? null : nowS + group.biddingS;
  const asked = matchingProviders(market, order.wants, nowS);
  const life = moved(ORDER, order.id, order.life, 'open', nowS);
  market.orders.set(order.id, { ...order, asked, bidsUntilS, reopenings: (order.reopenings ?? 0) + 1, life });
  recordEvent(context, 'order-open', order.id);
}

const isFilled = ({ market }: MarketContext, order: Order, hours: Hours | undefined): boolean =>
  coverage(workingLeases(market, order.id), hours).least >= order.wants.islands;

/** Ends bidding if the order has all its islands. */
export function fill(context: MarketContext, order: Order): void {
  if (isFilled(context, order, order.wants.hours)) settleOrder(context, order);
  else releaseNeedlessBids(context, order);
}

/**
 * An order stays open for the hours that its leases do not cover. A bid for covered hours cannot win, and would keep
 * its provider from other orders until it expires.
 */
export function releaseNeedlessBids(context: MarketContext, order: Order): void {
  for (const bid of context.market.bids.of(order.id)) {
    if (bid.life.state !== 'open') continue;
    // A bid without hours can win only if an island is missing before it expires.
    const { fromS, untilS } = bid.hours ?? { fromS: context.nowS, untilS: bid.validUntilS };
    const remaining = { fromS: Math.max(fromS, context.nowS), untilS };
    if (isFilled(context, order, remaining)) loseBid(context, bid);
  }
}

function loseBid(context: MarketContext, bid: Bid): void {
  context.market.bids.set(bid.id, { ...bid, life: moved(BID, bid.id, bid.life, 'lost', context.nowS) });
  recordEvent(context, 'bid-lost', bid.id);
}

/** Ends bidding with the current leases, and releases the islands of the losing bids. */
export function settleOrder(context: MarketContext, order: Order): void {
  const { market, nowS } = context;
  market.orders.set(order.id, { ...order, bidsUntilS: null, life: moved(ORDER, order.id, order.life, 'active', nowS) });
  recordEvent(context, 'order-active', order.id);
  for (const bid of market.bids.of(order.id)) if (bid.life.state === 'open') loseBid(context, bid);
}

const LEASE_END_BY_ORDER_END: Readonly<Record<OrderEnd, LeaseEnd>> = {
  'not-filled': 'hours-over',
  'group-paused': 'group-paused',
  'group-closed': 'closed-by-tenant',
  'hours-over': 'hours-over',
  'leases-over': 'hours-over',
};

/** @param leaseEnd the close reason for the order's leases, if it differs from the default */
export function closeOrder(
  context: MarketContext,
  order: Order,
  end: OrderEnd,
  leaseEnd = LEASE_END_BY_ORDER_END[end],
): void {
  const { market, nowS } = context;
  // Close the order first, so that closing its leases does not reopen it.
  market.orders.set(order.id, { ...order, bidsUntilS: null, life: closed(ORDER, order.id, order.life, end, nowS) });
  recordEvent(context, 'order-closed', order.id, end);
  for (const bid of market.bids.of(order.id)) if (bid.life.state === 'open') closeBid(context, bid, 'order-closed');
  for (const lease of market.leases.of(order.id))
    if (lease.life.state !== 'closed') closeLease(context, lease, leaseEnd);
  const group = market.groups.get(order.group);
  if (group === undefined || group.life.state === 'closed') return;
  if (end === 'not-filled' || end === 'hours-over' || end === 'leases-over') closeGroup(context, group, end);
}

export const orderOf = ({ market }: MarketContext, { id }: Group): Order | undefined =>
  market.orders.of(id).find(({ life }) => life.state !== 'closed');

export function closeGroup(context: MarketContext, group: Group, end: GroupEnd, leaseEnd?: LeaseEnd): void {
  const { market, nowS } = context;
  market.groups.set(group.id, { ...group, life: closed(GROUP, group.id, group.life, end, nowS) });
  recordEvent(context, 'group-closed', group.id, end);
  const order = orderOf(context, group);
  if (order !== undefined) closeOrder(context, order, 'group-closed', leaseEnd);
  const deployment = market.deployments.get(group.deployment)!;
  if (deployment.life.state === 'closed') return;
  if (market.groups.of(deployment.id).every(({ life }) => life.state === 'closed'))
    closeDeployment(context, deployment, 'all-groups-closed');
}

const LEASE_END_BY_DEPLOYMENT_END: Readonly<Record<DeploymentEnd, LeaseEnd>> = {
  'run-is-over': 'run-is-over',
  'closed-by-tenant': 'closed-by-tenant',
  overdrawn: 'overdrawn',
  'all-groups-closed': 'closed-by-tenant',
  'tenant-silent': 'tenant-silent',
};

export function closeDeployment(context: MarketContext, { id }: Deployment, end: DeploymentEnd): void {
  const { market, nowS } = context;
  const now = (): Deployment => market.deployments.get(id)!;
  market.deployments.set(id, { ...now(), life: closed(DEPLOYMENT, id, now().life, end, nowS) });
  recordEvent(context, 'deployment-closed', id, end);
  for (const group of market.groups.of(id))
    if (group.life.state !== 'closed')
      closeGroup(context, group, 'deployment-closed', LEASE_END_BY_DEPLOYMENT_END[end]);
  market.deployments.set(id, {
    ...now(),
    closesAtS: null,
    escrow: closed(ESCROW, id, now().escrow, 'deployment-closed', nowS),
  });
  if (end === 'overdrawn') updateReputation(context, now().tenant, { wronged: 1 });
  coverWithheld(context, now());
  refundEscrow(context, now(), 'closed');
}
