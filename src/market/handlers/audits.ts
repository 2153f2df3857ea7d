import type { CommandOf } from '../commands.ts';
import type { Market, Offer } from '../state.ts';
import { type Desk, impossible, note, ownRow } from './context.ts';

/**
 * Audits: a tenant attests the throughput of islands that it rented, as an independent check of the provider's claim.
 */

/** A shorter lease does not measure throughput reliably. */
const MIN_DURATION_S = 300;
/** An offer may claim this multiple of the audited speed, since a home machine has other load at times. */
const TOLERANCE = 1.25;
/** How long an audit is valid. */
export const AUDITED_S = 90 * 86_400;

export function audit(context: Desk, { lease: id }: CommandOf<'audit'>): string {
  const { market, nowS } = context;
  const lease = ownRow(context, market.leases, 'lease', id, ({ tenant }) => [tenant]);
  const untilS = lease.life.state === 'closed' ? lease.life.sinceS : nowS;
  const workedS = untilS - (lease.paidUntilS === null ? untilS : lease.beganS);
  if (workedS < MIN_DURATION_S || lease.tokens === 0)
    throw impossible(
      `The lease ${id} has run for ${Math.max(0, workedS)} s; an audit needs at least ${MIN_DURATION_S} s and some merged work.`,
      'Let it train longer.',
    );
  const flopPerToken = market.orders.get(lease.order)?.wants.flopPerToken;
  if (flopPerToken === undefined)
    throw impossible(`The order of the lease ${id} has been pruned.`, 'Audit a newer lease.');
  const flopPerS = (lease.tokens * flopPerToken) / (workedS * lease.islands);
  const { provider, tenant: auditor } = lease;
  market.audits.set(`${provider}/${auditor}`, { provider, auditor, flopPerS, atS: nowS });
  note(context, 'provider-audited', provider);
  return id;
}

/** Whether one of the auditors has recently confirmed the speed that the offer claims. */
export const isAudited = (
  { audits }: Pick<Market, 'audits'>,
  { provider, terms }: Offer,
  auditors: readonly string[],
  nowS: number,
): boolean =>
  audits
    .of(provider)
    .some(
      ({ auditor, flopPerS, atS }) =>
        auditors.includes(auditor) && atS >= nowS - AUDITED_S && terms.flopPerS <= TOLERANCE * flopPerS,
    );
