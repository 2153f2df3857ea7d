/** Escrow, debts and fees. Transfer descriptions (`what`) are part of the journal's hash chain. */

import { claimOf, debtOf, escrowOf, FEES, fundsOf } from '../ledger/accounts.ts';
import { accountOf, availableMicro } from '../ledger/ledger.ts';
import { costMicro } from '../ledger/money.ts';
import { ESCROW, GROUP, LEASE } from '../model/lifecycles.ts';
import { type Deployment, type Lease, type Market, owedBy, type Payment } from '../model/state.ts';
import { moved } from '../model/transitions.ts';
import { MAX_HOLD_S } from '../model/verification.ts';
import { type MarketContext, recordEntry, recordEvent } from './context.ts';

/** How long an overdrawn deployment waits for credits, if its tenant chose to pause. */
const PAUSE_S = 3_600;

/**
 * Applies incoming funds: pays the recipient's debts, and resumes overdrawn deployments. The loop also visits the
 * entries that it appends, since their recipients may have debts too.
 */
export function settleIncomingFunds(context: MarketContext): void {
  for (const { kind, from, to } of context.entries) {
    if (kind === 'pend') continue;
    const [, what, whose = ''] = /^(funds|escrow|claim):(.+)$/.exec(kind === 'void' ? from : to) ?? [];
    if (what === 'funds') settleDebts(context, whose);
    if (what === 'escrow') refill(context, whose);
    if (what === 'claim' && kind !== 'void') settleDebts(context, from.slice(debtOf('').length));
  }
}

/** Pays a tenant's debts to providers, oldest first, as far as its funds allow. */
function settleDebts(context: MarketContext, tenant: string): void {
  const { market } = context;
  if (accountOf(market, debtOf(tenant)).balanceMicro === 0) return;
  const owed = market.payments.of(owedBy(tenant)).toSorted((a, b) => a.life.sinceS - b.life.sinceS);
  for (const payment of owed) {
    const amountMicro = Math.min(payment.owedMicro, availableMicro(market, fundsOf(tenant)));
    if (amountMicro === 0) return;
    // Include the remaining debt in the id, so that each partial payment has its own.
    const id = `${payment.id}:${payment.owedMicro}`;
    const { provider } = payment;
    const what = `what ${payment.lease} still had to get`;
    recordEntry(context, {
      kind: 'pay',
      id: `settle:${id}`,
      from: fundsOf(tenant),
      to: fundsOf(provider),
      amountMicro,
      what,
    });
    recordEntry(context, {
      kind: 'pay',
      id: `settled:${id}`,
      from: claimOf(provider),
      to: debtOf(tenant),
      amountMicro,
      what,
    });
    takeFee(context, payment, amountMicro, id);
    market.payments.set(payment.id, { ...payment, owedMicro: payment.owedMicro - amountMicro });
  }
}

/** Marks a deployment as overdrawn. Its leases pause until credits are added or it times out. */
export function overdraw(context: MarketContext, id: string): void {
  const { market, nowS } = context;
  const deployment = market.deployments.get(id)!;
  if (deployment.escrow.state !== 'open') return;
  const closesAtS = deployment.whenOverdrawn === 'close' ? nowS : nowS + PAUSE_S;
  market.deployments.set(id, {
    ...deployment,
    escrow: moved(ESCROW, id, deployment.escrow, 'overdrawn', nowS),
    closesAtS,
  });
  moveLeases(context, deployment, 'active', 'insufficient-funds');
  recordEvent(context, 'deployment-overdrawn', id);
}

/** Resumes an overdrawn deployment after a deposit. */
function refill(context: MarketContext, id: string): void {
  const { market, nowS } = context;
  const deployment = market.deployments.get(id);
  if (deployment?.escrow.state !== 'overdrawn') return;
  market.deployments.set(id, {
    ...deployment,
    escrow: moved(ESCROW, id, deployment.escrow, 'open', nowS),
    closesAtS: null,
  });
  moveLeases(context, deployment, 'insufficient-funds', 'active');
  recordEvent(context, 'deployment-refilled', id);
}

function moveLeases(
  context: MarketContext,
  { id }: Deployment,
  from: Lease['life']['state'],
  to: 'active' | 'insufficient-funds',
): void {
  const { market, nowS } = context;
  for (const each of market.leases.of(id)) {
    if (each.life.state !== from) continue;
    // Bill the time up to the pause. Paused time is free.
    const lease = payHours(context, each);
    const paidUntilS = lease.paidUntilS === null ? null : Math.max(lease.paidUntilS, nowS);
    market.leases.set(lease.id, { ...lease, paidUntilS, life: moved(LEASE, lease.id, lease.life, to, nowS) });
  }
  const [before, after] =
    to === 'active' ? (['insufficient-funds', 'open'] as const) : (['open', 'insufficient-funds'] as const);
  for (const group of market.groups.of(id))
    if (group.life.state === before)
      market.groups.set(group.id, { ...group, life: moved(GROUP, group.id, group.life, after, nowS) });
}

/** Refunds a closed deployment's available escrow to its tenant. `because` makes each refund's id unique. */
export function refundEscrow(context: MarketContext, { id, tenant, life }: Deployment, because: string): void {
  const amountMicro = availableMicro(context.market, escrowOf(id));
  if (life.state !== 'closed' || amountMicro === 0) return;
  const what = 'what was left of a deployment';
  recordEntry(context, {
    kind: 'pay',
    id: `rest:${id}:${because}`,
    from: escrowOf(id),
    to: fundsOf(tenant),
    amountMicro,
    what,
  });
}

/** Maximum time billed at once, as after a long outage, to keep amounts safe integers. The rest is billed later. */
const MAX_BILLED_S = 86_400;

/** Bills a lease's fixed hourly price up to its provider's last heartbeat. */
export function payHours(context: MarketContext, lease: Lease): Lease {
  const { market, nowS, heardS } = context;
  const longestS = (lease.paidUntilS ?? nowS) + MAX_BILLED_S;
  const untilS = Math.min(nowS, heardS(lease.provider), lease.hours?.untilS ?? nowS, longestS);
  const seconds = (untilS - (lease.paidUntilS ?? untilS)) * lease.islands;
  const dueMicro =
    seconds <= 0 || lease.life.state !== 'active' ? 0 : costMicro(seconds, lease.price.perHourMicro, 3_600);
  if (dueMicro === 0) return lease;
  const amountMicro = Math.min(dueMicro, availableMicro(market, escrowOf(lease.deployment)));
  if (amountMicro > 0) {
    const to = fundsOf(lease.provider);
    const what = `hours of ${lease.id}`;
    recordEntry(context, {
      kind: 'pay',
      id: `hours:${lease.id}:${untilS}`,
      from: escrowOf(lease.deployment),
      to,
      amountMicro,
      what,
    });
  }
  const paid = { ...lease, paidUntilS: untilS };
  market.leases.set(lease.id, paid);
  if (amountMicro < dueMicro) {
    oweHours(context, paid, dueMicro - amountMicro);
    overdraw(context, lease.deployment);
  }
  return market.leases.get(lease.id)!;
}

/** Hourly charges cannot be disputed, so a shortfall becomes a debt immediately. */
function oweHours(context: MarketContext, lease: Lease, shortMicro: number): void {
  const { market, nowS } = context;
  const { tenant, provider } = lease;
  const id = `${lease.id}.${lease.payments + 1}`;
  const owedMicro = cappedDebt(context, lease, shortMicro);
  if (owedMicro === 0) return;
  const what = `hours of ${lease.id}`;
  recordEntry(context, {
    kind: 'pay',
    id: `owed:${id}`,
    from: debtOf(tenant),
    to: claimOf(provider),
    amountMicro: owedMicro,
    what,
  });
  const life = { state: 'closed', end: 'paid', sinceS: nowS } as const;
  market.payments.set(id, { ...paymentOf(context, lease, id), upToTokens: lease.tokens, owedMicro, life });
  market.leases.set(lease.id, { ...lease, payments: lease.payments + 1 });
}

/**
 * Caps a new debt to the safe integer range. At extreme prices an overflow would keep every payment from closing.
 * A capped deployment has no debts.
 */
function cappedDebt({ market }: MarketContext, { deployment, tenant, provider }: Lease, amountMicro: number): number {
  if (market.deployments.get(deployment)?.isCapped === true) return 0;
  const known = [tenant, provider].map((key) =>
    market.payments.of(key).reduce((sum, { owedMicro }) => sum + owedMicro, 0),
  );
  return Math.max(0, Math.min(amountMicro, Number.MAX_SAFE_INTEGER - Math.max(...known)));
}

const paymentOf = (
  { market, nowS }: MarketContext,
  { id: lease, deployment, tenant, provider }: Lease,
  id: string,
) => ({
  id,
  lease,
  deployment,
  tenant,
  provider,
  coveredMicro: 0,
  dueAtS: nowS + market.rules.objectionS,
  objection: null,
  answer: null,
});

/** The extended hold of a payment that was made at `sinceS`. */
export const awaitingChecks = ({ rules }: Market, sinceS: number): Pick<Payment, 'awaitsChecks' | 'dueAtS'> => ({
  awaitsChecks: true,
  dueAtS: sinceS + Math.max(MAX_HOLD_S, rules.objectionS),
});

/** Creates a pending payment, which holds the cost of work until it is confirmed. */
export function hold(context: MarketContext, lease: Lease, dueMicro: number, upToTokens: number): void {
  const { market, nowS } = context;
  const id = `${lease.id}.${lease.payments + 1}`;
  const coveredMicro = Math.min(dueMicro, availableMicro(market, escrowOf(lease.deployment)));
  const shortMicro = dueMicro - coveredMicro;
  // What a capped deployment cannot pay stays due, and is billed after a further deposit.
  const billedMicro =
    lease.billedMicro + (market.deployments.get(lease.deployment)!.isCapped ? coveredMicro : dueMicro);
  pend(context, {
    ...paymentOf(context, lease, id),
    ...(lease.verification?.method === 'steps' && awaitingChecks(market, nowS)),
    upToTokens,
    coveredMicro,
    owedMicro: shortMicro === 0 ? 0 : cappedDebt(context, lease, shortMicro),
    life: { state: 'pending', sinceS: nowS },
  });
  market.leases.set(lease.id, { ...lease, payments: lease.payments + 1, billedMicro });
  recordEvent(context, 'payment-held', id);
  if (shortMicro > 0) overdraw(context, lease.deployment);
}

const transferIdOf = (part: 'work' | 'owed', { id, revision }: Payment): string =>
  revision === undefined ? `${part}:${id}` : `${part}:${id}:${revision}`;

/** Stores a payment, and opens its pending transfers. */
function pend(context: MarketContext, payment: Payment): void {
  const { lease, deployment, tenant, provider, coveredMicro, owedMicro } = payment;
  const what = `work of ${lease}`;
  if (coveredMicro > 0)
    recordEntry(context, {
      kind: 'pend',
      id: transferIdOf('work', payment),
      from: escrowOf(deployment),
      to: fundsOf(provider),
      amountMicro: coveredMicro,
      what,
    });
  if (owedMicro > 0)
    recordEntry(context, {
      kind: 'pend',
      id: transferIdOf('owed', payment),
      from: debtOf(tenant),
      to: claimOf(provider),
      amountMicro: owedMicro,
      what,
    });
  context.market.payments.set(payment.id, payment);
}

/** Posts or voids the pending transfers of a payment. */
export function release(context: MarketContext, payment: Payment, isPaid: boolean): void {
  const { id, coveredMicro, owedMicro } = payment;
  const kind = isPaid ? 'post' : 'void';
  if (coveredMicro > 0) recordEntry(context, { kind, id: transferIdOf('work', payment), amountMicro: coveredMicro });
  if (owedMicro > 0) recordEntry(context, { kind, id: transferIdOf('owed', payment), amountMicro: owedMicro });
  if (isPaid) takeFee(context, payment, coveredMicro, id);
}

/** Replaces an open payment's pending transfers by ones of other amounts. */
function revise(context: MarketContext, payment: Payment, coveredMicro: number, owedMicro: number): void {
  release(context, payment, false);
  pend(context, { ...payment, coveredMicro, owedMicro, revision: (payment.revision ?? 0) + 1 });
}

/** Moves part of a pending payment, its debt first, to a new payment. @returns the new payment */
export function splitPayment(context: MarketContext, payment: Payment, amountMicro: number): Payment {
  const { leases } = context.market;
  const lease = leases.get(payment.lease)!;
  const owedMicro = Math.min(amountMicro, payment.owedMicro);
  const coveredMicro = amountMicro - owedMicro;
  const part = { ...payment, id: `${lease.id}.${lease.payments + 1}`, coveredMicro, owedMicro, revision: undefined };
  revise(context, payment, payment.coveredMicro - coveredMicro, payment.owedMicro - owedMicro);
  pend(context, part);
  leases.set(lease.id, { ...lease, payments: lease.payments + 1 });
  recordEvent(context, 'payment-split', payment.id, part.id);
  return part;
}

const contestedOf = ({ payments }: Market, deployment: string): readonly Payment[] =>
  [...payments.of('objected'), ...payments.of('disputed')].filter((payment) => payment.deployment === deployment);

/**
 * Returns the credits of objected payments to an open deployment's escrow, so that the work can be bought again at
 * once. A provider that wins its dispute is then owed them. These debts never exceed the deployment's deposits, so a
 * tenant cannot spend the same credits over and over by objecting.
 */
export function uncoverWithheld(context: MarketContext, lease: Lease): void {
  const { life, depositedMicro = 0 } = context.market.deployments.get(lease.deployment)!;
  if (life.state === 'closed') return;
  const contested = contestedOf(context.market, lease.deployment);
  const uncoveredMicro = contested.reduce((sum, { owedMicro }) => sum + owedMicro, 0);
  let leftMicro = cappedDebt(context, lease, depositedMicro - uncoveredMicro);
  for (const payment of contested) {
    const movedMicro = payment.lease === lease.id ? Math.min(leftMicro, payment.coveredMicro) : 0;
    if (movedMicro > 0) revise(context, payment, payment.coveredMicro - movedMicro, payment.owedMicro + movedMicro);
    leftMicro -= movedMicro;
  }
}

/** Covers objected payments with the rest of a closing deployment's escrow, so that it is not refunded mid-dispute. */
export function coverWithheld(context: MarketContext, { id }: Deployment): void {
  for (const payment of contestedOf(context.market, id)) {
    const movedMicro = Math.min(payment.owedMicro, availableMicro(context.market, escrowOf(id)));
    if (movedMicro > 0) revise(context, payment, payment.coveredMicro + movedMicro, payment.owedMicro - movedMicro);
  }
}

/** @param part makes the transfer id unique within a payment */
function takeFee(context: MarketContext, { id, provider }: Payment, paidMicro: number, part: string): void {
  const amountMicro = costMicro(paidMicro, context.market.rules.feePermille, 1_000);
  if (amountMicro === 0) return;
  const what = `the market's share of ${id}`;
  recordEntry(context, { kind: 'pay', id: `fee:${part}`, from: fundsOf(provider), to: FEES, amountMicro, what });
}
