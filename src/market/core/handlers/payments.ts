import { costMicro } from '../ledger/money.ts';
import { updateReputation } from '../matching/reputation.ts';
import type { CommandOf } from '../model/commands.ts';
import { isCounted, withMerge } from '../model/counted-merges.ts';
import { isStalled } from '../model/health.ts';
import { PAYMENT, type PaymentEnd } from '../model/lifecycles.ts';
import {
  amountOf,
  type GenuineReceipt,
  type Lease,
  type LeasedIsland,
  type Market,
  type Payment,
} from '../model/state.ts';
import { closed, invalidState, moved } from '../model/transitions.ts';
import { type MarketContext, ownRow, recordEvent } from './context.ts';
import { hold, refundEscrow, release } from './escrow.ts';
import { pendingOf, withhold, withholdForfeited } from './withholding.ts';

/** Without an hourly cap, billing stops at this multiple of the promised throughput, so inflated claims do not pay. */
const MAX_SPEED_FACTOR = 2;

const elapsedS = ({ life, beganS }: Lease, nowS: number): number =>
  Math.max(0, (life.state === 'closed' ? life.sinceS : nowS) - beganS);

/** The billable part of the tokens that receipts prove. */
export function countedTokens(lease: Lease, provenTokens: number, nowS: number): number {
  if (lease.price.maxPerHourMicro !== undefined) return Math.max(lease.tokens, provenTokens);
  const plausible = Math.ceil(MAX_SPEED_FACTOR * lease.tokensPerS * lease.islands * (elapsedS(lease, nowS) + 60));
  return Math.max(lease.tokens, Math.min(provenTokens, plausible));
}

/**
 * The lower of the token price and the hourly cap. Training time is measured by the market's clock, minus the idle time
 * that the provider reported: the tenant cannot shorten it, and the provider cannot extend it beyond the lease.
 */
export function totalCostMicro(lease: Lease, nowS: number): number {
  const { tokens, price, islands, idleS = 0 } = lease;
  const forTokens = costMicro(tokens, price.perMTokensMicro, 1e6);
  if (price.maxPerHourMicro === undefined) return forTokens;
  // The market's clock has a resolution of one second, so any work counts as at least one second.
  const trainingS = Math.max(1, Math.round(islands * elapsedS(lease, nowS) - idleS));
  return Math.min(forTokens, costMicro(trainingS, price.maxPerHourMicro, 3_600));
}

/** A provider that works polls more often than this. */
const UNHEARD_S = 60;

/**
 * The cost of the tokens that `counted` adds to a lease. A machine that sleeps or loses power keeps its lease for minutes
 * or hours, which are no training time. Its last tokens therefore cost as much as its earlier ones, or the offered price.
 */
function addedCostMicro({ nowS, heardS }: MarketContext, lease: Lease, counted: Lease): number {
  const dueMicro = totalCostMicro(counted, nowS) - lease.billedMicro;
  const { life, price, tokensPerS, tokens, billedMicro } = lease;
  if (life.state !== 'closed' || price.maxPerHourMicro === undefined) return dueMicro;
  const wasCut = life.end === 'provider-silent' || isStalled(lease) || heardS(lease.provider) < life.sinceS - UNHEARD_S;
  const microPerToken = Math.max(billedMicro / Math.max(1, tokens), price.maxPerHourMicro / 3_600 / tokensPerS);
  return wasCut ? Math.min(dueMicro, Math.ceil((counted.tokens - tokens) * microPerToken)) : dueMicro;
}

/** How long after a lease closes its provider may still submit receipts, for updates that were in flight. */
export const LATE_RECEIPTS_S = 1_800;
/** Allowed clock skew between tenant, provider and market. */
export const SKEW_S = 300;

/** Counts the tokens in receipts from either party, and holds their cost. Duplicate receipts are ignored. */
export function work(
  context: MarketContext,
  { lease: id, idleS }: CommandOf<'work'>,
  receipts: readonly GenuineReceipt[],
): string {
  const { market, nowS } = context;
  const lease = ownRow(context, market.leases, 'lease', id, ({ provider, tenant }) => [provider, tenant]);
  // The limit protects the tenant, which may itself pay later, such as after its machine has slept.
  if (context.by !== lease.tenant && lease.life.state === 'closed' && lease.life.sinceS + LATE_RECEIPTS_S < nowS)
    throw invalidState(
      `The lease ${id} was closed more than ${LATE_RECEIPTS_S / 60} minutes ago.`,
      'Receipts must be submitted within that time.',
    );
  // Merge order opens the fewest gaps, whose number is limited.
  for (const receipt of receipts.toSorted((a, b) => a.merged - b.merged)) {
    const island = market.islands.get(islandId(id, receipt.key)) ?? vouchedIsland(context, lease, receipt.key);
    if (island === undefined)
      throw invalidState(
        `The island ${receipt.key} is not registered for the lease ${id}.`,
        'Register it with the `islands` command first.',
      );
    if (receipt.run !== lease.run.id)
      throw invalidState(
        `A receipt is for run ${receipt.run}, but the lease is for run ${lease.run.id}.`,
        "Submit only receipts of the lease's run.",
      );
    if (receipt.atS >= lease.beganS - SKEW_S && !isCountedElsewhere(market, id, receipt))
      market.islands.set(islandId(id, island.key), withReceipt(island, receipt));
  }
  const trained = market.islands.of(id).reduce((sum, island) => sum + tokensOf(island), 0);
  const tokens = countedTokens(lease, trained, nowS);
  // Idle time lowers the bill, so only the provider may report it.
  const idle = idleS === undefined || context.by !== lease.provider ? {} : { idleS: (lease.idleS ?? 0) + idleS };
  const counted = { ...lease, ...idle, tokens };
  const dueMicro = tokens > lease.tokens ? addedCostMicro(context, lease, counted) : 0;
  market.leases.set(id, counted);
  if (dueMicro > 0) hold(context, counted, dueMicro, tokens);
  if (lease.rejected !== undefined) {
    withhold(context, id, pendingOf(context, id), lease.rejected);
    return id;
  }
  withholdForfeited(context, id);
  // The tenant may have confirmed these tokens in advance.
  if (lease.confirmedTokens >= tokens) for (const payment of pendingOf(context, id)) pay(context, payment);
  return id;
}

/** A provider cannot register an island once its lease has closed. The tenant may still pay for its work. */
const vouchedIsland = ({ market, by }: MarketContext, lease: Lease, key: string): LeasedIsland | undefined =>
  by === lease.tenant &&
  lease.life.state === 'closed' &&
  market.islands.of(key).length === 0 &&
  market.islands.of(lease.id).length < MAX_KEYS_PER_ISLAND * lease.islands
    ? { key, lease: lease.id, run: lease.run.id, fragments: [] }
    : undefined;

export const MAX_KEYS_PER_ISLAND = 4;

export const islandId = (lease: string, key: string): string => `${lease}/${key}`;

/** An island may rejoin the same run under a new lease while the old lease still accepts receipts. */
const isCountedElsewhere = ({ islands }: Market, lease: string, { key, run, fragment, merged }: GenuineReceipt) =>
  islands
    .of(key)
    .some(
      (island) =>
        island.lease !== lease &&
        island.run === run &&
        island.fragments.some((each) => each.fragment === fragment && isCounted(each, merged)),
    );

function withReceipt(island: LeasedIsland, { fragment, merged, tokens }: GenuineReceipt): LeasedIsland {
  const known = island.fragments.find((each) => each.fragment === fragment);
  const counted = withMerge(known ?? { fragment, merged: -1, tokens: 0 }, merged, tokens);
  if (counted === known) return island;
  return { ...island, fragments: [...island.fragments.filter((each) => each !== known), counted] };
}

/** Each fragment's receipts cover the same tokens, so take the maximum, not the sum. */
const tokensOf = ({ fragments }: LeasedIsland): number =>
  fragments.reduce((most, { tokens }) => Math.max(most, tokens), 0);

export const pay = (context: MarketContext, payment: Payment): void => end(context, payment, 'paid');

export function end(context: MarketContext, payment: Payment, how: PaymentEnd): void {
  const { market, nowS } = context;
  release(context, payment, how === 'paid');
  const life = closed(PAYMENT, payment.id, payment.life, how, nowS);
  market.payments.set(payment.id, { ...payment, life, owedMicro: how === 'paid' ? payment.owedMicro : 0 });
  recordEvent(context, 'payment-closed', payment.id, how);
  const deployment = market.deployments.get(payment.deployment);
  if (deployment !== undefined) refundEscrow(context, deployment, payment.id);
}

export function dispute(context: MarketContext, { payment: id, answer }: CommandOf<'dispute'>): string {
  const { market, nowS } = context;
  const payment = ownRow(context, market.payments, 'payment', id, ({ provider }) => [provider]);
  market.payments.set(id, { ...payment, answer, life: moved(PAYMENT, id, payment.life, 'disputed', nowS) });
  recordEvent(context, 'payment-disputed', id);
  return id;
}

/** Applies the operator's decision on a dispute, and updates both reputations. */
export function decide(context: MarketContext, { payment: id, paid }: CommandOf<'decide'>): string {
  const payment = context.market.payments.get(id);
  if (payment?.life.state !== 'disputed' && payment?.life.state !== 'objected')
    throw invalidState(`There is no dispute about a payment ${id}.`, 'See `heliotrope ledger disputes`.');
  end(context, payment, paid ? 'paid' : 'decided-against');
  const { leases, payments } = context.market;
  const before = leases.get(payment.lease);
  if (!paid || before === undefined) return id;
  const lease = { ...before, withheldMicro: Math.max(0, (before.withheldMicro ?? 0) - amountOf(payment)) };
  leases.set(lease.id, lease);
  // Reputations change once per lease, not once per payment.
  if (payment.isForfeited) {
    const overruled = payments.of(lease.id).filter((each) => each.isForfeited && isPaid(each));
    if (overruled.length === 1) updateReputation(context, payment.tenant, { wronged: 1 });
  } else if (lease.rejected !== undefined) {
    leases.set(lease.id, { ...lease, rejected: undefined });
    updateReputation(context, payment.tenant, { wronged: 1 });
    updateReputation(context, payment.provider, { broken: -1, kept: 1 });
  }
  return id;
}

const isPaid = ({ life }: Payment): boolean => life.state === 'closed' && life.end === 'paid';
