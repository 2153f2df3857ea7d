import type { CommandOf } from '../commands.ts';
import { BROKEN } from '../lifecycle/lease.ts';
import { moved } from '../lifecycle/life.ts';
import { PAYMENT } from '../lifecycle/payment.ts';
import type { Objection } from '../state.ts';
import { type Desk, ownRow } from './context.ts';
import { closeLease } from './ends.ts';
import { objectTo } from './payments.ts';
import { count } from './reputation.ts';

/** A tenant says that work was not done. */

const tenantOf = ({ tenant }: { readonly tenant: string }): readonly string[] => [tenant];

export function object(desk: Desk, { payment: id, check, evidence }: CommandOf<'object'>): string {
  const found = ownRow(desk, desk.market.payments, 'payment', id, tenantOf);
  if (found.life.state !== 'pending') moved(PAYMENT, id, found.life, 'objected', desk.nowS);
  rejectWork(desk, found.lease, { check, evidence });
  return id;
}

export function reject(desk: Desk, { lease: id, check, evidence }: CommandOf<'reject'>): string {
  ownRow(desk, desk.market.leases, 'lease', id, tenantOf);
  rejectWork(desk, id, { check, evidence });
  return id;
}

/** Nothing of a lease is paid any more that was not paid yet; its provider may answer. */
function rejectWork(desk: Desk, id: string, objection: Objection): void {
  const { market } = desk;
  const lease = market.leases.get(id);
  if (lease !== undefined) market.leases.set(id, { ...lease, rejected: objection });
  for (const payment of market.payments.of(id))
    if (payment.life.state === 'pending') objectTo(desk, payment, objection);
  if (lease === undefined || lease.rejected !== undefined) return;
  if (lease.life.state !== 'closed') closeLease(desk, market.leases.get(id)!, 'false-work');
  // Found out when the run was over, or again after the operator had believed its provider: it had counted as kept.
  else if (!BROKEN.has(lease.life.end) || lease.life.end === 'false-work')
    count(desk, lease.provider, { broken: 1, kept: lease.tokens > 0 ? -1 : 0 });
}
