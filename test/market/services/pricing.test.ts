import { appendFileSync, mkdirSync, mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it } from 'vitest';
import { loadOrCreateIdentity } from '../../../src/coordinator/config/identity-file.ts';
import type { MarketClient } from '../../../src/market/agents/market-client.ts';
import { LeasedIsland } from '../../../src/market/agents/provider/leased-island.ts';
import type { Command } from '../../../src/market/core/model/commands.ts';
import type { LeaseView } from '../../../src/market/server/schema.ts';
import { receiptOf } from '../world.ts';
import { VirtualMarket } from './virtual-market.ts';

/** The provider asks 0.036 credits an hour, and estimates 1,000 tokens a second: 0.01 credits per million. */
async function leaseOn(market: VirtualMarket, maxPerMTokensMicro?: number) {
  market.provide('A', () => undefined);
  await market.pass(1);
  market.rent({ maxPerMTokensMicro });
  await market.pass(10);
  return market.mine('T').leases[0]!;
}

it.each([
  [undefined, 20_000],
  [15_000, 14_000],
  [10_001, 10_000],
])('under a price limit of %s a provider bids %i, with its hourly price as the cap', async (limit, expected) => {
  const market = new VirtualMarket();
  const { price } = await leaseOn(market, limit);
  expect(price.maxPerHourMicro).toBe(36_000);
  // Prices are rounded up.
  expect([expected, expected + 1]).toContain(price.perMTokensMicro);
  expect(market.said.join('\n')).toMatch(/0\.036 credits per hour of training, at most 0\.0\d+ credits per million/);
});

it('a provider reports the time before the first step, and pauses, as idle', async () => {
  const market = new VirtualMarket();
  const lease = await leaseOn(market);
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-idle-'));
  const { publicKey } = await loadOrCreateIdentity(path.join(folder, 'island.key'));
  const sent: Command[] = [];
  const client = { send: async (command: Command) => void sent.push(command) } as unknown as MarketClient;
  const trains = Promise.withResolvers<void>();
  let isPaused = false;
  const started = { trains: trains.promise, ended: new Promise<number>(() => {}), isPaused: () => isPaused, stop() {} };
  const island = new LeasedIsland(lease, { name: 'attic', folder, invitation: '' }, client, () => started);
  const merge = async (afterS: number, merged: number): Promise<void> => {
    await market.pass(afterS);
    const receipt = receiptOf('a-run', publicKey, merged, 20, market.world.nowS);
    const line = { ...receipt, signature: 's'.repeat(86), host: publicKey };
    appendFileSync(path.join(folder, 'receipts.jsonl'), `${JSON.stringify(line)}\n`);
    await island.report();
  };
  island.run();
  await market.pass(30);
  trains.resolve();
  await merge(10, 1);
  isPaused = true;
  await market.pass(20);
  await island.report();
  isPaused = false;
  await merge(60, 2);
  expect(sent.flatMap((command) => (command.kind === 'work' ? [command.idleS] : []))).toEqual([30, 20]);
});

it.each([
  ['active', 30 + 25 + 5],
  ['closed', 5],
] as const)('a provider that restarts during a lease, which is then %s, reports %i s as idle', async (state, idleS) => {
  const market = new VirtualMarket();
  const lease = await leaseOn(market);
  const folder = path.join(mkdtempSync(path.join(tmpdir(), 'heliotrope-idle-')), '1');
  mkdirSync(folder);
  const { publicKey } = await loadOrCreateIdentity(path.join(folder, 'island.key'));
  const sent: Command[] = [];
  const client = { nowS: () => Date.now() / 1000, send: async (command: Command) => void sent.push(command) };
  /** Starts an island that loads for `loadS`, and then trains for 100 s. */
  const train = async (known: LeaseView, loadS: number): Promise<LeasedIsland> => {
    const trains = Promise.withResolvers<void>();
    const started = { trains: trains.promise, ended: new Promise<number>(() => {}), stop() {} };
    const spec = { name: 'attic', folder, invitation: '' };
    const island = new LeasedIsland(known, spec, client as unknown as MarketClient, () => started);
    island.run();
    await market.pass(loadS);
    trains.resolve();
    await market.pass(100);
    return island;
  };
  await (await train(lease, 30)).report();
  // The machine is without power.
  await market.pass(25);
  const island = await train({ ...lease, standing: { ...lease.standing, state } }, 5);
  const line = {
    ...receiptOf('a-run', publicKey, 1, 20, market.world.nowS),
    signature: 's'.repeat(86),
    host: publicKey,
  };
  appendFileSync(path.join(folder, 'receipts.jsonl'), `${JSON.stringify(line)}\n`);
  await island.report();
  expect(sent.flatMap((command) => (command.kind === 'work' ? [command.idleS] : []))).toEqual([idleS]);
});
