import { expect, it, onTestFinished } from 'vitest';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { RunHost } from '../../../src/host/host.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { requireReachable } from '../../../src/market/agents/tenant/reachability.ts';
import { dialBack } from '../../../src/market/server/dial-back.ts';
import { newRuns } from '../../host/api/fixtures.ts';
import { hostOptions } from '../../host/host-options.ts';

it.each([
  ['192.168.1.2:7420', false, '203.0.113.7', true, /behind NAT.*community serve/],
  ['203.0.113.7:7420', true, '203.0.113.7', false, /cannot connect.*port 7420/],
  ['203.0.113.7:7420', true, '203.0.113.7', true, /^reachable$/],
  ['[2001:db8::7]:7420', false, '2001:db8::7', false, /cannot connect/],
  // The tenant's choice, and a market that sees only its own proxy.
  ['192.168.1.2:7420', true, '203.0.113.7', false, /^reachable$/],
  ['192.168.1.2:7420', false, '127.0.0.1', false, /^reachable$/],
])('a run at %s (announced: %s), seen at %s (port open: %s)', async (at, isAnnounced, address, isReachable, result) => {
  const market = {
    reachability: async () => ({ address, isReachable }),
  };
  const checked = requireReachable(market, { addresses: [at], fingerprint: 'f'.repeat(64), isAnnounced });
  expect(await checked.then(() => 'reachable', String)).toMatch(result);
});

it("a market finds only a port with the caller's certificate, and dials only for participants", async () => {
  const host = await RunHost.open(
    hostOptions(newRuns(), { isLasting: false, hasMarket: true, tls: { tls: 'self-signed' } }),
  );
  onTestFinished(() => host.close());
  const target = { port: host.address.listens.port, fingerprint: host.marketUrl.split('fingerprint=')[1]! };
  expect(await dialBack('::ffff:127.0.0.1', target)).toEqual({ address: '127.0.0.1', isReachable: true });
  expect((await dialBack('127.0.0.1', { ...target, fingerprint: '0'.repeat(64) })).isReachable).toBe(false);
  const newcomer = await MarketClient.open(host.marketUrl, await newIdentity());
  expect(await newcomer.reachability(target)).toEqual({ address: '127.0.0.1', isReachable: null });
});
