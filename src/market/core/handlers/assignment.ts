import { openLeases } from '../matching/capacity.ts';
import type { CommandOf } from '../model/commands.ts';
import { isStalled } from '../model/health.ts';
import { invalidState } from '../model/transitions.ts';
import { closeBid, closeLease, fill, orderOf, reopen } from './closing.ts';
import { type MarketContext, ownRow } from './context.ts';

/**
 * Moves a group to the providers that a scheduler has chosen. The deployment stays open, so payments that are held for
 * verification remain held.
 */
export function assign(context: MarketContext, { group: id, providers, finishesRounds }: CommandOf<'assign'>): string {
  const { market } = context;
  const group = ownRow(context, market.groups, 'group', id, ({ tenant }) => [tenant]);
  const order = orderOf(context, group);
  if (order === undefined) throw invalidState(`The group ${id} has no order.`, 'Resume it, or deploy again.');
  const wants = { ...order.wants, providers, islands: Math.max(1, providers.length) };
  market.groups.set(id, { ...group, wants });
  // An order that is not open would close with its last lease.
  reopen(context, { ...order, wants });
  for (const bid of market.bids.of(order.id)) if (bid.life.state === 'open') closeBid(context, bid, 'order-closed');
  const room = new Map([...Map.groupBy(providers, (key) => key)].map(([key, { length }]) => [key, length]));
  for (const lease of openLeases(market, order.id).toSorted((a, b) => a.beganS - b.beganS)) {
    const left = (room.get(lease.provider) ?? 0) - lease.islands;
    if (left >= 0) room.set(lease.provider, left);
    else if (market.leases.get(lease.id)!.life.state !== 'closed')
      closeLease(context, lease, isStalled(lease) ? 'replaced' : finishesRounds ? 'hours-over' : 'closed-by-tenant');
  }
  const reopened = market.orders.get(order.id)!;
  if (reopened.life.state === 'open') fill(context, reopened);
  return id;
}
