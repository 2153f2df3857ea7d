import type { CommandOf } from '../commands.ts';
import type { Market, Offer } from '../state.ts';
import { type Desk, impossible, note, ownRow } from './context.ts';

/** Somebody rents islands, and signs how fast they were: what a provider measured of himself is measured again. */

/** Less work says little of a machine. */
const LEAST_S = 300;
/** An offer may claim so much more than was found: a home's machine has other things to do at times. */
const TOLERANCE = 1.25;
/** Machines change. */
export const AUDITED_S = 90 * 86_400;

export function audit(desk: Desk, { lease: id }: CommandOf<'audit'>): string {
  const { market, nowS } = desk;
  const lease = ownRow(desk, market.leases, 'lease', id, ({ tenant }) => [tenant]);
  const untilS = lease.life.state === 'closed' ? lease.life.sinceS : nowS;
  const workedS = untilS - (lease.paidUntilS === null ? untilS : lease.beganS);
  if (workedS < LEAST_S || lease.tokens === 0)
    throw impossible(
      `The lease ${id} has worked for ${Math.max(0, workedS)} s, and ${LEAST_S} s are needed to say how fast it is.`,
      'Let it train on.',
    );
  const flopPerToken = market.orders.get(lease.order)?.wants.flopPerToken;
  if (flopPerToken === undefined) throw impossible(`The order of the lease ${id} is forgotten.`, 'Audit a newer one.');
  const flopPerS = (lease.tokens * flopPerToken) / (workedS * lease.islands);
  const { provider, tenant: auditor } = lease;
  market.audits.set(`${provider}/${auditor}`, { provider, auditor, flopPerS, atS: nowS });
  note(desk, 'provider-audited', provider);
  return id;
}

/** Whether one of some auditors has found what an offer says of its speed. */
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
