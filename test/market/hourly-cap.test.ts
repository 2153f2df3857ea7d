import { expect, it } from 'vitest';
import { priceOfWork } from '../../src/market/core/matching/bidding.ts';
import { sustainedTokensPerS } from '../../src/market/core/model/throughput.ts';
import { islandKey, keyOf, OFFER, receiptOf, World } from './world.ts';

const HOURLY_MICRO = 100_000;
/** For an estimate of 1,000 tokens a second. */
const PRICE = priceOfWork(HOURLY_MICRO, 1_000, 2);

function leased() {
  const world = new World();
  world.fund('T', 20);
  const lease = world.lease('T', 'P', world.deploy('T').order, { price: PRICE });
  let merged = 0;
  const work = (by: string, tokens: number, idleS?: number): void => {
    const receipt = receiptOf('run-of-T', islandKey('P', lease), ++merged, tokens, world.nowS);
    world.do(by, { kind: 'work', lease, receipts: [], idleS }, [receipt]);
  };
  return { world, lease, work, billedMicro: () => world.market.leases.get(lease)!.billedMicro };
}

it.each([
  [10_000, 1],
  [1_000, 1],
  [500, 1],
  [400, 0.8],
  [100, 0.2],
])('an hour at %i tokens/s, where 1,000 were estimated, earns %f of the hourly price', (tokensPerS, share) => {
  const { world, lease, work, billedMicro } = leased();
  for (let minute = 1; minute <= 60; minute++) {
    world.pass(60);
    work('P', 60 * tokensPerS);
    // The tenant never pays more than either price.
    expect(billedMicro()).toBeLessThanOrEqual((HOURLY_MICRO * minute) / 60);
    expect(billedMicro()).toBeLessThanOrEqual((PRICE.perMTokensMicro * 60 * minute * tokensPerS) / 1e6);
  }
  expect(billedMicro() / HOURLY_MICRO).toBeCloseTo(share, 4);
  expect(world.market.leases.get(lease)!.tokens).toBe(3_600 * tokensPerS);
});

it.each([
  ['P', 50_000],
  ['T', 100_000],
])('half an hour of idle time that %s reports leaves %i micro-credits of an hour', (by, micro) => {
  const { world, work, billedMicro } = leased();
  world.pass(3_600);
  work(by, 3_600_000, 1_800);
  expect(billedMicro()).toBe(micro);
});

it('time alone adds nothing to the bill: neither without new tokens, nor after the lease', () => {
  const { world, lease, work, billedMicro } = leased();
  world.pass(36);
  work('P', 1e6);
  world.pass(36);
  work('P', 0);
  expect(billedMicro()).toBe(1_000);
  world.do('T', { kind: 'close-lease', lease });
  world.pass(1_000);
  work('P', 1);
  expect(billedMicro()).toBe(2_000);
});

it('the time after a machine has lost power is not billed with its last tokens', () => {
  const { world, lease, work, billedMicro } = leased();
  world.pass(90);
  work('P', 72_000);
  world.silent.add(keyOf('P'));
  world.pass(3_600);
  expect(world.market.leases.get(lease)!.life).toMatchObject({ end: 'provider-silent' });
  work('T', 14_400);
  // At 800 tokens/s, the machine has trained for 108 s.
  expect(billedMicro()).toBe((HOURLY_MICRO * 108) / 3_600);
});

it("an order's hourly limit holds against the cap, however slow the bid claims to be", () => {
  const world = new World();
  world.fund('T', 20);
  const { order } = world.deploy('T', {}, { maxPerHourMicro: HOURLY_MICRO - 1 });
  expect(() => world.lease('T', 'P', order, { price: PRICE, tokensPerS: 1 })).toThrow(
    /exceeds the order's price limit/,
  );
});

const SPEEDS = [
  { flopPerToken: 1e6, flopPerS: 40e9 },
  { flopPerToken: 1e4, flopPerS: 10e9 },
];
it.each([
  [1e3, 10e9],
  [1e5, 20e9],
  [1e9, 40e9],
])('a model of %d operations a token is estimated at %d operations a second', (flopPerToken, flopPerS) => {
  expect(sustainedTokensPerS({ ...OFFER, speeds: SPEEDS }, { flopPerToken }) * flopPerToken).toBeCloseTo(flopPerS, 0);
});

it('the estimate covers whole rounds, and is unchanged for an offer with one measurement', () => {
  // 0.1 s of computing, 0.1 s for two merges, and 0.2 s for 1 MB at 40 Mbit/s.
  const workload = { flopPerToken: 4e6, tokensPerRound: 1_000, blockingMerges: 2, blockingBytes: 1e6 };
  expect(sustainedTokensPerS({ ...OFFER, speeds: SPEEDS }, { flopPerToken: 1e6, workload })).toBeCloseTo(2_500);
  expect(sustainedTokensPerS(OFFER, { flopPerToken: 1e6, workload })).toBe(1_000);
});
