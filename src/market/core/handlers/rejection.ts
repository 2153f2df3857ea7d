import { updateReputation } from '../matching/reputation.ts';
import type { CommandOf } from '../model/commands.ts';
import { BROKEN, PAYMENT } from '../model/lifecycles.ts';
import type { Objection } from '../model/state.ts';
import { moved } from '../model/transitions.ts';
import { closeLease } from './closing.ts';
import { type MarketContext, ownRow } from './context.ts';
import { pendingOf, withhold } from './withholding.ts';

/** Tenant commands that reject work after a failed verification. */

const tenantOf = ({ tenant }: { readonly tenant: string }): readonly string[] => [tenant];

export function object(context: MarketContext, { payment: id, check, evidence }: CommandOf<'object'>): string {
  const found = ownRow(context, context.market.payments, 'payment', id, tenantOf);
  if (found.life.state !== 'pending') moved(PAYMENT, id, found.life, 'objected', context.nowS);
  rejectWork(context, found.lease, { check, evidence });
  return id;
}

export function reject(context: MarketContext, { lease: id, check, evidence }: CommandOf<'reject'>): string {
  ownRow(context, context.market.leases, 'lease', id, tenantOf);
  rejectWork(context, id, { check, evidence });
  return id;
}

/** Objects to all pending and future payments of a lease. The provider may dispute them. */
function rejectWork(context: MarketContext, id: string, objection: Objection): void {
  const { market } = context;
  const lease = market.leases.get(id);
  if (lease !== undefined) market.leases.set(id, { ...lease, rejected: objection });
  withhold(context, id, pendingOf(context, id), objection);
  if (lease === undefined || lease.rejected !== undefined) return;
  if (lease.life.state !== 'closed') closeLease(context, market.leases.get(id)!, 'false-work');
  // Recount a fulfilled lease as broken. It had closed normally, or the provider had won an earlier dispute.
  else if (!BROKEN.has(lease.life.end) || lease.life.end === 'false-work')
    updateReputation(context, lease.provider, { broken: 1, kept: lease.tokens > 0 ? -1 : 0 });
}
