/** Payments that wait for step checks, and payments that a tenant withholds after them. */

import { count } from '../../../util/format.ts';
import { costMicro } from '../ledger/money.ts';
import type { CommandOf } from '../model/commands.ts';
import { PAYMENT } from '../model/lifecycles.ts';
import { amountOf, type Lease, type Objection, type Payment } from '../model/state.ts';
import { moved } from '../model/transitions.ts';
import { type MarketContext, ownRow, recordEvent } from './context.ts';
import { awaitingChecks, splitPayment, uncoverWithheld } from './escrow.ts';

export function reportVerification(
  context: MarketContext,
  { lease: id, verification }: CommandOf<'report-verification'>,
): string {
  const { market } = context;
  const before = ownRow(context, market.leases, 'lease', id, ({ tenant }) => [tenant]);
  market.leases.set(id, { ...before, verification });
  if (verification.method === 'steps' && before.verification?.method !== 'steps') {
    for (const payment of pendingOf(context, id))
      market.payments.set(payment.id, { ...payment, ...awaitingChecks(market, payment.life.sinceS) });
    recordEvent(context, 'lease-awaits-checks', id);
  }
  withholdForfeited(context, id);
  return id;
}

/** A lease's pending payments, oldest first. */
export const pendingOf = ({ market }: MarketContext, lease: string): readonly Payment[] =>
  market.payments
    .of(lease)
    .filter(({ life }) => life.state === 'pending')
    .sort((a, b) => a.upToTokens - b.upToTokens);

/** Marks payments of a lease as objected. Each is voided unless the provider disputes it and the operator agrees. */
export function withhold(context: MarketContext, id: string, payments: readonly Payment[], objection: Objection): void {
  const { market, nowS } = context;
  if (payments.length === 0) return;
  for (const payment of payments) {
    const life = moved(PAYMENT, payment.id, payment.life, 'objected', nowS);
    market.payments.set(payment.id, { ...payment, life, dueAtS: nowS + market.rules.disputeS, objection });
    recordEvent(context, 'payment-objected', payment.id, objection.check);
  }
  const lease = market.leases.get(id)!;
  const withheldMicro = payments.reduce((sum, payment) => sum + amountOf(payment), lease.withheldMicro ?? 0);
  market.leases.set(id, { ...lease, withheldMicro });
  uncoverWithheld(context, lease);
}

/**
 * Withholds the average price of the forfeited tokens from the oldest pending payments, and any remainder from later
 * ones. The lease stays open, and its provider's reputation is unchanged.
 */
export function withholdForfeited(context: MarketContext, id: string): void {
  const { market } = context;
  const lease = market.leases.get(id)!;
  const { verification, withheldTokens = 0 } = lease;
  const tokens = Math.min(verification?.forfeitedTokens ?? 0, lease.tokens) - withheldTokens;
  if (tokens <= 0) return;
  const dueMicro = costMicro(tokens, lease.billedMicro, lease.tokens);
  const taken: Payment[] = [];
  let leftMicro = dueMicro;
  for (const payment of pendingOf(context, id)) {
    if (leftMicro === 0) break;
    const part = amountOf(payment) <= leftMicro ? payment : splitPayment(context, payment, leftMicro);
    taken.push({ ...part, isForfeited: true });
    leftMicro -= amountOf(part);
  }
  const takenTokens = leftMicro === 0 ? tokens : costMicro(dueMicro - leftMicro, tokens, dueMicro);
  market.leases.set(id, { ...market.leases.get(id)!, withheldTokens: withheldTokens + takenTokens });
  withhold(context, id, taken, forfeitOf(lease));
}

const forfeitOf = ({ verification }: Lease): Objection => ({
  check: 'unanswered-challenge',
  evidence: `The island did not answer verification challenges, which has forfeited ${count(verification!.forfeitedTokens, 'token')} of this lease. Its other work is paid.`,
});
