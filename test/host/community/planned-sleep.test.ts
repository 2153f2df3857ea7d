import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { Provider } from '../../../src/market/agents/provider/provider.ts';
import { OFFER } from '../../market/world.ts';
import { startCommunity } from './server.ts';

const WAITING = { timeout: 300_000, interval: 50 };

it('a real server tells a provider when to wake, once it has seen its latest offer', async () => {
  const server = await startCommunity({ isFree: true });
  const stop = new AbortController();
  const offer = { ...OFFER, standby: { sleeps: true, idleW: 60, sleepW: 3 } };
  const provider = new Provider({
    client: await MarketClient.open(server.url, await newIdentity()),
    ...{ name: 'home', offer: () => offer, rules: { noticeS: 0, validS: 120 }, say() {}, signal: stop.signal },
    folder: path.join(server.folder, 'leases'),
    startIsland: () => expect.unreachable(),
  });
  const ended = provider.run();
  onTestFinished(async () => {
    stop.abort();
    await ended;
    await server.close();
  });
  await expect.poll(() => provider.wakeAtMs, WAITING).toBeGreaterThan(Date.now() + 30 * 60_000);
  expect(provider.wakeAtMs! % 900_000).toBe(0);
  offer.gPerKWh++;
  expect(provider.wakeAtMs).toBeNull();
  await expect.poll(() => provider.wakeAtMs, WAITING).toBeGreaterThan(Date.now());
  expect(server.faults).toEqual([]);
});
