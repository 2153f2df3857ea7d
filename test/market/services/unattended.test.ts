import { expect, it, vi } from 'vitest';
import { publishedOffer } from '../../../src/market/agents/provider/published-offer.ts';
import type { TenantOptions } from '../../../src/market/agents/tenant/options.ts';
import type { Window } from '../../../src/market/core/model/terms.ts';
import { offersOf, planOf, quoteOf } from '../../../src/market/server/views.ts';
import { type ErrorCode, HelioError } from '../../../src/util/errors.ts';
import { BEGIN_S, HOST, islandKey, keyOf, OFFER, receiptOf, WANTS, World } from '../world.ts';
import { VirtualMarket } from './virtual-market.ts';

/** Nights, outages and faults that nobody attends to. BEGIN_S is 08:00 UTC on 2027-01-15. */

const windowAt = (fromS: number, forS: number): Window => ({
  fromS: BEGIN_S + fromS,
  untilS: BEGIN_S + fromS + forS,
  islands: 1,
  chance: 1,
  perHourMicro: OFFER.perHourMicro,
  gPerKWh: OFFER.gPerKWh,
});
const unseen = () => undefined;
/** A standing order whose tenant replaces no lease. */
const STANDING = { stands: true, islands: async () => undefined } satisfies Partial<TenantOptions>;

it('an order says when it expects a provider, and is leased when each window opens', async () => {
  const market = new VirtualMarket();
  market.provide('A', unseen, { windows: [windowAt(420, 400), windowAt(1_200, 400)] });
  await market.pass(1);
  const shown: unknown[] = [];
  void market.rent({}, { ...STANDING, onNews: (_, mine) => shown.push(mine.deployments[0]!.standing.next) });
  await market.pass(60);
  expect(shown.at(-1)).toEqual({ what: expect.stringContaining('08:07 UTC on 2027-01-15'), atS: BEGIN_S + 420 });
  await market.pass(1_200);
  expect(market.starts).toHaveLength(2);
  for (const [i, opensS] of [420, 1_200].entries()) {
    expect(market.starts[i]! - BEGIN_S).toBeGreaterThanOrEqual(opensS);
    expect(market.starts[i]! - BEGIN_S).toBeLessThan(opensS + 15);
  }
});

it('an order that expires at night names the next provider, also one that is switched off', async () => {
  const market = new VirtualMarket();
  market.provide('A', unseen, { windows: [windowAt(7_200, 3_600)] });
  await market.pass(1);
  market.kill('A');
  await market.pass(310);
  expect(market.world.market.offers.size).toBe(0);
  const ended = market.rent().catch((error: unknown) => error);
  await market.pass(140);
  expect(await ended).toMatchObject({ code: 'HELIO-7006', what: expect.stringContaining('expected at 10:00 UTC') });
  expect(market.said.join('\n')).not.toContain('requested hours');
});

it.each<ErrorCode>(['HELIO-1005', 'HELIO-3006', 'HELIO-7002'])(
  'both agents outlast %s from the market',
  async (code) => {
    const market = new VirtualMarket();
    void market.rent({}, STANDING);
    await market.pass(1);
    const failing = new Set(['offer', 'accept']);
    market.refuse = ({ kind }) => {
      if (failing.delete(kind)) throw new HelioError(code, 'A fault.', '');
    };
    market.provide('A', unseen);
    await market.pass(40);
    expect([failing.size, market.starts.length]).toEqual([0, 1]);
  },
);

it('a provider leaves a run on which its island keeps crashing, and takes the next', async () => {
  const market = new VirtualMarket();
  market.exitStatus = (run) => (run === 'a-run' ? 1 : undefined);
  market.provide('A', unseen);
  void market.rent({}, STANDING);
  await market.pass(10);
  void market.rent({}, { ...STANDING, budgetMicro: 1e6, run: { id: 'next-run', host: HOST } });
  await market.pass(400);
  const leases = market.mine('A').leases.map(({ run, standing }) => `${run.id} ${standing.state}`);
  expect(leases.toSorted()).toEqual(['a-run closed', 'next-run active']);
});

it('a provider that has slept with a lease offers again at once', async () => {
  const market = new VirtualMarket();
  market.provide('A', unseen);
  void market.rent({}, STANDING);
  await market.pass(20);
  const sent: string[] = [];
  market.refuse = ({ kind }) => void sent.push(kind);
  vi.setSystemTime(Date.now() + 8 * 3_600_000);
  await market.pass(3);
  expect([market.starts.length, sent.includes('offer')]).toEqual([1, true]);
});

it('an island that was sent away joins again while its lease lasts', async () => {
  const market = new VirtualMarket();
  market.exitStatus = () => (market.starts.length === 1 ? 0 : undefined);
  market.provide('A', unseen);
  void market.rent({}, STANDING);
  await market.pass(150);
  expect(market.starts).toHaveLength(2);
});

it('a tenant that the market gave up on orders again, with what is left of its budget', async () => {
  const market = new VirtualMarket();
  const { world } = market;
  void market.rent({}, { ...STANDING, accepts: false });
  await market.pass(100);
  const lease = world.lease('T', 'P', market.mine('T').orders[0]!.id);
  await market.pass(100);
  world.work('P', lease, 50_000);
  const { billedMicro } = world.market.leases.get(lease)!;
  expect(billedMicro).toBeGreaterThan(0);
  await market.pass(700);
  // For one tick, the market has not heard from the tenant since the start.
  world.silent.add(keyOf('T'));
  await market.pass(1);
  world.silent.clear();
  await market.pass(20);
  expect(market.mine('T').deployments.map(({ standing, availableMicro }) => [standing.state, availableMicro])).toEqual([
    ['active', 20e6 - billedMicro],
    ['closed', 0],
  ]);
});

it.each([0, 3_600])(
  'the merged work of a home that lost power is billed, also if the host sleeps for %i s',
  async (sleepS) => {
    const market = new VirtualMarket();
    const { world } = market;
    const receipts: Awaited<ReturnType<TenantOptions['receipts']>>[number][] = [];
    void market.rent({}, { ...STANDING, accepts: false, receipts: async () => receipts });
    await market.pass(1);
    const lease = world.lease('T', 'P', market.mine('T').orders[0]!.id);
    const { genuine: _, ...receipt } = receiptOf('a-run', islandKey('P', lease), 1, 5_000, world.nowS);
    receipts.push({ receipt, signature: 's'.repeat(86) });
    world.silent.add(keyOf('P'));
    await market.pass(320);
    expect(world.market.leases.get(lease)).toMatchObject({ life: { state: 'closed' }, tokens: 0 });
    world.pass(sleepS);
    vi.setSystemTime(1000 * world.nowS);
    await market.pass(sleepS === 0 ? 130 : 20);
    expect(world.market.leases.get(lease)).toMatchObject({ tokens: 5_000 });
  },
);

it('a merge that followed the end of an order is billed by the next order of the run', async () => {
  const market = new VirtualMarket();
  const { world } = market;
  const stop = new AbortController();
  void market.rent({}, { ...STANDING, accepts: false, signal: stop.signal });
  await market.pass(1);
  const lease = world.lease('T', 'P', market.mine('T').orders[0]!.id);
  await market.pass(20);
  const { genuine: _, ...receipt } = receiptOf('a-run', islandKey('P', lease), 1, 5_000, world.nowS);
  stop.abort();
  await market.pass(20);
  expect(world.market.leases.get(lease)).toMatchObject({ life: { state: 'closed' }, tokens: 0 });
  void market.rent({}, { ...STANDING, receipts: async () => [{ receipt, signature: 's'.repeat(86) }] });
  await market.pass(140);
  expect(world.market.leases.get(lease)).toMatchObject({ tokens: 5_000 });
});

it('a provider says when a copy of it uses its key', async () => {
  const market = new VirtualMarket();
  const said: string[] = [];
  market.provide('A', unseen, {}, { say: (sentence) => said.push(sentence) });
  await market.pass(20);
  expect(said).toEqual([]);
  market.provide('A', unseen, { flopPerS: OFFER.flopPerS + 1 });
  await market.pass(20);
  expect(said).toEqual([expect.stringContaining("another machine uses this provider's key")]);
});

it('a paused home offers its later hours, on the clock of the market', () => {
  const terms = { ...OFFER, windows: [windowAt(0, 600), windowAt(3_000, 3_000)] };
  expect(publishedOffer(terms, BEGIN_S + 4_000, 7_200)?.windows).toEqual([windowAt(11_200, 2_000)]);
  expect(publishedOffer(terms, BEGIN_S + 6_000, 0)).toBeNull();
  expect(publishedOffer({ ...OFFER, windows: [] }, BEGIN_S, 0)).toBeNull();
});

it('after one lease below the estimated speed, the listing and the quote agree on the price of an hour', () => {
  const world = new World();
  world.fund('T', 20);
  world.do('P', { kind: 'offer', offer: { ...OFFER, islands: 1 } });
  const { deployment, order } = world.deploy('T');
  const lease = world.lease('T', 'P', order);
  expect(planOf(world.market, WANTS, world.nowS).sentences).toContain('1 of the offers that fit is rented out.');
  world.pass(100);
  world.work('P', lease, 60 * world.market.leases.get(lease)!.tokensPerS);
  world.do('T', { kind: 'close-deployment', deployment, because: 'run-is-over' });
  const { tokensPerS, perMTokensMicro, leases } = offersOf(world.market, WANTS.flopPerToken, world.nowS)[0]!;
  expect(leases).toEqual({ completed: 1, ended: 1 });
  expect((3_600 * tokensPerS! * perMTokensMicro!) / 1e6 / OFFER.perHourMicro).toBeCloseTo(1, 3);
  expect(quoteOf(world.market, WANTS, world.nowS).costMicro / OFFER.perHourMicro).toBeCloseTo(1, 3);
});
