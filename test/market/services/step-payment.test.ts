import { expect, it } from 'vitest';
import type { SignedReceipt } from '../../../src/coordinator/store/receipts.ts';
import type { IslandVerification, TenantOptions } from '../../../src/market/agents/tenant/options.ts';
import { islandKey, receiptOf } from '../world.ts';
import { VirtualMarket } from './virtual-market.ts';

/** The tenant's agent pays for an island with step checks. Each merge has 100,000 tokens, for 1,000 micro-credits. */
async function rented() {
  const market = new VirtualMarket();
  const { world } = market;
  const receipts: SignedReceipt[] = [];
  const refuted = new Map<string, string>();
  const run: { result: IslandVerification | undefined } = {
    result: { method: 'steps', passed: 0, pending: 1, payableTokens: 0, forfeitedTokens: 0 },
  };
  let stop = new AbortController();
  const start = async (more: Partial<TenantOptions> = {}): Promise<void> => {
    stop = new AbortController();
    const sources = { receipts: async () => receipts, refuted: () => refuted, verification: () => () => run.result };
    const order = { stands: true, accepts: false, islands: async () => undefined };
    void market.rent({}, { ...sources, ...order, signal: stop.signal, ...more });
    await market.pass(1);
  };
  await start({ outlastsDeployment: true });
  const lease = world.lease('T', 'P', market.mine('T').orders[0]!.id);
  const key = islandKey('P', lease);
  const merge = async (to: string, merges: number): Promise<void> => {
    await market.pass(100);
    for (let i = 0; i < merges; i++) {
      const receipt = receiptOf('a-run', key, 200 * (receipts.length + 1), 100_000, world.nowS);
      receipts.push({ receipt, signature: 's'.repeat(86) });
      world.do('P', { kind: 'work', lease: to, receipts: [] }, [receipt]);
      await market.pass(1);
    }
  };
  await merge(lease, 3);
  return {
    market,
    lease,
    key,
    run,
    refuted,
    start,
    merge,
    async end(): Promise<void> {
      stop.abort();
      await market.pass(20);
    },
    /** @returns the provider's funds after the agent has read the new result */
    async paidAfter(change: Partial<IslandVerification> = {}): Promise<number> {
      run.result &&= { ...run.result, ...change };
      await market.pass(20);
      return market.mine('P').funds.availableMicro;
    },
  };
}

it('pays payable tokens at once, holds the others past the fixed hold, and never pays forfeited ones', async () => {
  const { market, paidAfter, end } = await rented();
  await market.pass(700);
  expect(await paidAfter()).toBe(0);
  expect(await paidAfter({ payableTokens: 100_000 })).toBe(1_000);
  expect(await paidAfter({ payableTokens: 250_000, forfeitedTokens: 50_000 })).toBe(2_500);
  await end();
  market.world.pass(8 * 86_400);
  expect([market.world.funds('P'), market.world.funds('T')]).toEqual([0.0025, 99.9975]);
});

it('a stop and a restart release nothing, even without results, and the next order settles the work', async () => {
  const { market, run, start, end, paidAfter } = await rented();
  await end();
  const { result } = run;
  run.result = undefined;
  await start();
  await end();
  market.world.pass(2 * 86_400, true);
  expect(market.world.funds('P')).toBe(0);
  run.result = result;
  await start();
  expect(await paidAfter({ payableTokens: 300_000 })).toBe(3_000);
});

it('pays held work by the fixed rule once the host has stopped verifying it', async () => {
  const { market, paidAfter, end } = await rented();
  expect(await paidAfter({ method: 'none' })).toBe(0);
  await end();
  expect(market.world.funds('P')).toBe(0.003);
});

it('rejects the held work of a deployment that closed before its island was refuted', async () => {
  const { market, key, refuted, paidAfter } = await rented();
  const deployment = market.mine('T').deployments[0]!.id;
  market.world.do('T', { kind: 'close-deployment', deployment, because: 'closed-by-tenant' });
  expect(await paidAfter({ payableTokens: 100_000 })).toBe(1_000);
  refuted.set(key, 'False work.');
  await market.pass(20);
  market.world.pass(8 * 86_400);
  expect(market.world.funds('P')).toBe(0.001);
});

it('an island that rejoins under a new lease is neither paid early nor charged twice', async () => {
  const { market, lease, key, merge, paidAfter } = await rented();
  const { world } = market;
  expect(await paidAfter({ payableTokens: 200_000, forfeitedTokens: 100_000 })).toBe(2_000);
  world.do('P', { kind: 'close-lease', lease });
  const next = world.lease('T', 'P', market.mine('T').orders[0]!.id);
  world.do('P', { kind: 'islands', lease: next, islands: [{ key, signature: 's'.repeat(86) }] });
  world.market.islands.delete(`${next}/${islandKey('P', next)}`);
  await merge(next, 2);
  expect(await paidAfter()).toBe(2_000);
  expect(await paidAfter({ payableTokens: 400_000 })).toBe(4_000);
});
