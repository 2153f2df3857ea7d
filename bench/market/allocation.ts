import { executeCommand } from '../../src/market/core/market.ts';
import { bidsOn } from '../../src/market/core/matching/bidding.ts';
import { missingIslands, reservedIslands } from '../../src/market/core/matching/capacity.ts';
import { choose } from '../../src/market/core/matching/choose.ts';
import { reliabilityOf } from '../../src/market/core/matching/reputation.ts';
import { type Market, newMarket } from '../../src/market/core/model/state.ts';
import {
  type OfferTerms,
  type OrderRequirements,
  perMTokensMicro,
  speedFor,
} from '../../src/market/core/model/terms.ts';
import { type Random, seededRandom } from '../../src/util/random.ts';
import { loadHighs } from '../energy/solvers/milp.ts';
import { keyOf, offerOf } from './participants.ts';

/**
 * Allocation efficiency in small markets. Orders for future hours arrive one at a time and accept bids by the market's
 * rules. The baseline is an offline optimum that knows all orders and offers and may switch islands hourly. The
 * objective is tenant surplus: the maximum price minus the price paid.
 */
const NOW_S = 1_800_000_000;
const HOUR_S = 3_600;
const HOURS = 12;
const FLOP_PER_TOKEN = 1e6;

interface Small {
  readonly offers: readonly OfferTerms[];
  readonly orders: readonly OrderRequirements[];
}

/** @returns for each seed, the market's surplus divided by the optimal surplus */
export async function allocation(seeds: number): Promise<readonly number[]> {
  const solve = await loadHighs();
  return Array.from({ length: seeds }, (_, seed) => {
    const small = smallMarket(seededRandom(seed + 1));
    const best = solve(problemOf(small)).ObjectiveValue ?? 0;
    return best < 1 ? 1 : gainOf(small) / best;
  });
}

const between = (random: Random, low: number, high: number): number =>
  low + Math.floor(random.uniform() * (high - low + 1));

function smallMarket(random: Random): Small {
  const hoursOf = (minHours: number) => {
    const from = between(random, 0, HOURS - minHours);
    return { fromS: NOW_S + from * HOUR_S, untilS: NOW_S + between(random, from + minHours, HOURS) * HOUR_S };
  };
  const offers = Array.from({ length: between(random, 6, 14) }, () => {
    const offer = { ...offerOf(0.5, random.uniform()), islands: between(random, 1, 4) };
    const { islands, perHourMicro, gPerKWh } = offer;
    // Half of the providers are available only during a solar window.
    const windows = random.uniform() < 0.5 ? [] : [{ ...hoursOf(3), islands, perHourMicro, gPerKWh, chance: 1 }];
    return { ...offer, windows };
  });
  const orders = Array.from({ length: between(random, 2, 5) }, () => ({
    islands: between(random, 1, 6),
    flopPerToken: FLOP_PER_TOKEN,
    maxPerMTokensMicro: between(random, 20_000, 100_000),
    hours: hoursOf(2),
  }));
  return { offers, orders };
}

const priceOf = (offer: OfferTerms, wants: OrderRequirements): number =>
  perMTokensMicro({
    price: { perMTokensMicro: 0, perHourMicro: offer.perHourMicro },
    tokensPerS: speedFor(offer, wants),
  });

/** Tenant surplus per island-hour of an offer. */
const gainPerHour = (offer: OfferTerms, wants: OrderRequirements): number =>
  ((wants.maxPerMTokensMicro! - priceOf(offer, wants)) * speedFor(offer, wants) * HOUR_S) / 1e6;

/** The offline problem in CPLEX LP format. Variables count the islands per order, offer and hour. */
function problemOf({ offers, orders }: Small): string {
  const terms: string[] = [];
  const limits = new Map<string, { names: string[]; most: number }>();
  const limit = (row: string, name: string, most: number): void => {
    const known = limits.get(row) ?? { names: [], most };
    limits.set(row, known);
    known.names.push(name);
  };
  for (const [o, order] of orders.entries())
    for (const [i, offer] of offers.entries()) {
      const gain = gainPerHour(offer, order);
      if (gain <= 0) continue;
      for (let hour = 0; hour < HOURS; hour++) {
        const atS = NOW_S + hour * HOUR_S;
        const isAvailable = [order.hours!, ...offer.windows].every(({ fromS, untilS }) => fromS <= atS && atS < untilS);
        if (!isAvailable) continue;
        const name = `x_${o}_${i}_${hour}`;
        terms.push(`${gain.toFixed(6)} ${name}`);
        limit(`order_${o}_${hour}`, name, order.islands);
        limit(`offer_${i}_${hour}`, name, offer.islands);
      }
    }
  const names = terms.map((term) => term.split(' ')[1]!);
  if (names.length === 0) return 'Maximize\n obj: 0 x\nSubject To\n c: x <= 0\nEnd\n';
  const rows = [...limits].map(([row, { names: own, most }]) => ` ${row}: ${own.join(' + ')} <= ${most}`);
  return `Maximize\n obj: ${terms.join('\n + ')}\nSubject To\n${rows.join('\n')}\nGeneral\n ${names.join('\n ')}\nEnd\n`;
}

/** Tenant surplus under the real market's orders, bids and leases. */
function gainOf({ offers, orders }: Small): number {
  const market = newMarket();
  let commands = 0;
  const act: Act = (by, command) =>
    executeCommand(market, { command, id: `c${++commands}`, by, nowS: NOW_S, heardS: () => NOW_S }).id;
  const tenant = keyOf('t', 0);
  act(null, { kind: 'top-up', account: tenant, amountMicro: 1e12, reference: '1' });
  for (const [i, offer] of offers.entries()) act(keyOf('p', i), { kind: 'offer', offer });
  for (const wants of orders) {
    const run = { id: 'run', host: keyOf('h', 0) };
    const groups = [{ wants, biddingS: 60, stands: false }];
    const order = `${act(tenant, { kind: 'deploy', run, depositMicro: 1e6, whenOverdrawn: 'pause', groups })}.1.1`;
    // Repeat bidding until the tenant accepts no more bids.
    while (round(market, order, offers, act)) {}
  }
  return [...market.leases.entries()].reduce((sum, [, { order, provider, islands, hours }]) => {
    const offer = market.offers.get(provider)!.terms;
    const { wants } = market.orders.get(order)!;
    return sum + (islands * (hours!.untilS - hours!.fromS) * gainPerHour(offer, wants)) / HOUR_S;
  }, 0);
}

type Act = (by: string | null, command: Parameters<typeof executeCommand>[1]['command']) => string;

/** One bidding round. @returns whether the tenant accepted a bid */
function round(market: Market, order: string, offers: readonly OfferTerms[], act: Act): boolean {
  const { wants, tenant, asked } = market.orders.get(order)!;
  if (market.orders.get(order)!.life.state !== 'open') return false;
  for (const provider of asked) {
    const offer = offers[Number.parseInt(provider.slice(1), 10)]!;
    const room = missingIslands({ market }, market.orders.get(order)!);
    const reserved = reservedIslands(market, provider);
    for (const bid of bidsOn({ id: order, wants, room }, offer, reserved, { noticeS: 60, validS: 60 }, NOW_S))
      act(provider, { kind: 'bid', bid });
  }
  const open = market.bids.of(order).filter(({ life }) => life.state === 'open');
  const bids = open.map(({ id, terms, provider, hours = null }) => ({
    id,
    hours,
    islands: terms.islands,
    gPerKWh: terms.gPerKWh,
    tokensPerS: terms.tokensPerS,
    perMTokensMicro: terms.price.perMTokensMicro,
    reliability: reliabilityOf(market, provider),
  }));
  const leased = market.leases.of(order).map(({ islands, hours = null }) => ({ islands, hours }));
  const chosen = choose(bids, wants.islands, leased);
  for (const { bid, islands, hours } of chosen)
    act(tenant, { kind: 'accept', bid, islands, invitation: 'x', ...(hours === null ? {} : { hours }) });
  for (const { id, provider } of open)
    if (market.bids.get(id)!.life.state === 'open') act(provider, { kind: 'withdraw', bid: id });
  return chosen.length > 0;
}
