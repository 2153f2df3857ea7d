/** Timeouts, periodic billing and pruning. */

import { pruneTransfers } from '../ledger/ledger.ts';
import type { Table } from '../ledger/table.ts';
import { openLeases } from '../matching/capacity.ts';
import { AUDIT_VALID_S } from '../matching/reputation.ts';
import { isStalled } from '../model/health.ts';
import type { Lease, Market, Offer } from '../model/state.ts';
import { closeBid, closeDeployment, closeLease, closeOrder, settleOrder } from './closing.ts';
import { type MarketContext, recordEvent } from './context.ts';
import { payHours } from './escrow.ts';
import { end } from './payments.ts';
import { matchOffer } from './provider.ts';
import { pruneRegistry } from './registry.ts';

/** A lease is closed if its islands have not joined within this time. */
const JOIN_TIMEOUT_S = 900;
/** Heartbeat timeout of a tenant. It is long enough for the tenant to restart and resume its run. */
const TENANT_TIMEOUT_S = 900;
const BILLING_INTERVAL_S = 600;
/** How long closed objects stay visible. The journal keeps them permanently. */
export const RETENTION_S = 86_400;

/** Applies all timeouts and payments that are due. */
export function passTime(context: MarketContext): void {
  const { market, nowS, heardS } = context;
  // Remove the offers of unresponsive providers. A provider that returns publishes its offer again.
  for (const [provider, offer] of [...market.offers.entries()])
    if (heardS(provider) < nowS - market.rules.silentS) {
      market.offers.delete(provider);
      if (hasLaterWindow(offer, nowS)) market.absentOffers.set(provider, offer);
      recordEvent(context, 'offer-gone', provider, 'silent');
    } else if (offer.terms.windows.some(({ fromS }) => offer.updatedS < fromS && fromS <= nowS))
      matchOffer(context, offer);
  for (const [provider] of [...market.heldOffers.entries()])
    if (heardS(provider) < nowS - market.rules.silentS) market.heldOffers.delete(provider);
  for (const bid of market.bids.of('open')) if (bid.validUntilS <= nowS) closeBid(context, bid, 'expired');
  for (const order of [...market.orders.of('open'), ...market.orders.of('active')]) {
    const isOver = order.wants.hours !== undefined && order.wants.hours.untilS <= nowS;
    if (isOver) closeOrder(context, order, 'hours-over');
    else if (order.life.state === 'open' && order.bidsUntilS !== null && order.bidsUntilS <= nowS) {
      const leases = openLeases(market, order.id);
      // An order stays open for bids while one of its leases is stalled, so that a replacement can be found.
      if (leases.some(isStalled)) continue;
      // The order's unfilled islands are cancelled; its existing leases continue.
      if (leases.length > 0) settleOrder(context, order);
      else closeOrder(context, order, 'not-filled');
    }
  }
  for (const id of [...market.leases.of('active'), ...market.leases.of('insufficient-funds')].map((each) => each.id))
    advanceLease(context, id);
  for (const payment of market.payments.of('pending')) if (payment.dueAtS <= nowS) end(context, payment, 'paid');
  for (const payment of market.payments.of('objected'))
    if (payment.dueAtS <= nowS) end(context, payment, payment.isForfeited ? 'forfeited' : 'found-false');
  for (const deployment of market.deployments.of('active'))
    if (deployment.closesAtS !== null && deployment.closesAtS <= nowS)
      closeDeployment(context, deployment, 'overdrawn');
    else if (heardS(deployment.tenant) < nowS - TENANT_TIMEOUT_S) closeDeployment(context, deployment, 'tenant-silent');
}

const hasLaterWindow = ({ terms }: Offer, nowS: number): boolean => terms.windows.some(({ fromS }) => fromS > nowS);

function advanceLease(context: MarketContext, id: string): void {
  const { market, nowS, heardS } = context;
  const lease = market.leases.get(id)!;
  if (lease.life.state === 'closed') return;
  if (lease.hours !== undefined && lease.hours.untilS <= nowS) closeLease(context, lease, 'hours-over');
  else if (lease.reclaimedAtS !== null && lease.reclaimedAtS <= nowS) closeLease(context, lease, 'reclaimed');
  else if (lease.beganS <= nowS && heardS(lease.provider) < nowS - market.rules.silentS)
    closeLease(context, lease, 'provider-silent');
  else if (lease.paidUntilS === null && isLate(lease, nowS)) closeLease(context, lease, 'never-joined');
  else if (lease.paidUntilS !== null && lease.paidUntilS + BILLING_INTERVAL_S <= nowS) payHours(context, lease);
}

/**
 * The join timeout restarts when an overdrawn tenant adds credits. A connected island is never late, since its download
 * may take longer.
 */
const isLate = ({ beganS, life, health }: Lease, nowS: number): boolean =>
  life.state === 'active' &&
  (health === undefined || health.state === 'not-connected') &&
  Math.max(beganS, life.sinceS) + JOIN_TIMEOUT_S <= nowS;

/** Prunes objects that were closed long ago, and their dependents. */
export function pruneClosed({ market, nowS }: MarketContext): void {
  pruneTransfers(market, nowS);
  pruneRegistry(market, nowS);
  const isOld = ({ life }: { readonly life: { readonly state: string; readonly sinceS: number } }): boolean =>
    (life.state === 'closed' || life.state === 'lost') && life.sinceS < nowS - RETENTION_S;
  const prune = <Row extends { readonly life: { readonly state: string; readonly sinceS: number } }>(
    table: Table<Row>,
    isNeeded: (id: string, row: Row) => boolean = () => false,
  ): void => {
    for (const [id, row] of [...table.entries()]) if (isOld(row) && !isNeeded(id, row)) table.delete(id);
  };
  const has = (rows: readonly unknown[]): boolean => rows.length > 0;
  prune(market.payments, (_, { owedMicro }) => owedMicro > 0);
  prune(market.leases, (id) => has(market.payments.of(id)));
  prune(market.bids);
  for (const [id, offer] of [...market.absentOffers.entries()])
    if (!hasLaterWindow(offer, nowS)) market.absentOffers.delete(id);
  for (const [id, { atS }] of [...market.audits.entries()]) if (atS < nowS - AUDIT_VALID_S) market.audits.delete(id);
  prune(market.orders, (id) => has(market.leases.of(id)));
  prune(market.deployments, (id) => has(market.leases.of(id)) || isNeededByPayment(market, id));
  for (const [id, group] of [...market.groups.entries()])
    if (market.deployments.get(group.deployment) === undefined) market.groups.delete(id);
  for (const [id, island] of [...market.islands.entries()])
    if (market.leases.get(island.lease) === undefined) market.islands.delete(id);
}

const isNeededByPayment = ({ payments }: Market, deployment: string): boolean =>
  [...payments.entries()].some(([, payment]) => payment.deployment === deployment);
