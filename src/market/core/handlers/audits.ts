import type { CommandOf } from '../model/commands.ts';
import { invalidState } from '../model/transitions.ts';
import { type MarketContext, ownRow, recordEvent } from './context.ts';

/** Audits: a tenant attests the throughput of rented islands, as an independent check of the provider's claim. */

/** A shorter lease does not measure throughput reliably. */
const MIN_DURATION_S = 300;

export function audit(context: MarketContext, { lease: id }: CommandOf<'audit'>): string {
  const { market, nowS } = context;
  const lease = ownRow(context, market.leases, 'lease', id, ({ tenant }) => [tenant]);
  const untilS = lease.life.state === 'closed' ? lease.life.sinceS : nowS;
  const workedS = untilS - (lease.paidUntilS === null ? untilS : lease.beganS);
  if (workedS < MIN_DURATION_S || lease.tokens === 0)
    throw invalidState(
      `The lease ${id} has run for ${Math.max(0, workedS)} s; an audit needs at least ${MIN_DURATION_S} s and some merged work.`,
      'Let it train longer.',
    );
  const flopPerToken = market.orders.get(lease.order)?.wants.flopPerToken;
  if (flopPerToken === undefined)
    throw invalidState(`The order of the lease ${id} has been pruned.`, 'Audit a newer lease.');
  const flopPerS = (lease.tokens * flopPerToken) / (workedS * lease.islands);
  const { provider, tenant: auditor } = lease;
  market.audits.set(`${provider}/${auditor}`, { provider, auditor, flopPerS, atS: nowS });
  recordEvent(context, 'provider-audited', provider);
  return id;
}
