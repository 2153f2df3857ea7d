import { forgetTransfers } from '../ledger/ledger.ts';
import { isStalled } from '../lifecycle/health.ts';
import type { Lease, Market } from '../state.ts';
import type { Table } from '../table.ts';
import { AUDITED_S } from './audits.ts';
import { type Desk, note } from './context.ts';
import { closeBid, closeDeployment, closeLease, closeOrder, openLeases, settleOrder } from './ends.ts';
import { payHours } from './money.ts';
import { end } from './payments.ts';

/** A lease whose islands have not come by then is over. */
const JOIN_S = 900;
/** A tenant may come back, and go on with his run; until then his islands train for nobody. */
const TENANT_SILENT_S = 900;
/** How often hours are paid. */
const HOURS_PAID_S = 600;
/** How long what is over can be seen; the journal has it for ever. */
const SHOWN_S = 86_400;

/** Whatever happens because time has passed. */
export function passTime(desk: Desk): void {
  const { market, nowS, heardS } = desk;
  // Nobody is to be asked who does not answer; whoever comes back offers again.
  for (const [provider] of [...market.offers.entries()])
    if (heardS(provider) < nowS - market.rules.silentS) {
      market.offers.delete(provider);
      note(desk, 'offer-gone', provider, 'silent');
    }
  for (const bid of market.bids.of('open')) if (bid.validUntilS <= nowS) closeBid(desk, bid, 'expired');
  for (const order of [...market.orders.of('open'), ...market.orders.of('active')]) {
    const isOver = order.wants.hours !== undefined && order.wants.hours.untilS <= nowS;
    if (isOver) closeOrder(desk, order, 'hours-over');
    else if (order.life.state === 'open' && order.bidsUntilS !== null && order.bidsUntilS <= nowS) {
      const leases = openLeases(market, order.id);
      // A replacement is sought for as long as a lease is stalled.
      if (leases.some(isStalled)) continue;
      // What was not filled is cancelled, and what was goes on.
      if (leases.length > 0) settleOrder(desk, order);
      else closeOrder(desk, order, 'not-filled');
    }
  }
  for (const id of [...market.leases.of('active'), ...market.leases.of('insufficient-funds')].map((each) => each.id))
    leaseAt(desk, id);
  for (const payment of market.payments.of('pending')) if (payment.dueAtS <= nowS) end(desk, payment, 'paid');
  for (const payment of market.payments.of('objected')) if (payment.dueAtS <= nowS) end(desk, payment, 'found-false');
  for (const deployment of market.deployments.of('active'))
    if (deployment.closesAtS !== null && deployment.closesAtS <= nowS) closeDeployment(desk, deployment, 'overdrawn');
    else if (heardS(deployment.tenant) < nowS - TENANT_SILENT_S) closeDeployment(desk, deployment, 'tenant-silent');
}

function leaseAt(desk: Desk, id: string): void {
  const { market, nowS, heardS } = desk;
  const lease = market.leases.get(id)!;
  if (lease.life.state === 'closed') return;
  if (lease.hours !== undefined && lease.hours.untilS <= nowS) closeLease(desk, lease, 'hours-over');
  else if (lease.reclaimedAtS !== null && lease.reclaimedAtS <= nowS) closeLease(desk, lease, 'reclaimed');
  else if (lease.beganS <= nowS && heardS(lease.provider) < nowS - market.rules.silentS)
    closeLease(desk, lease, 'provider-silent');
  else if (lease.paidUntilS === null && isLate(lease, nowS)) closeLease(desk, lease, 'never-joined');
  else if (lease.paidUntilS !== null && lease.paidUntilS + HOURS_PAID_S <= nowS) payHours(desk, lease);
}

/** Islands rest while their tenant has no credits, and are waited for anew when he has some. One that has connected is not late: a download may take longer. */
const isLate = ({ beganS, life, health }: Lease, nowS: number): boolean =>
  life.state === 'active' &&
  (health === undefined || health.state === 'not-connected') &&
  Math.max(beganS, life.sinceS) + JOIN_S <= nowS;

/** Forgets what was over long ago, and what belongs to it. */
export function tidy({ market, nowS }: Desk): void {
  forgetTransfers(market, nowS);
  const isOld = ({ life }: { readonly life: { readonly state: string; readonly sinceS: number } }): boolean =>
    (life.state === 'closed' || life.state === 'lost') && life.sinceS < nowS - SHOWN_S;
  const forget = <Row extends { readonly life: { readonly state: string; readonly sinceS: number } }>(
    table: Table<Row>,
    isNeeded: (id: string, row: Row) => boolean = () => false,
  ): void => {
    for (const [id, row] of [...table.entries()]) if (isOld(row) && !isNeeded(id, row)) table.delete(id);
  };
  const has = (rows: readonly unknown[]): boolean => rows.length > 0;
  forget(market.payments, (_, { owedMicro }) => owedMicro > 0);
  forget(market.leases, (id) => has(market.payments.of(id)));
  forget(market.bids);
  for (const [id, { atS }] of [...market.audits.entries()]) if (atS < nowS - AUDITED_S) market.audits.delete(id);
  forget(market.orders, (id) => has(market.leases.of(id)));
  forget(market.deployments, (id) => has(market.leases.of(id)) || isNeededByPayment(market, id));
  for (const [id, group] of [...market.groups.entries()])
    if (market.deployments.get(group.deployment) === undefined) market.groups.delete(id);
  for (const [id, island] of [...market.islands.entries()])
    if (market.leases.get(island.lease) === undefined) market.islands.delete(id);
}

const isNeededByPayment = ({ payments }: Market, deployment: string): boolean =>
  [...payments.entries()].some(([, payment]) => payment.deployment === deployment);
