import type { CommandOf } from '../commands.ts';
import { closed, moved } from '../lifecycle/life.ts';
import { PAYMENT, type PaymentEnd } from '../lifecycle/payment.ts';
import type { GenuineReceipt, LeasedIsland, Market, Objection, Payment } from '../state.ts';
import { countedTokens, totalCostMicro } from './billing.ts';
import { type Desk, impossible, note, ownRow } from './context.ts';
import { hold, release, returnRest } from './money.ts';
import { count } from './reputation.ts';

/** How long after its end receipts of a lease are taken: what was under way is merged, and handed in. */
export const AFTERWARDS_S = 1_800;
/** By how much the clocks of tenant, provider and market may differ. */
export const SKEW_S = 300;

/** Counts what receipts prove, whoever of the two hands them in, and holds what it costs. Those that were counted before count nothing. */
export function work(desk: Desk, { lease: id, idleS }: CommandOf<'work'>, receipts: readonly GenuineReceipt[]): string {
  const { market, nowS } = desk;
  const lease = ownRow(desk, market.leases, 'lease', id, ({ provider, tenant }) => [provider, tenant]);
  if (lease.life.state === 'closed' && lease.life.sinceS + AFTERWARDS_S < nowS)
    throw impossible(
      `The lease ${id} was closed more than ${AFTERWARDS_S / 60} minutes ago.`,
      'Hand receipts in sooner.',
    );
  // A newer one of a fragment would pass over those before it.
  for (const receipt of receipts.toSorted((a, b) => a.merged - b.merged)) {
    const island = market.islands.get(islandId(id, receipt.key));
    if (island === undefined)
      throw impossible(`The island ${receipt.key} does not work in the lease ${id}.`, 'Name it first: `islands`.');
    if (receipt.run !== lease.run.id)
      throw impossible(
        `A receipt is of the run ${receipt.run}, and the lease of ${lease.run.id}.`,
        'Hand in those of this run.',
      );
    if (receipt.atS >= lease.beganS - SKEW_S && !isCountedElsewhere(market, id, receipt))
      market.islands.set(islandId(id, island.key), withReceipt(island, receipt));
  }
  const trained = market.islands.of(id).reduce((sum, island) => sum + tokensOf(island), 0);
  const tokens = countedTokens(lease, trained, nowS);
  // Idle time lowers the bill, so only the provider may report it.
  const idle = idleS === undefined || desk.by !== lease.provider ? {} : { idleS: (lease.idleS ?? 0) + idleS };
  const counted = { ...lease, ...idle, tokens };
  const dueMicro = tokens > lease.tokens ? totalCostMicro(counted, nowS) - lease.billedMicro : 0;
  market.leases.set(id, counted);
  if (dueMicro > 0) hold(desk, counted, dueMicro, tokens);
  if (lease.rejected !== undefined) {
    for (const payment of market.payments.of(id))
      if (payment.life.state === 'pending') objectTo(desk, payment, lease.rejected);
    return id;
  }
  // The tenant may have said already that he has it.
  if (lease.confirmedTokens >= tokens)
    for (const payment of market.payments.of(id)) if (payment.life.state === 'pending') pay(desk, payment);
  return id;
}

export const islandId = (lease: string, key: string): string => `${lease}/${key}`;

/** An island may come back in another lease of the same run, while receipts of the first are still taken. */
const isCountedElsewhere = ({ islands }: Market, lease: string, { key, run, fragment, merged }: GenuineReceipt) =>
  islands
    .of(key)
    .some(
      (island) =>
        island.lease !== lease &&
        island.run === run &&
        island.fragments.some((each) => each.fragment === fragment && each.merged >= merged),
    );

function withReceipt(island: LeasedIsland, { fragment, merged, tokens }: GenuineReceipt): LeasedIsland {
  const known = island.fragments.find((each) => each.fragment === fragment);
  if (known !== undefined && merged <= known.merged) return island;
  const others = island.fragments.filter((each) => each !== known);
  return { ...island, fragments: [...others, { fragment, merged, tokens: (known?.tokens ?? 0) + tokens }] };
}

/** Receipts of each fragment are about the same tokens: all that were trained since its last merge. */
const tokensOf = ({ fragments }: LeasedIsland): number =>
  fragments.reduce((most, { tokens }) => Math.max(most, tokens), 0);

export const pay = (desk: Desk, payment: Payment): void => end(desk, payment, 'paid');

export function end(desk: Desk, payment: Payment, how: PaymentEnd): void {
  const { market, nowS } = desk;
  release(desk, payment, how === 'paid');
  const life = closed(PAYMENT, payment.id, payment.life, how, nowS);
  market.payments.set(payment.id, { ...payment, life, owedMicro: how === 'paid' ? payment.owedMicro : 0 });
  note(desk, 'payment-closed', payment.id, how);
  const deployment = market.deployments.get(payment.deployment);
  if (deployment !== undefined) returnRest(desk, deployment, payment.id);
}

/** It is not paid, unless its provider answers and the operator believes him. */
export function objectTo(desk: Desk, payment: Payment, objection: Objection): void {
  const { market, nowS } = desk;
  const life = moved(PAYMENT, payment.id, payment.life, 'objected', nowS);
  const dueAtS = nowS + market.rules.disputeS;
  market.payments.set(payment.id, { ...payment, life, dueAtS, objection });
  note(desk, 'payment-objected', payment.id, objection.check);
}

export function dispute(desk: Desk, { payment: id, answer }: CommandOf<'dispute'>): string {
  const { market, nowS } = desk;
  const payment = ownRow(desk, market.payments, 'payment', id, ({ provider }) => [provider]);
  market.payments.set(id, { ...payment, answer, life: moved(PAYMENT, id, payment.life, 'disputed', nowS) });
  note(desk, 'payment-disputed', id);
  return id;
}

/** The operator's word ends a dispute, and whoever was wrong is known for it. */
export function decide(desk: Desk, { payment: id, paid }: CommandOf<'decide'>): string {
  const payment = desk.market.payments.get(id);
  if (payment?.life.state !== 'disputed' && payment?.life.state !== 'objected')
    throw impossible(`There is no dispute about a payment ${id}.`, 'See `heliotrope ledger disputes`.');
  end(desk, payment, paid ? 'paid' : 'decided-against');
  // The lease was closed for it, and counted as broken: once, however many payments it has.
  const lease = desk.market.leases.get(payment.lease);
  if (paid && lease?.rejected !== undefined) {
    desk.market.leases.set(lease.id, { ...lease, rejected: undefined });
    count(desk, payment.tenant, { wronged: 1 });
    count(desk, payment.provider, { broken: -1, kept: 1 });
  }
  return id;
}
