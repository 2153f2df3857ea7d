import { BID, type BidEnd } from '../lifecycle/bid.ts';
import { DEPLOYMENT, type DeploymentEnd, ESCROW } from '../lifecycle/deployment.ts';
import { GROUP, type GroupEnd } from '../lifecycle/group.ts';
import { isStalled } from '../lifecycle/health.ts';
import { BROKEN, LEASE, type LeaseEnd } from '../lifecycle/lease.ts';
import { closed, moved } from '../lifecycle/life.ts';
import { ORDER, type OrderEnd } from '../lifecycle/order.ts';
import { whoFits } from '../matching/screen.ts';
import type { Bid, Deployment, Group, Lease, Market, Order } from '../state.ts';
import type { Hours } from '../terms.ts';
import { type Desk, note } from './context.ts';
import { type Block, coverage } from './coverage.ts';
import { payHours, returnRest } from './money.ts';
import { count } from './reputation.ts';

/** How one end brings others: of a deployment its groups', of a group its order's, of an order its bids' and leases'. */

export function closeBid(desk: Desk, bid: Bid, end: BidEnd): void {
  desk.market.bids.set(bid.id, { ...bid, life: closed(BID, bid.id, bid.life, end, desk.nowS) });
  note(desk, 'bid-closed', bid.id, end);
}

/** Ends after which an order looks for somebody else. */
const REPLACED: ReadonlySet<LeaseEnd> = new Set([...BROKEN, 'reclaimed']);

/** Whoever takes his machine back sooner than that has told nobody in time, whatever his terms said. */
const LEAST_NOTICE_S = 60;

/** A provider's agent is heard every 8 s at least. */
const MISSED_HEARTBEATS_S = 18;

/** A replacement rests on the tenant's word. It counts against the provider only if the market has lost contact as well. */
const hasVanished = ({ heardS, nowS }: Desk, provider: string, end: LeaseEnd): boolean =>
  end === 'replaced' && heardS(provider) < nowS - MISSED_HEARTBEATS_S;

/** Where none of a run's islands ever came, it is the run that cannot be reached. */
const isBroken = (desk: Desk, { deployment, provider, life, noticeS }: Lease, end: LeaseEnd): boolean =>
  (BROKEN.has(end) || hasVanished(desk, provider, end) || (end === 'reclaimed' && noticeS < LEAST_NOTICE_S)) &&
  // Whoever is not paid promised nothing.
  (life.state === 'active' || end === 'false-work') &&
  (end !== 'never-joined' || desk.market.leases.of(deployment).some(({ paidUntilS }) => paidUntilS !== null));

export function closeLease(desk: Desk, { id }: Lease, end: LeaseEnd): void {
  const { market, nowS } = desk;
  // The end of another one may have used up the credits.
  const before = market.leases.get(id)!;
  const lease = payHours(desk, before);
  market.leases.set(lease.id, { ...lease, premiumMicro: null, life: closed(LEASE, lease.id, lease.life, end, nowS) });
  note(desk, 'lease-closed', lease.id, end);
  const workedS = lease.paidUntilS === null ? 0 : nowS - lease.beganS;
  count(desk, lease.provider, {
    ...(isBroken(desk, before, end) ? { broken: 1 } : lease.tokens > 0 ? { kept: 1 } : {}),
    tokens: lease.tokens,
    promisedTokens: lease.tokens > 0 ? workedS * lease.tokensPerS * lease.islands : 0,
  });
  const bid = market.bids.get(lease.id);
  if (bid?.life.state === 'active') closeBid(desk, bid, 'lease-closed');
  const order = market.orders.get(lease.order);
  if (order === undefined || order.life.state === 'closed') return;
  if (REPLACED.has(end)) reopen(desk, order);
  else if (order.life.state === 'active' && !hasLeases(desk, order)) closeOrder(desk, order, 'leases-over');
}

const hasLeases = ({ market }: Desk, { id }: Order): boolean =>
  market.leases.of(id).some(({ life }) => life.state !== 'closed');

/** Islands that an order can still take in all of some hours. */
export const roomOf = ({ market }: Pick<Desk, 'market'>, { id, wants }: Order, hours: Hours | undefined): number =>
  wants.islands - coverage(workingLeases(market, id), hours).most;

/** Islands that an order still lacks: where it names its hours, in any of them, as several may share these. */
export function missingOf({ market }: Pick<Desk, 'market'>, { id, wants }: Order): number {
  const { least, most } = coverage(workingLeases(market, id), wants.hours);
  return wants.islands - (wants.hours === undefined ? most : least);
}

export const openLeases = ({ leases }: Market, order: string): readonly Lease[] =>
  leases.of(order).filter(({ life }) => life.state !== 'closed');

/** A stalled lease leaves its place open for a replacement. */
const workingLeases = (market: Market, order: string): readonly Lease[] =>
  openLeases(market, order).filter((lease) => !isStalled(lease));

/** Takes bids again, as islands are missing; also of those who came while it was full. */
export function reopen(desk: Desk, order: Order): void {
  const { market, nowS } = desk;
  const group = market.groups.get(order.group)!;
  const bidsUntilS = group.stands ? null : nowS + group.biddingS;
  const asked = whoFits(market, order.wants, nowS);
  const life = moved(ORDER, order.id, order.life, 'open', nowS);
  market.orders.set(order.id, { ...order, asked, bidsUntilS, reopenings: (order.reopenings ?? 0) + 1, life });
  note(desk, 'order-open', order.id);
}

/** An order that has all islands takes no more bids. */
export function fill(desk: Desk, order: Order): void {
  if (coverage(workingLeases(desk.market, order.id), order.wants.hours).least < order.wants.islands) return;
  settleOrder(desk, order);
}

/** From now on it lives by the leases that it has: those who lost are free at once. */
export function settleOrder(desk: Desk, order: Order): void {
  const { market, nowS } = desk;
  market.orders.set(order.id, { ...order, bidsUntilS: null, life: moved(ORDER, order.id, order.life, 'active', nowS) });
  note(desk, 'order-active', order.id);
  for (const bid of market.bids.of(order.id))
    if (bid.life.state === 'open') {
      market.bids.set(bid.id, { ...bid, life: moved(BID, bid.id, bid.life, 'lost', nowS) });
      note(desk, 'bid-lost', bid.id);
    }
}

const OF_ORDER: Readonly<Record<OrderEnd, LeaseEnd>> = {
  'not-filled': 'hours-over',
  'group-paused': 'group-paused',
  'group-closed': 'closed-by-tenant',
  'hours-over': 'hours-over',
  'leases-over': 'hours-over',
};

/** @param leaseEnd what its leases are told, where that is another reason than the order's own */
export function closeOrder(desk: Desk, order: Order, end: OrderEnd, leaseEnd = OF_ORDER[end]): void {
  const { market, nowS } = desk;
  // First the order, so that the end of a lease does not open it again.
  market.orders.set(order.id, { ...order, bidsUntilS: null, life: closed(ORDER, order.id, order.life, end, nowS) });
  note(desk, 'order-closed', order.id, end);
  for (const bid of market.bids.of(order.id)) if (bid.life.state === 'open') closeBid(desk, bid, 'order-closed');
  for (const lease of market.leases.of(order.id)) if (lease.life.state !== 'closed') closeLease(desk, lease, leaseEnd);
  const group = market.groups.get(order.group);
  if (group === undefined || group.life.state === 'closed') return;
  if (end === 'not-filled' || end === 'hours-over' || end === 'leases-over') closeGroup(desk, group, end);
}

export const orderOf = ({ market }: Desk, { id }: Group): Order | undefined =>
  market.orders.of(id).find(({ life }) => life.state !== 'closed');

export function closeGroup(desk: Desk, group: Group, end: GroupEnd, leaseEnd?: LeaseEnd): void {
  const { market, nowS } = desk;
  market.groups.set(group.id, { ...group, life: closed(GROUP, group.id, group.life, end, nowS) });
  note(desk, 'group-closed', group.id, end);
  const order = orderOf(desk, group);
  if (order !== undefined) closeOrder(desk, order, 'group-closed', leaseEnd);
  const deployment = market.deployments.get(group.deployment)!;
  if (deployment.life.state === 'closed') return;
  if (market.groups.of(deployment.id).every(({ life }) => life.state === 'closed'))
    closeDeployment(desk, deployment, 'all-groups-closed');
}

const OF_DEPLOYMENT: Readonly<Record<DeploymentEnd, LeaseEnd>> = {
  'run-is-over': 'run-is-over',
  'closed-by-tenant': 'closed-by-tenant',
  overdrawn: 'overdrawn',
  'all-groups-closed': 'closed-by-tenant',
  'tenant-silent': 'tenant-silent',
};

export function closeDeployment(desk: Desk, { id }: Deployment, end: DeploymentEnd): void {
  const { market, nowS } = desk;
  const now = (): Deployment => market.deployments.get(id)!;
  market.deployments.set(id, { ...now(), life: closed(DEPLOYMENT, id, now().life, end, nowS) });
  note(desk, 'deployment-closed', id, end);
  for (const group of market.groups.of(id))
    if (group.life.state !== 'closed') closeGroup(desk, group, 'deployment-closed', OF_DEPLOYMENT[end]);
  market.deployments.set(id, {
    ...now(),
    closesAtS: null,
    escrow: closed(ESCROW, id, now().escrow, 'deployment-closed', nowS),
  });
  if (end === 'overdrawn') count(desk, now().tenant, { wronged: 1 });
  returnRest(desk, now(), 'closed');
}

/** Whether a provider has so many islands free for some hours: bids and leases keep them. */
export function freeIslandsOf({ market }: Pick<Desk, 'market'>, provider: string, hours: Bid['hours']): number {
  const offered = market.offers.get(provider)?.terms.islands ?? 0;
  return offered - coverage(takenOf(market, provider), hours).most;
}

/** Islands of a provider that bids and leases keep. */
export const takenOf = (market: Market, provider: string): readonly Block[] => [
  ...market.bids
    .of(provider)
    .flatMap((bid) =>
      bid.provider === provider && bid.life.state === 'open' ? [{ islands: bid.terms.islands, hours: bid.hours }] : [],
    ),
  ...market.leases.of(provider).filter((lease) => lease.provider === provider && lease.life.state !== 'closed'),
];
