import { HelioError } from '../../util/errors.ts';
import type { CommandOf } from '../commands.ts';
import { formatCredits } from '../ledger/money.ts';
import { LEASE } from '../lifecycle/lease.ts';
import { moved } from '../lifecycle/life.ts';
import { MOST_OWN_BIDS, perHourMicroOf } from '../matching/bidding.ts';
import { isCheap, screen } from '../matching/screen.ts';
import type { Order } from '../state.ts';
import { type Hours, isWithin, perMTokensMicro } from '../terms.ts';
import { type Desk, impossible, note, ownRow } from './context.ts';
import { closeBid, closeLease, freeIslandsOf } from './ends.ts';
import { islandId } from './payments.ts';

/** Bids on one order at most. */
const MOST_BIDS = 1_000;

const providerOf = ({ provider }: { readonly provider: string }): readonly string[] => [provider];

export function offer(desk: Desk, { offer: terms }: CommandOf<'offer'>): string {
  const { market, nowS } = desk;
  const provider = desk.by!;
  if (terms === null) {
    for (const bid of market.bids.of(provider)) if (bid.life.state === 'open') closeBid(desk, bid, 'withdrawn');
    market.offers.delete(provider);
    note(desk, 'offer-gone', provider);
    return provider;
  }
  const made = { provider, terms, updatedS: nowS };
  if (market.offers.get(provider) === undefined) note(desk, 'offer-made', provider);
  market.offers.set(provider, made);
  // Orders that stand, and those that look for somebody again, hear of whoever comes later.
  for (const order of market.orders.of('open'))
    if (!order.asked.includes(provider) && screen(market, made, order.wants, nowS).fails.length === 0)
      market.orders.set(order.id, { ...order, asked: [...order.asked, provider] });
  return provider;
}

export function bid(desk: Desk, { bid: terms }: CommandOf<'bid'>): string {
  const { market, id, nowS } = desk;
  const provider = desk.by!;
  if (market.bids.get(id) !== undefined) return id;
  const order = market.orders.get(terms.order);
  if (order?.life.state !== 'open')
    throw impossible(
      `The order ${terms.order} takes no bids${order === undefined ? '' : `: it is ${order.life.state}`}.`,
      'See which do: `heliotrope market orders`.',
    );
  if (order.tenant === provider)
    throw impossible('The order is your own.', 'Let your machine join the run: `heliotrope join`.');
  const hours = hoursOf(order, terms.hours);
  requireFit(desk, order, terms);
  const free = freeIslandsOf(desk, provider, hours);
  if (terms.islands > free)
    throw impossible(
      `You have ${Math.max(0, free)} islands free in these hours, and bid with ${terms.islands}.`,
      'Withdraw another bid, or offer more islands.',
    );
  // Those that expired make room: an order may stand for weeks.
  const others = market.bids.of(order.id).filter(({ life }) => life.state === 'open');
  if (others.length >= MOST_BIDS || others.filter((each) => each.provider === provider).length >= MOST_OWN_BIDS)
    throw impossible(
      `The order ${order.id} has ${others.length} bids, and takes ${MOST_BIDS} in all and ${MOST_OWN_BIDS} of one provider.`,
      'Wait until some have expired.',
    );
  const life = { state: 'open', sinceS: nowS } as const;
  market.bids.set(id, { id, provider, tenant: order.tenant, terms, hours, validUntilS: nowS + terms.validS, life });
  note(desk, 'bid-made', id);
  return id;
}

/** Those of the bid, within those of the order. */
function hoursOf({ id, wants }: Order, hours: Hours | undefined): Hours | undefined {
  if (hours === undefined) return wants.hours;
  if (wants.hours === undefined || isWithin(hours, wants.hours)) return hours;
  throw impossible(
    `The hours of the bid are not within those of the order ${id}.`,
    'Bid for hours that are asked for.',
  );
}

function requireFit(desk: Desk, { id, wants }: Order, terms: CommandOf<'bid'>['bid']): void {
  const made = desk.market.offers.get(desk.by!);
  if (made === undefined)
    throw impossible('You have no offer on this market.', 'Make one: `heliotrope provide --market URL`.');
  // Price, carbon and hours are those of the bid.
  const fails = screen(desk.market, made, wants, desk.nowS).fails.filter(
    (each) => !['price', 'carbon', 'hours'].includes(each),
  );
  const [first] = fails;
  if (first !== undefined)
    throw new HelioError(
      'HELIO-7006',
      `Your offer does not fit the order ${id}: ${fails.join(', ')}.`,
      'Bid on others.',
    );
  const price = Math.ceil(perMTokensMicro(terms));
  // An island with an hourly cap is paid at any speed, so its cap counts, whatever speed it promises.
  const { maxPerHourMicro: cap, perHourMicro: fixed } = terms.price;
  const perHourMicro = cap === undefined ? Math.floor(perHourMicroOf(terms)) : cap + fixed;
  // What the order pays at most is its tenant's own matter.
  if (!isCheap(wants, { perMTokensMicro: price, perHourMicro }))
    throw new HelioError(
      'HELIO-7006',
      `The bid comes to ${formatCredits(price)} credits for a million tokens, and the order pays less.`,
      'Ask for less, or bid on others.',
    );
  if (wants.maxGPerKWh !== undefined && terms.gPerKWh > wants.maxGPerKWh)
    throw new HelioError(
      'HELIO-7006',
      `The bid has ${terms.gPerKWh} g/kWh, and the order takes at most ${wants.maxGPerKWh}.`,
      'Bid for cleaner hours.',
    );
}

export function withdraw(desk: Desk, { bid: id }: CommandOf<'withdraw'>): string {
  const made = ownRow(desk, desk.market.bids, 'bid', id, providerOf);
  if (made.life.state !== 'open') throw impossible(`The bid ${id} is ${made.life.state}.`, 'Nothing was changed.');
  closeBid(desk, made, 'withdrawn');
  return id;
}

/** Which islands work in a lease. Their signatures were looked at before. */
export function islands(desk: Desk, { lease: id, islands: named }: CommandOf<'islands'>): string {
  const { market, nowS } = desk;
  const lease = ownRow(desk, market.leases, 'lease', id, providerOf);
  if (lease.life.state === 'closed') throw impossible(`The lease ${id} is closed.`, 'Nothing was changed.');
  const known = new Set(market.islands.of(id).map(({ key }) => key));
  for (const { key } of named) {
    if (known.has(key)) continue;
    known.add(key);
    const elsewhere = market.islands.of(key);
    const other = elsewhere.find(({ lease: where }) => (market.leases.get(where)?.life.state ?? 'closed') !== 'closed');
    if (other !== undefined)
      throw impossible(`The island ${key} works in the lease ${other.lease}.`, 'Give each lease islands of its own.');
    // What it trained for this run before was counted there, or is too old.
    const before = elsewhere.filter(({ run }) => run === lease.run.id).flatMap(({ fragments }) => fragments);
    const newest = [...Map.groupBy(before, ({ fragment }) => fragment)].map(([fragment, counted]) => ({
      fragment,
      merged: Math.max(...counted.map(({ merged }) => merged)),
      tokens: 0,
    }));
    market.islands.set(islandId(id, key), { key, lease: id, run: lease.run.id, fragments: newest });
  }
  if (known.size > 4 * lease.islands)
    throw impossible(
      `The lease ${id} is for ${lease.islands} islands, and had ${known.size} keys.`,
      'Keep the keys of islands.',
    );
  market.leases.set(id, { ...lease, paidUntilS: lease.paidUntilS ?? Math.max(nowS, lease.beganS) });
  note(desk, 'lease-joined', id);
  return id;
}

/** The machine is needed elsewhere: it trains on until the notice has passed, and is paid for that. */
export function reclaim(desk: Desk, { lease: id }: CommandOf<'reclaim'>): string {
  const lease = ownRow(desk, desk.market.leases, 'lease', id, providerOf);
  if (lease.life.state === 'closed') moved(LEASE, id, lease.life, 'active', desk.nowS);
  if (lease.reclaimedAtS !== null) return id;
  // Nobody shall pay for hours that will not be.
  desk.market.leases.set(id, { ...lease, reclaimedAtS: desk.nowS + lease.noticeS, premiumMicro: null });
  note(desk, 'lease-reclaimed', id);
  return id;
}

/** Of either side. */
export function endLease(desk: Desk, { lease: id }: CommandOf<'close-lease'>): string {
  const lease = ownRow(desk, desk.market.leases, 'lease', id, ({ tenant, provider }) => [tenant, provider]);
  closeLease(desk, lease, desk.by === lease.tenant ? 'closed-by-tenant' : 'closed-by-provider');
  return id;
}
