import { claimOf, debtOf, escrowOf, FEES, fundsOf } from '../ledger/accounts.ts';
import { accountOf, availableMicro } from '../ledger/ledger.ts';
import { costMicro } from '../ledger/money.ts';
import { ESCROW } from '../lifecycle/deployment.ts';
import { GROUP } from '../lifecycle/group.ts';
import { LEASE } from '../lifecycle/lease.ts';
import { moved } from '../lifecycle/life.ts';
import { type Deployment, type Lease, owedBy, type Payment } from '../state.ts';
import { book, type Desk, note } from './context.ts';

/** How long a deployment without credits waits for more, where its tenant chose to pause. */
const PAUSE_S = 3_600;

/**
 * Nothing that came in lies idle: whoever owes pays from it, also where he earned it himself, and a deployment that was overdrawn goes on. Each such payment is an
 * entry in its turn, as whoever gets it may owe as well.
 */
export function useWhatCameIn(desk: Desk): void {
  for (const { kind, from, to } of desk.entries) {
    if (kind === 'pend') continue;
    const [, what, whose = ''] = /^(funds|escrow|claim):(.+)$/.exec(kind === 'void' ? from : to) ?? [];
    if (what === 'funds') settleDebts(desk, whose);
    if (what === 'escrow') refill(desk, whose);
    if (what === 'claim' && kind !== 'void') settleDebts(desk, from.slice(debtOf('').length));
  }
}

/** Pays what a tenant owes to providers, the oldest first, as far as his funds go. */
function settleDebts(desk: Desk, tenant: string): void {
  const { market } = desk;
  if (accountOf(market, debtOf(tenant)).balanceMicro === 0) return;
  const owed = market.payments.of(owedBy(tenant)).toSorted((a, b) => a.life.sinceS - b.life.sinceS);
  for (const payment of owed) {
    const amountMicro = Math.min(payment.owedMicro, availableMicro(market, fundsOf(tenant)));
    if (amountMicro === 0) return;
    // What is still owed tells this part from the next one.
    const id = `${payment.id}:${payment.owedMicro}`;
    const { provider } = payment;
    const what = `what ${payment.lease} still had to get`;
    book(desk, { kind: 'pay', id: `settle:${id}`, from: fundsOf(tenant), to: fundsOf(provider), amountMicro, what });
    book(desk, { kind: 'pay', id: `settled:${id}`, from: claimOf(provider), to: debtOf(tenant), amountMicro, what });
    takeFee(desk, payment, amountMicro, id);
    market.payments.set(payment.id, { ...payment, owedMicro: payment.owedMicro - amountMicro });
  }
}

/** The escrow of a deployment did not cover what was due: its islands rest until somebody pays in, or time is up. */
export function overdraw(desk: Desk, id: string): void {
  const { market, nowS } = desk;
  const deployment = market.deployments.get(id)!;
  if (deployment.escrow.state !== 'open') return;
  const closesAtS = deployment.whenOverdrawn === 'close' ? nowS : nowS + PAUSE_S;
  market.deployments.set(id, {
    ...deployment,
    escrow: moved(ESCROW, id, deployment.escrow, 'overdrawn', nowS),
    closesAtS,
  });
  rest(desk, deployment, 'active', 'insufficient-funds');
  note(desk, 'deployment-overdrawn', id);
}

/** There are credits again. */
function refill(desk: Desk, id: string): void {
  const { market, nowS } = desk;
  const deployment = market.deployments.get(id);
  if (deployment?.escrow.state !== 'overdrawn') return;
  market.deployments.set(id, {
    ...deployment,
    escrow: moved(ESCROW, id, deployment.escrow, 'open', nowS),
    closesAtS: null,
  });
  rest(desk, deployment, 'insufficient-funds', 'active');
  note(desk, 'deployment-refilled', id);
}

function rest(desk: Desk, { id }: Deployment, from: Lease['life']['state'], to: 'active' | 'insufficient-funds'): void {
  const { market, nowS } = desk;
  for (const each of market.leases.of(id)) {
    if (each.life.state !== from) continue;
    // Hours until it rests are owed, and hours of rest cost nothing.
    const lease = payHours(desk, each);
    const paidUntilS = lease.paidUntilS === null ? null : Math.max(lease.paidUntilS, nowS);
    market.leases.set(lease.id, { ...lease, paidUntilS, life: moved(LEASE, lease.id, lease.life, to, nowS) });
  }
  const [before, after] =
    to === 'active' ? (['insufficient-funds', 'open'] as const) : (['open', 'insufficient-funds'] as const);
  for (const group of market.groups.of(id))
    if (group.life.state === before)
      market.groups.set(group.id, { ...group, life: moved(GROUP, group.id, group.life, after, nowS) });
}

/** Of a deployment that is over, what is left and not held goes back to its tenant. @param because tells one return from the next */
export function returnRest(desk: Desk, { id, tenant, life }: Deployment, because: string): void {
  const amountMicro = availableMicro(desk.market, escrowOf(id));
  if (life.state !== 'closed' || amountMicro === 0) return;
  const what = 'what was left of a deployment';
  book(desk, { kind: 'pay', id: `rest:${id}:${because}`, from: escrowOf(id), to: fundsOf(tenant), amountMicro, what });
}

/** Paid at once; of more, as after a market was away for days, the rest comes next. So the dearest hours stay within what an account can hold. */
const MOST_HOURS_S = 86_400;

/** Pays for the hours in which islands were kept ready, up to when their provider was last heard of. */
export function payHours(desk: Desk, lease: Lease): Lease {
  const { market, nowS, heardS } = desk;
  const longestS = (lease.paidUntilS ?? nowS) + MOST_HOURS_S;
  const untilS = Math.min(nowS, heardS(lease.provider), lease.hours?.untilS ?? nowS, longestS);
  const seconds = (untilS - (lease.paidUntilS ?? untilS)) * lease.islands;
  const dueMicro =
    seconds <= 0 || lease.life.state !== 'active' ? 0 : costMicro(seconds, lease.price.perHourMicro, 3_600);
  if (dueMicro === 0) return lease;
  const amountMicro = Math.min(dueMicro, availableMicro(market, escrowOf(lease.deployment)));
  if (amountMicro > 0) {
    const to = fundsOf(lease.provider);
    const what = `hours of ${lease.id}`;
    book(desk, {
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
    oweHours(desk, paid, dueMicro - amountMicro);
    overdraw(desk, lease.deployment);
  }
  return market.leases.get(lease.id)!;
}

/** Nobody disputes hours: what was not covered of them is a debt at once. */
function oweHours(desk: Desk, lease: Lease, shortMicro: number): void {
  const { market, nowS } = desk;
  const { tenant, provider } = lease;
  const id = `${lease.id}.${lease.payments + 1}`;
  const owedMicro = owable(desk, lease, shortMicro);
  if (owedMicro === 0) return;
  const what = `hours of ${lease.id}`;
  book(desk, {
    kind: 'pay',
    id: `owed:${id}`,
    from: debtOf(tenant),
    to: claimOf(provider),
    amountMicro: owedMicro,
    what,
  });
  const life = { state: 'closed', end: 'paid', sinceS: nowS } as const;
  market.payments.set(id, { ...paymentOf(desk, lease, id), upToTokens: lease.tokens, owedMicro, life });
  market.leases.set(lease.id, { ...lease, payments: lease.payments + 1 });
}

/** What of an amount can stand on the books as a debt: at absurd prices it would soon be more than an account holds, and no payment could end. */
function owable({ market }: Desk, { tenant, provider }: Lease, amountMicro: number): number {
  const known = [tenant, provider].map((key) =>
    market.payments.of(key).reduce((sum, { owedMicro }) => sum + owedMicro, 0),
  );
  return Math.max(0, Math.min(amountMicro, Number.MAX_SAFE_INTEGER - Math.max(...known)));
}

const paymentOf = ({ market, nowS }: Desk, { id: lease, deployment, tenant, provider }: Lease, id: string) => ({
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

/** Holds what work costs until it has stood its checks. */
export function hold(desk: Desk, lease: Lease, dueMicro: number, upToTokens: number): void {
  const { market, nowS } = desk;
  const { id: leaseId, deployment, tenant, provider } = lease;
  const id = `${leaseId}.${lease.payments + 1}`;
  const coveredMicro = Math.min(dueMicro, availableMicro(market, escrowOf(deployment)));
  const shortMicro = dueMicro - coveredMicro;
  const owedMicro = shortMicro === 0 ? 0 : owable(desk, lease, shortMicro);
  const what = `work of ${leaseId}`;
  if (coveredMicro > 0)
    book(desk, {
      kind: 'pend',
      id: `work:${id}`,
      from: escrowOf(deployment),
      to: fundsOf(provider),
      amountMicro: coveredMicro,
      what,
    });
  if (owedMicro > 0)
    book(desk, {
      kind: 'pend',
      id: `owed:${id}`,
      from: debtOf(tenant),
      to: claimOf(provider),
      amountMicro: owedMicro,
      what,
    });
  market.payments.set(id, {
    ...paymentOf(desk, lease, id),
    upToTokens,
    coveredMicro,
    owedMicro,
    life: { state: 'pending', sinceS: nowS },
  });
  market.leases.set(leaseId, { ...lease, payments: lease.payments + 1, billedMicro: lease.billedMicro + dueMicro });
  note(desk, 'payment-held', id);
  if (shortMicro > 0) overdraw(desk, deployment);
}

/** Posts what was held for work, or releases it. */
export function release(desk: Desk, payment: Payment, isPaid: boolean): void {
  const { id, coveredMicro, owedMicro } = payment;
  const kind = isPaid ? 'post' : 'void';
  if (coveredMicro > 0) book(desk, { kind, id: `work:${id}`, amountMicro: coveredMicro });
  if (owedMicro > 0) book(desk, { kind, id: `owed:${id}`, amountMicro: owedMicro });
  if (isPaid) takeFee(desk, payment, coveredMicro, id);
}

/** @param part tells one of a payment from the next */
function takeFee(desk: Desk, { id, provider }: Payment, paidMicro: number, part: string): void {
  const amountMicro = costMicro(paidMicro, desk.market.rules.feePermille, 1_000);
  if (amountMicro === 0) return;
  const what = `the market's share of ${id}`;
  book(desk, { kind: 'pay', id: `fee:${part}`, from: fundsOf(provider), to: FEES, amountMicro, what });
}
