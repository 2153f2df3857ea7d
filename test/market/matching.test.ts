import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { PREFERENCES, type Preference } from '../../src/exchange/protocol/run-file/market.ts';
import { bidsOn } from '../../src/market/core/matching/bidding.ts';
import { missingIslands, reservedIslands } from '../../src/market/core/matching/capacity.ts';
import { type Choosable, choose } from '../../src/market/core/matching/choose.ts';
import { quoteFor } from '../../src/market/core/matching/quote.ts';
import { reliabilityOf } from '../../src/market/core/matching/reputation.ts';
import { matchingProviders } from '../../src/market/core/matching/screen.ts';
import { hoursAhead } from '../../src/market/core/matching/windows.ts';
import type { OrderRequirements } from '../../src/market/core/model/terms.ts';
import { BEGIN_S, keyOf, OFFER, WANTS, World } from './world.ts';

const RULES = { noticeS: 60, validS: 120 };
const order = { id: 'o', wants: WANTS, room: 3 };

describe('a provider bids', () => {
  it('a token price that earns its hourly price', () => {
    const bid = bidsOn(order, OFFER, [], RULES, BEGIN_S)[0]!;
    // 0.036 credits for an hour of 1,000 tokens a second.
    expect(bid).toMatchObject({ islands: 2, tokensPerS: 1_000, price: { perMTokensMicro: 10_000, perHourMicro: 0 } });
    expect(bid.hours).toBeUndefined();
    expect(bidsOn(order, OFFER, [{ islands: 2, hours: undefined }], RULES, BEGIN_S)).toEqual([]);
  });

  it('until sunset, but not for its last minutes', () => {
    const window = { islands: 1, chance: 0.8, perHourMicro: 18_000, gPerKWh: 41 };
    const sunny = { ...OFFER, windows: [{ ...window, fromS: BEGIN_S - 3_600, untilS: BEGIN_S + 7_200 }] };
    expect(bidsOn(order, sunny, [], RULES, BEGIN_S)[0]).toMatchObject({
      islands: 1,
      chance: 0.8,
      price: { perMTokensMicro: 5_000 },
      hours: { fromS: BEGIN_S, untilS: BEGIN_S + 7_200 },
    });
    expect(bidsOn(order, sunny, [], RULES, BEGIN_S + 7_000)).toEqual([]);
    const tonight = { ...WANTS, hours: { fromS: BEGIN_S + 20_000, untilS: BEGIN_S + 30_000 } };
    expect(bidsOn({ ...order, wants: tonight }, sunny, [], RULES, BEGIN_S)).toEqual([]);
  });
});

const bid = (id: string, perMTokensMicro: number, more: Partial<Choosable> = {}): Choosable => ({
  id,
  islands: 1,
  perMTokensMicro,
  tokensPerS: 1_000,
  reliability: 0.9,
  gPerKWh: 100,
  hours: null,
  ...more,
});

describe('a tenant takes', () => {
  it('the cheapest bids, adjusted for reliability', () => {
    const bids = [bid('dear', 30), bid('cheap', 10, { islands: 2 }), bid('breaks', 9, { reliability: 0.2 })];
    expect(choose(bids, 3, [])).toEqual([
      { bid: 'cheap', islands: 2, hours: null },
      { bid: 'dear', islands: 1, hours: null },
    ]);
    expect(choose(bids, 3, [{ islands: 2, hours: null }])).toEqual([{ bid: 'cheap', islands: 1, hours: null }]);
  });

  it('bids by its preference, with ties broken by price', () => {
    const dirty = bid('dirty', 10, { gPerKWh: 500, tokensPerS: 2_000 });
    const bids = [dirty, bid('dear', 30, { gPerKWh: 40 }), bid('clean', 20, { gPerKWh: 40, reliability: 0.5 })];
    const first = (prefer: Preference) => choose(bids, 1, [], prefer).map((each) => each.bid);
    expect(PREFERENCES.map(first)).toEqual([['dirty'], ['dear'], ['dirty'], ['dirty']]);
  });

  it('consecutive solar windows', () => {
    const day = { fromS: BEGIN_S, untilS: BEGIN_S + 3_600 };
    const next = { fromS: BEGIN_S + 3_600, untilS: BEGIN_S + 7_200 };
    const bids = [bid('here', 10, { hours: day }), bid('same', 11, { hours: day }), bid('there', 12, { hours: next })];
    expect(choose(bids, 1, []).map((each) => each.bid)).toEqual(['here', 'there']);
  });

  it('only the missing hours of overlapping windows', () => {
    const hours = (from: number, until: number) => ({ fromS: BEGIN_S + 3_600 * from, untilS: BEGIN_S + 3_600 * until });
    const bids = [bid('east', 10, { hours: hours(0, 6) }), bid('west', 11, { hours: hours(4, 10), islands: 3 })];
    expect(choose(bids, 1, [])).toEqual([
      { bid: 'east', islands: 1, hours: hours(0, 6) },
      { bid: 'west', islands: 1, hours: hours(6, 10) },
    ]);
    // Two more islands for the whole window beat three for its end.
    expect(choose(bids, 3, [])[1]).toEqual({ bid: 'west', islands: 2, hours: hours(4, 10) });
  });
});

it('future hours show free and expected capacity', () => {
  const world = new World();
  const noon = {
    fromS: BEGIN_S + 3_600,
    untilS: BEGIN_S + 7_200,
    islands: 1,
    chance: 0.5,
    perHourMicro: 9_000,
    gPerKWh: 41,
  };
  world.do('P', { kind: 'offer', offer: OFFER });
  world.do('Q', { kind: 'offer', offer: { ...OFFER, windows: [noon] } });
  world.fund('T', 20);
  const { order } = world.deploy('T');
  world.lease('T', 'P', order, { hours: { fromS: BEGIN_S, untilS: BEGIN_S + 3_600 } });
  const hours = hoursAhead(world.market, BEGIN_S, 3);
  expect(hours.map(({ islands, expectedIslands, cheapestMicro }) => [islands, expectedIslands, cheapestMicro])).toEqual(
    [
      [1, 1, 36_000],
      [3, 2.5, 9_000],
      [2, 2, 36_000],
    ],
  );
});

it('a quote lists the offers that an order would accept, their cost, and the market depth', () => {
  const world = new World();
  const tonight = { fromS: BEGIN_S + 36_000, untilS: BEGIN_S + 64_800 };
  const west = { fromS: BEGIN_S, untilS: BEGIN_S + 50_400, islands: 1, chance: 0.5, perHourMicro: 18_000, gPerKWh: 41 };
  world.do('P', { kind: 'offer', offer: { ...OFFER, name: 'grid' } });
  world.do('Q', { kind: 'offer', offer: { ...OFFER, name: 'sun', perHourMicro: 18_000, windows: [west] } });
  const wants = { ...WANTS, islands: 2, hours: tonight };
  const { filled, tokens, costMicro, depth } = quoteFor(world.market, wants, BEGIN_S);
  expect(filled).toBe(1);
  expect(depth.map(({ name, islands, taken, perMTokensMicro }) => [name, islands, taken, perMTokensMicro])).toEqual([
    ['sun', 1, 1, 5_000],
    ['grid', 2, 2, 10_000],
  ]);
  // The solar window of four hours has probability 0.5. The grid offer supplies one island for all eight hours, and
  // another after sunset.
  expect([tokens, costMicro]).toEqual([50.4e6, 7.2e6 * 0.005 + 43.2e6 * 0.01]);
  expect(quoteFor(world.market, { ...wants, maxPerMTokensMicro: 1 }, BEGIN_S)).toMatchObject({ filled: 0, depth: [] });
});

describe('an order does not exclude', () => {
  const world = new World();
  world.do('P', { kind: 'offer', offer: OFFER });

  it('a new provider when it requires a reliability of 0.67', () => {
    expect(matchingProviders(world.market, { ...WANTS, minReliability: 0.67 }, BEGIN_S)).toEqual([keyOf('P')]);
    expect(matchingProviders(world.market, { ...WANTS, minReliability: 0.68 }, BEGIN_S)).toEqual([]);
  });

  it('a reliable provider when hundreds of new ones are cheaper', () => {
    const crowd = new World();
    const names = Array.from({ length: 300 }, (_, i) => String.fromCharCode(0x1000 + i));
    for (const name of names) crowd.do(name, { kind: 'offer', offer: { ...OFFER, perHourMicro: 1 } });
    crowd.do('P', { kind: 'offer', offer: OFFER });
    const kept = { kept: 1, broken: 0, tokens: 0, promisedTokens: 0, wronged: 0, atS: BEGIN_S };
    crowd.market.reputations.set(keyOf('P'), kept);
    expect(matchingProviders(crowd.market, WANTS, BEGIN_S)).toHaveLength(200);
    expect(matchingProviders(crowd.market, WANTS, BEGIN_S)).toContain(keyOf('P'));
  });

  it('a provider on price because its islands had to wait in other runs', () => {
    const waited = { kept: 2, broken: 0, tokens: 500, promisedTokens: 1_000, wronged: 0, atS: BEGIN_S };
    const market = { ...world.market, reputations: new Map([[keyOf('P'), waited]]) as never };
    expect(matchingProviders(market, { ...WANTS, maxPerMTokensMicro: 10_000 }, BEGIN_S)).toEqual([keyOf('P')]);
    expect(matchingProviders(market, { ...WANTS, tokensPerS: 501 }, BEGIN_S)).toEqual([]);
  });

  it('an offer that is clean on only one of its two days', () => {
    const day = { untilS: BEGIN_S + 3_600, islands: 1, chance: 1, perHourMicro: 3_600 };
    const windows = [
      { ...day, fromS: BEGIN_S, gPerKWh: 400 },
      { ...day, fromS: BEGIN_S + 86_400, untilS: BEGIN_S + 90_000, gPerKWh: 40 },
    ];
    const sunny = { ...OFFER, windows };
    const sun = new World();
    sun.do('P', { kind: 'offer', offer: sunny });
    const wants = { ...WANTS, maxGPerKWh: 50, hours: { fromS: BEGIN_S, untilS: BEGIN_S + 172_800 } };
    expect(matchingProviders(sun.market, wants, BEGIN_S)).toEqual([keyOf('P')]);
    expect(bidsOn({ ...order, wants }, sunny, [], RULES, BEGIN_S).map(({ hours }) => hours!.fromS)).toEqual([
      BEGIN_S + 86_400,
    ]);
  });
});

it('a provider that is leased for one hour bids for the other hours', () => {
  const hours = { fromS: BEGIN_S, untilS: BEGIN_S + 28_800 };
  const taken = [{ islands: 1, hours: { fromS: BEGIN_S + 7_200, untilS: BEGIN_S + 10_800 } }];
  const bids = bidsOn({ ...order, wants: { ...WANTS, hours } }, { ...OFFER, islands: 1 }, taken, RULES, BEGIN_S);
  expect(bids.map((each) => each.hours)).toEqual([
    { fromS: BEGIN_S, untilS: BEGIN_S + 7_200 },
    { fromS: BEGIN_S + 10_800, untilS: BEGIN_S + 28_800 },
  ]);
});

describe('a quote matches the outcome of the order', () => {
  /** Runs bidding rounds: all invited providers bid with their free islands, and the tenant chooses. */
  function ordered(world: World, wants: OrderRequirements, prefer: Preference) {
    const { market } = world;
    const { order } = world.deploy('T', {}, wants, true);
    for (let round = 0; round < 10; round++) {
      for (const provider of market.orders.get(order)!.asked) {
        const { terms } = market.offers.get(provider)!;
        const room = missingIslands(world, market.orders.get(order)!);
        for (const each of bidsOn(
          { id: order, wants, room },
          terms,
          reservedIslands(market, provider),
          RULES,
          world.nowS,
        ))
          world.do(provider[0]!, { kind: 'bid', bid: each });
      }
      const bids = market.bids
        .of(order)
        .filter(({ life }) => life.state === 'open')
        .map(({ id, provider, terms, hours = null }) => ({
          ...bid(id, terms.price.perMTokensMicro, { hours, islands: terms.islands, gPerKWh: terms.gPerKWh }),
          reliability: reliabilityOf(market, provider),
        }));
      const leases = market.leases.of(order).map(({ islands, hours = null }) => ({ islands, hours }));
      for (const { bid: id, islands, hours } of choose(bids, wants.islands, leases, prefer))
        world.do('T', { kind: 'accept', bid: id, islands, invitation: 'x', ...(hours === null ? {} : { hours }) });
      world.pass(RULES.validS);
      if (market.orders.get(order)!.life.state !== 'open') break;
    }
    const leases = market.leases.of(order);
    const islandS = leases.reduce((sum, { islands, hours }) => sum + islands * (hours!.untilS - hours!.fromS), 0);
    const cost = leases.reduce(
      (sum, { islands, hours, price, tokensPerS }) =>
        sum + (islands * (hours!.untilS - hours!.fromS) * tokensPerS * price.perMTokensMicro) / 1e6,
      0,
    );
    return { islandS, cost };
  }

  it('for any offers, windows and prices', async () => {
    const hour = (from: number, until: number) => ({ fromS: BEGIN_S + 3_600 * from, untilS: BEGIN_S + 3_600 * until });
    const window = fc
      .record({
        from: fc.integer({ min: 0, max: 3 }),
        long: fc.integer({ min: 1, max: 3 }),
        price: fc.integer({ min: 1, max: 9 }),
        gPerKWh: fc.constantFrom(40, 400),
      })
      .map(({ from, long, price, gPerKWh }) => ({ from, until: from + long, price: 3_600 * price, gPerKWh }));
    const offers = fc.array(
      fc.record({ islands: fc.integer({ min: 1, max: 3 }), morning: fc.option(window), evening: fc.option(window) }),
      { minLength: 1, maxLength: 4 },
    );
    await fc.assert(
      fc.property(
        offers,
        fc.integer({ min: 1, max: 4 }),
        fc.constantFrom(...PREFERENCES),
        fc.option(fc.constant(50)),
        fc.boolean(),
        (all, islands, prefer, clean, isBusy) => {
          const world = new World();
          world.fund('T', 20);
          for (const [i, { islands: own, morning, evening }] of all.entries()) {
            const windows = [morning, evening].flatMap((each, half) =>
              each === null
                ? []
                : [
                    {
                      ...hour(1 + 6 * half + each.from, 1 + 6 * half + each.until),
                      islands: own,
                      chance: 1,
                      perHourMicro: each.price,
                      gPerKWh: each.gPerKWh,
                    },
                  ],
            );
            world.do('PQRS'[i]!, {
              kind: 'offer',
              offer: { ...OFFER, islands: own, windows, perHourMicro: 3_600 * (i + 3) },
            });
          }
          if (isBusy) {
            world.fund('U', 1);
            world.lease('U', 'P', world.deploy('U', {}, { hours: hour(4, 5) }).order);
          }
          const wants = { ...WANTS, islands, hours: hour(1, 13), ...(clean === null ? {} : { maxGPerKWh: clean }) };
          const quote = quoteFor(world.market, wants, world.nowS, prefer);
          const { islandS, cost } = ordered(world, wants, prefer);
          expect(islandS / (islands * 12 * 3_600)).toBeCloseTo(quote.filled, 6);
          expect(cost).toBeCloseTo(quote.costMicro, -1);
        },
      ),
      { numRuns: 200 },
    );
  });
});
