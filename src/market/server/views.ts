import { soldHoursOf } from '../core/handlers/tenant.ts';
import { claimOf, debtOf, escrowOf, fundsOf } from '../core/ledger/accounts.ts';
import { accountOf, availableMicro } from '../core/ledger/ledger.ts';
import { freeIslandsOf, missingIslands } from '../core/matching/capacity.ts';
import { describeOpening, nextOpeningS } from '../core/matching/next-opening.ts';
import { quoteFor } from '../core/matching/quote.ts';
import { hasLeaseHistory, leaseRecordOf, reliabilityOf, trustIn } from '../core/matching/reputation.ts';
import { billedPriceMicro, expectedOf, screenAll, screeningSentences } from '../core/matching/screen.ts';
import { admissionOf, machineNameOf } from '../core/matching/trust.ts';
import { hoursAhead } from '../core/matching/windows.ts';
import { amountOf, type Bid, type Lease, type Market, type Order, type Payment } from '../core/model/state.ts';
import { type OrderRequirements, perMTokensMicro } from '../core/model/terms.ts';
import {
  bidStatus,
  deploymentStatus,
  groupStatus,
  lastsS,
  leaseStatus,
  orderStatus,
  paymentStatus,
} from '../core/status.ts';
import {
  type BidView,
  type LeaseView,
  MAX_LIST_LENGTH,
  type MarketPlan,
  type OfferLine,
  type OperatorQueue,
  type ParticipantView,
  type QuoteRequest,
  type QuoteView,
  type Windows,
} from './schema.ts';

export function participantViewOf(market: Market, key: string, nowS: number): Omit<ParticipantView, 'version'> {
  const funds = accountOf(market, fundsOf(key));
  const orders = market.orders.of(key);
  const own = newest(orders.filter(({ tenant }) => tenant === key));
  const bids = [...market.bids.of(key), ...own.flatMap(({ id }) => market.bids.of(id))];
  const admission = admissionOf(market, key);
  const revoked = market.holders
    .of(key)
    .filter((holder) => holder.tenant === key && holder.revoked.length > 0)
    .map((holder) => ({ run: holder.run, invitations: [...holder.revoked] }));
  return {
    key,
    funds: {
      availableMicro: funds.balanceMicro - funds.heldMicro,
      heldMicro: funds.heldMicro,
      owedMicro: -accountOf(market, debtOf(key)).balanceMicro,
      claimedMicro: accountOf(market, claimOf(key)).balanceMicro,
    },
    offer: (market.offers.get(key) ?? market.heldOffers.get(key))?.terms ?? null,
    ...(admission && { admission }),
    ...(revoked.length > 0 && { revoked }),
    deployments: newest(market.deployments.of(key)).map((deployment) => ({
      id: deployment.id,
      run: deployment.run,
      availableMicro: availableMicro(market, escrowOf(deployment.id)),
      lastsS: lastsS(market, deployment.id),
      standing: deploymentStatus(market, deployment, nowS),
    })),
    groups: newest(market.groups.of(key)).map((group) => ({
      id: group.id,
      deployment: group.deployment,
      standing: groupStatus(group),
    })),
    orders: own.map((order) => orderOf(market, order, true, nowS)),
    asked: bestFunded(
      market,
      orders.filter(({ tenant }) => tenant !== key),
    ).map((order) => orderOf(market, order, false, nowS)),
    bids: newest(bids).map((bid) => bidOf(market, bid)),
    leases: newest(market.leases.of(key)).map((lease) => leaseOf(market, lease, nowS)),
    payments: newest(market.payments.of(key)).map(paymentOf),
  };
}

/** Orders are nearly free to create, so rank by escrow: unfunded orders must not push funded ones off the list. */
const bestFunded = (market: Market, orders: readonly Order[]): readonly Order[] =>
  orders
    .map((order) => ({ order, fundsMicro: availableMicro(market, escrowOf(order.deployment)) }))
    .sort((a, b) => isOver(a.order) - isOver(b.order) || b.fundsMicro - a.fundsMicro)
    .slice(0, MAX_LIST_LENGTH)
    .map(({ order }) => order);

/** Open rows come first, however old, because an agent treats a missing lease as pruned. */
const newest = <Row extends { readonly life: { readonly state: string; readonly sinceS: number } }>(
  rows: readonly Row[],
): readonly Row[] =>
  rows.toSorted((a, b) => isOver(a) - isOver(b) || b.life.sinceS - a.life.sinceS).slice(0, MAX_LIST_LENGTH);
const isOver = ({ life }: { readonly life: { readonly state: string } }): number =>
  life.state === 'closed' || life.state === 'lost' ? 1 : 0;

const orderOf = (market: Market, order: Order, isOwn: boolean, nowS: number): ParticipantView['orders'][number] => ({
  id: order.id,
  deployment: order.deployment,
  run: market.deployments.get(order.deployment)!.run,
  // Hide the tenant's price limits from providers.
  wants: isOwn ? order.wants : { ...order.wants, maxPerMTokensMicro: undefined, maxPerHourMicro: undefined },
  room: missingIslands({ market }, order),
  trust: trustIn(market, order.tenant),
  bidsUntilS: order.bidsUntilS,
  reopenings: order.reopenings ?? 0,
  standing: orderStatus(market, order, nowS, isOwn),
});

const bidOf = (market: Market, bid: Bid): BidView => ({
  id: bid.id,
  order: bid.terms.order,
  provider: bid.provider,
  name: market.offers.get(bid.provider)?.terms.name ?? bid.provider,
  islands: bid.terms.islands,
  price: bid.terms.price,
  tokensPerS: bid.terms.tokensPerS,
  perMTokensMicro: perMTokensMicro(bid.terms),
  gPerKWh: bid.terms.gPerKWh,
  hours: bid.hours ?? null,
  noticeS: bid.terms.noticeS,
  validUntilS: bid.validUntilS,
  reliability: reliabilityOf(market, bid.provider),
  standing: bidStatus(bid),
});

const leaseOf = (market: Market, lease: Lease, nowS: number): LeaseView => ({
  id: lease.id,
  order: lease.order,
  deployment: lease.deployment,
  tenant: lease.tenant,
  provider: lease.provider,
  machineName: market.machines.get(lease.provider)?.name ?? undefined,
  run: lease.run,
  invitation: lease.invitation,
  islands: lease.islands,
  keys: market.islands.of(lease.id).map(({ key }) => key),
  price: lease.price,
  tokensPerS: lease.tokensPerS,
  gPerKWh: lease.gPerKWh,
  hours: lease.hours ?? null,
  beganS: lease.beganS,
  reclaimedAtS: lease.reclaimedAtS,
  tokens: lease.tokens,
  confirmedTokens: lease.confirmedTokens,
  billedMicro: lease.billedMicro - (lease.withheldMicro ?? 0),
  pendingMicro: market.payments
    .of(lease.id)
    .reduce((sum, payment) => sum + (payment.life.state === 'pending' ? amountOf(payment) : 0), 0),
  withheldMicro: lease.withheldMicro ?? 0,
  ...(lease.verification === undefined ? {} : { verification: lease.verification }),
  ...(lease.rejected === undefined ? {} : { isRejected: true }),
  energy: lease.energy ?? null,
  ...(lease.health === undefined ? {} : { health: lease.health }),
  standing: leaseStatus(lease, nowS),
});

const paymentOf = (payment: Payment): ParticipantView['payments'][number] => ({
  id: payment.id,
  lease: payment.lease,
  upToTokens: payment.upToTokens,
  coveredMicro: payment.coveredMicro,
  owedMicro: payment.owedMicro,
  dueAtS: payment.dueAtS,
  objection: payment.objection,
  answer: payment.answer,
  standing: paymentStatus(payment),
});

/** @param flopPerToken the model for which offers are compared; null for none */
export const offersOf = (market: Market, flopPerToken: number | null, nowS: number): readonly OfferLine[] =>
  [...market.offers.entries()]
    .map(([provider, offer]) => {
      const expected = flopPerToken === null ? null : expectedOf(market, offer, { islands: 1, flopPerToken }, nowS);
      return {
        provider,
        offer: offer.terms,
        reliability: reliabilityOf(market, provider),
        hasHistory: hasLeaseHistory(market, provider),
        leases: leaseRecordOf(market, provider),
        freeIslands: Math.max(0, freeIslandsOf({ market }, provider, undefined)),
        tokensPerS: expected?.tokensPerS ?? null,
        perMTokensMicro: expected && billedPriceMicro(market, provider, expected.perMTokensMicro),
      };
    })
    .sort((a, b) => (a.perMTokensMicro ?? a.offer.perHourMicro) - (b.perMTokensMicro ?? b.offer.perHourMicro))
    .slice(0, MAX_LIST_LENGTH);

export function planOf(market: Market, wants: OrderRequirements, nowS: number): MarketPlan {
  const screening = screenAll(market, wants, nowS);
  const hours = wants.hours ?? { fromS: nowS, untilS: nowS + 1 };
  const fit = screening.fit.map(({ offer: { provider, terms }, expected }) => ({
    provider,
    name: terms.name,
    islands: terms.islands,
    freeIslands: Math.max(0, freeIslandsOf({ market }, provider, hours)),
    ...expected,
  }));
  const rented = fit.filter(({ freeIslands }) => freeIslands === 0).length;
  const opensAtS = fit.length === 0 ? nextOpeningS(market, wants, nowS) : undefined;
  return {
    offers: screening.offers,
    fit: fit.slice(0, MAX_LIST_LENGTH),
    excluded: [...screening.excluded],
    ...(opensAtS === undefined ? {} : { opensAtS }),
    sentences: [
      ...screeningSentences(screening, wants),
      ...(rented === 0 ? [] : [`${rented} of the offers that fit ${rented === 1 ? 'is' : 'are'} rented out.`]),
      ...(opensAtS === undefined ? [] : [describeOpening(opensAtS)]),
    ],
  };
}

export function quoteOf(market: Market, { prefer, ...wants }: QuoteRequest, nowS: number): QuoteView {
  const quote = quoteFor(market, wants, nowS, prefer);
  return { ...quote, depth: [...quote.depth] };
}

const HOURS_AHEAD = 24;

export const windowsOf = (market: Market, nowS: number): Windows => ({
  hours: [...hoursAhead(market, nowS, HOURS_AHEAD)],
  forSale: market.leases.of('active').flatMap((lease) => {
    const { id, islands, price, tokensPerS, gPerKWh, premiumMicro } = lease;
    const hours = soldHoursOf(lease, nowS) ?? null;
    return premiumMicro === null ? [] : [{ lease: id, islands, price, tokensPerS, gPerKWh, hours, premiumMicro }];
  }),
});

export const operatorQueueOf = (market: Market): OperatorQueue => ({
  payouts: [...market.payouts.entries()].map(([, payout]) => ({ ...payout, name: machineNameOf(market, payout.key) })),
  disputes: [...market.payments.of('objected'), ...market.payments.of('disputed')].map((payment) => ({
    ...paymentOf(payment),
    tenant: payment.tenant,
    provider: payment.provider,
    providerName: machineNameOf(market, payment.provider),
  })),
});
