import { coverage, openLeases } from '../matching/capacity.ts';
import type { CommandOf } from '../model/commands.ts';
import { isStalled } from '../model/health.ts';
import type { Order } from '../model/state.ts';
import { type Hours, overlap } from '../model/terms.ts';
import { closeLease, fill, reopen } from './closing.ts';
import { type MarketContext, ownRow, recordEvent } from './context.ts';

/**
 * Replacement of stalled leases, make-before-break: the order takes bids again, and the stalled lease ends only when another bid is accepted. Without
 * another bid the tenant keeps the island, which may start later.
 */

export function reportHealth(context: MarketContext, { lease: id, state, detail }: CommandOf<'report-health'>): string {
  const { market } = context;
  const before = ownRow(context, market.leases, 'lease', id, ({ tenant }) => [tenant]);
  // The lease may have ended while the report was in flight.
  if (before.life.state === 'closed') return id;
  const lease = { ...before, health: { state, detail } };
  market.leases.set(id, lease);
  if (isStalled(lease) === isStalled(before)) return id;
  recordEvent(context, isStalled(lease) ? 'lease-stalled' : 'lease-recovered', id, state);
  const order = market.orders.get(lease.order)!;
  if (isStalled(lease)) reopen(context, order);
  else if (order.life.state === 'open') fill(context, order);
  return id;
}

/** Closes stalled leases until the order has no more islands than requested during `hours`, those of the new lease. */
export function replaceStalled(context: MarketContext, { id, wants }: Order, hours: Hours | undefined): void {
  const { market } = context;
  for (const lease of openLeases(market, id).filter((each) => isStalled(each) && overlap(each.hours, hours)))
    if (coverage(openLeases(market, id), lease.hours).most > wants.islands) closeLease(context, lease, 'replaced');
}
