/** Provider commands: offers, bids, island registration and ending leases. */

import { HelioError } from '../../../util/errors.ts';
import { formatCredits } from '../ledger/money.ts';
import { MAX_BIDS_PER_PROVIDER, perHourMicroOf } from '../matching/bidding.ts';
import { freeIslandsOf } from '../matching/capacity.ts';
import { isCheap, screen } from '../matching/screen.ts';
import { isAdmitted } from '../matching/trust.ts';
import type { CommandOf } from '../model/commands.ts';
import { LEASE } from '../model/lifecycles.ts';
import type { Offer, Order } from '../model/state.ts';
import { type Hours, isWithin, perMTokensMicro } from '../model/terms.ts';
import { invalidState, moved } from '../model/transitions.ts';
import { closeBid, closeLease, releaseNeedlessBids } from './closing.ts';
import { type MarketContext, ownRow, recordEvent } from './context.ts';
import { islandId, MAX_KEYS_PER_ISLAND } from './payments.ts';
import { recordMachine } from './registry.ts';

const MAX_BIDS = 1_000;

const providerOf = ({ provider }: { readonly provider: string }): readonly string[] => [provider];

export function offer(context: MarketContext, { offer: terms }: CommandOf<'offer'>): string {
  const { market } = context;
  const provider = context.by!;
  recordMachine(context, provider, terms);
  if (!isAdmitted(market, provider)) {
    if (terms === null) market.heldOffers.delete(provider);
    else market.heldOffers.set(provider, { provider, terms, updatedS: context.nowS });
    return provider;
  }
  if (market.absentOffers.get(provider) !== undefined) market.absentOffers.delete(provider);
  if (terms === null) {
    for (const bid of market.bids.of(provider)) if (bid.life.state === 'open') closeBid(context, bid, 'withdrawn');
    market.offers.delete(provider);
    recordEvent(context, 'offer-gone', provider);
    return provider;
  }
  if (market.offers.get(provider) === undefined) recordEvent(context, 'offer-made', provider);
  matchOffer(context, { provider, terms });
  return provider;
}

/** Stores an offer, and invites its provider to all open orders that it matches now. */
export function matchOffer({ market, nowS }: MarketContext, { provider, terms }: Omit<Offer, 'updatedS'>): void {
  const made = { provider, terms, updatedS: nowS };
  market.offers.set(provider, made);
  for (const order of market.orders.of('open'))
    if (!order.asked.includes(provider) && screen(market, made, order.wants, nowS).fails.length === 0)
      market.orders.set(order.id, { ...order, asked: [...order.asked, provider] });
}

export function bid(context: MarketContext, { bid: terms }: CommandOf<'bid'>): string {
  const { market, id, nowS } = context;
  const provider = context.by!;
  if (market.bids.get(id) !== undefined) return id;
  const order = market.orders.get(terms.order);
  if (order?.life.state !== 'open')
    throw invalidState(
      `The order ${terms.order} takes no bids${order === undefined ? '' : `: it is ${order.life.state}`}.`,
      'List open orders with `heliotrope market orders`.',
    );
  if (order.tenant === provider)
    throw invalidState('You cannot bid on your own order.', 'Join the run directly with `heliotrope join`.');
  const hours = hoursOf(order, terms.hours);
  requireFit(context, order, terms);
  const free = freeIslandsOf(context, provider, hours);
  if (terms.islands > free)
    throw invalidState(
      `The bid is for ${terms.islands} islands, but you have ${Math.max(0, free)} free in these hours.`,
      'Withdraw another bid, or offer more islands.',
    );
  // Count only open bids: an order may stay open for weeks.
  const others = market.bids.of(order.id).filter(({ life }) => life.state === 'open');
  if (others.length >= MAX_BIDS || others.filter((each) => each.provider === provider).length >= MAX_BIDS_PER_PROVIDER)
    throw invalidState(
      `The order ${order.id} has ${others.length} bids; the limit is ${MAX_BIDS} in total and ${MAX_BIDS_PER_PROVIDER} per provider.`,
      'Wait until some have expired.',
    );
  const life = { state: 'open', sinceS: nowS } as const;
  market.bids.set(id, { id, provider, tenant: order.tenant, terms, hours, validUntilS: nowS + terms.validS, life });
  recordEvent(context, 'bid-made', id);
  releaseNeedlessBids(context, order);
  return id;
}

/** The bid's hours, which must lie within the order's. */
function hoursOf({ id, wants }: Order, hours: Hours | undefined): Hours | undefined {
  if (hours === undefined) return wants.hours;
  if (wants.hours === undefined || isWithin(hours, wants.hours)) return hours;
  throw invalidState(
    `The hours of the bid are not within those of the order ${id}.`,
    'Bid only for the requested hours.',
  );
}

function requireFit(context: MarketContext, { id, wants }: Order, terms: CommandOf<'bid'>['bid']): void {
  const made = context.market.offers.get(context.by!);
  if (made === undefined)
    throw invalidState('You have no offer on this market.', 'Make one: `heliotrope provide --market URL`.');
  // Check the offer against the order, except for price, carbon and hours, which are checked on the bid.
  const fails = screen(context.market, made, wants, context.nowS).fails.filter(
    (each) => !['price', 'carbon', 'hours'].includes(each),
  );
  const [first] = fails;
  if (first !== undefined)
    throw new HelioError(
      'HELIO-7006',
      `Your offer does not match the order ${id}: ${fails.join(', ')}.`,
      'Bid on another order.',
    );
  const price = Math.ceil(perMTokensMicro(terms));
  // With an hourly cap an island can earn the cap at any speed, so compare the cap with the limit.
  const { maxPerHourMicro: cap, perHourMicro: fixed } = terms.price;
  const perHourMicro = cap === undefined ? Math.floor(perHourMicroOf(terms)) : cap + fixed;
  // Do not reveal the order's price limit.
  if (!isCheap(wants, { perMTokensMicro: price, perHourMicro }))
    throw new HelioError(
      'HELIO-7006',
      `The bid of ${formatCredits(price)} credits per million tokens exceeds the order's price limit.`,
      'Lower the price, or bid on another order.',
    );
  if (wants.maxGPerKWh !== undefined && terms.gPerKWh > wants.maxGPerKWh)
    throw new HelioError(
      'HELIO-7006',
      `The bid's carbon intensity is ${terms.gPerKWh} g/kWh, and the order allows at most ${wants.maxGPerKWh}.`,
      'Bid for cleaner hours.',
    );
}

export function withdraw(context: MarketContext, { bid: id }: CommandOf<'withdraw'>): string {
  const made = ownRow(context, context.market.bids, 'bid', id, providerOf);
  if (made.life.state !== 'open') throw invalidState(`The bid ${id} is ${made.life.state}.`, 'Nothing was changed.');
  closeBid(context, made, 'withdrawn');
  return id;
}

/** Registers a lease's islands. The server has already verified their signatures. */
export function islands(context: MarketContext, { lease: id, islands: named }: CommandOf<'islands'>): string {
  const { market, nowS } = context;
  const lease = ownRow(context, market.leases, 'lease', id, providerOf);
  if (lease.life.state === 'closed') throw invalidState(`The lease ${id} is closed.`, 'Nothing was changed.');
  const known = new Set(market.islands.of(id).map(({ key }) => key));
  for (const { key } of named) {
    if (known.has(key)) continue;
    known.add(key);
    const elsewhere = market.islands.of(key);
    const other = elsewhere.find(({ lease: where }) => (market.leases.get(where)?.life.state ?? 'closed') !== 'closed');
    if (other !== undefined)
      throw invalidState(
        `The island ${key} is already registered for the lease ${other.lease}.`,
        'Use a separate island key for each lease.',
      );
    // The island's earlier work on this run was billed under another lease, or is too old, so it is not billed here.
    const before = elsewhere.filter(({ run }) => run === lease.run.id).flatMap(({ fragments }) => fragments);
    const newest = [...Map.groupBy(before, ({ fragment }) => fragment)].map(([fragment, counted]) => ({
      fragment,
      merged: Math.max(...counted.map(({ merged }) => merged)),
      tokens: 0,
    }));
    market.islands.set(islandId(id, key), { key, lease: id, run: lease.run.id, fragments: newest });
  }
  if (known.size > MAX_KEYS_PER_ISLAND * lease.islands)
    throw invalidState(
      `The lease ${id} is for ${lease.islands} islands, but ${known.size} keys were registered.`,
      "Reuse each island's key across restarts.",
    );
  market.leases.set(id, { ...lease, paidUntilS: lease.paidUntilS ?? Math.max(nowS, lease.beganS) });
  recordEvent(context, 'lease-joined', id);
  return id;
}

/** Gives notice on a lease. Its islands train, and are paid, until the notice period ends. */
export function reclaim(context: MarketContext, { lease: id }: CommandOf<'reclaim'>): string {
  const lease = ownRow(context, context.market.leases, 'lease', id, providerOf);
  if (lease.life.state === 'closed') moved(LEASE, id, lease.life, 'active', context.nowS);
  if (lease.reclaimedAtS !== null) return id;
  // A lease that is about to end can no longer be resold to another tenant.
  context.market.leases.set(id, { ...lease, reclaimedAtS: context.nowS + lease.noticeS, premiumMicro: null });
  recordEvent(context, 'lease-reclaimed', id);
  return id;
}

export function endLease(context: MarketContext, { lease: id, fault }: CommandOf<'close-lease'>): string {
  const lease = ownRow(context, context.market.leases, 'lease', id, ({ tenant, provider }) => [tenant, provider]);
  if (fault !== undefined && context.by === lease.provider) context.market.leases.set(id, { ...lease, fault });
  closeLease(context, lease, context.by === lease.tenant ? 'closed-by-tenant' : 'closed-by-provider');
  return id;
}
