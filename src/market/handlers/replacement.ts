import type { CommandOf } from '../commands.ts';
import { isStalled } from '../lifecycle/health.ts';
import type { Order } from '../state.ts';
import { type Hours, overlap } from '../terms.ts';
import { type Desk, note, ownRow } from './context.ts';
import { coverage } from './coverage.ts';
import { closeLease, fill, openLeases, reopen } from './ends.ts';

/**
 * Replacement of stalled leases, make-before-break: the order takes bids again, and the stalled lease ends only when another bid is accepted. Without
 * another bid the tenant keeps the island, which may start later.
 */

export function reportHealth(desk: Desk, { lease: id, state, detail }: CommandOf<'report-health'>): string {
  const { market } = desk;
  const before = ownRow(desk, market.leases, 'lease', id, ({ tenant }) => [tenant]);
  // The lease may have ended while the report was under way.
  if (before.life.state === 'closed') return id;
  const lease = { ...before, health: { state, detail } };
  market.leases.set(id, lease);
  if (isStalled(lease) === isStalled(before)) return id;
  note(desk, isStalled(lease) ? 'lease-stalled' : 'lease-recovered', id, state);
  const order = market.orders.get(lease.order)!;
  if (isStalled(lease)) reopen(desk, order);
  else if (order.life.state === 'open') fill(desk, order);
  return id;
}

/** Closes stalled leases until the order has no more islands than it asked for. @param hours of the lease that was just made */
export function replaceStalled(desk: Desk, { id, wants }: Order, hours: Hours | undefined): void {
  const { market } = desk;
  for (const lease of openLeases(market, id).filter((each) => isStalled(each) && overlap(each.hours, hours)))
    if (coverage(openLeases(market, id), lease.hours).most > wants.islands) closeLease(desk, lease, 'replaced');
}
