import { expect, it, onTestFinished, vi } from 'vitest';
import { offerOf, outsideOwnersPause } from '../../../src/coordinator/run/market/machine-offer.ts';
import { parseSite } from '../../../src/energy/site/site-file.ts';
import { newIdentity } from '../../../src/exchange/protocol/identity.ts';
import { RunHost } from '../../../src/host/host.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import { pricesOf } from '../../../src/market/agents/provider/prices.ts';
import { signMessage } from '../../../src/market/core/message.ts';
import { MarketHost } from '../../../src/market/server/market-host.ts';
import { newRuns } from '../../host/api/fixtures.ts';
import { hostOptions } from '../../host/host-options.ts';
import { BEGIN_S, OFFER } from '../world.ts';

it("a participant whose clock is wrong, or is set, uses the market's time and says so", async () => {
  const host = await RunHost.open(hostOptions(newRuns(), { isLasting: false, hasMarket: true }));
  onTestFinished(() => host.close());
  let aheadS = 7_200;
  const clock = vi.spyOn(MarketHost.prototype, 'nowS', 'get');
  onTestFinished(() => clock.mockRestore());
  clock.mockImplementation(() => Math.floor(Date.now() / 1000) + aheadS);
  const said: string[] = [];
  const client = await MarketClient.open(host.marketUrl, await newIdentity(), (sentence) => said.push(sentence));
  await client.send({ kind: 'offer', offer: OFFER });
  aheadS = -86_400;
  expect((await client.mine()).key).toBe(client.identity.publicKey);
  aheadS = 0;
  await client.send({ kind: 'offer', offer: null });
  expect(said).toEqual([expect.stringMatching(/clock is .* behind/), expect.stringMatching(/clock is .* ahead of/)]);
});

it('a market that was suspended gives its participants time to return', async () => {
  let nowS = BEGIN_S;
  const market = await MarketHost.open({ folder: newRuns(), store: undefined, onFault: () => {}, nowS: () => nowS });
  onTestFinished(() => market.close());
  const command = { kind: 'offer', offer: OFFER } as const;
  const signed = { market: market.key, nonce: 'n'.repeat(16), atS: nowS, command };
  await market.take(await signMessage(await newIdentity(), signed), '192.0.2.1');
  const offersAfter = async (seconds: number): Promise<number> => {
    nowS += seconds;
    await market.pass();
    return (await market.about()).offers;
  };
  const offers: number[] = [];
  for (const seconds of [3_600, 100, 100, 101]) offers.push(await offersAfter(seconds));
  expect(offers).toEqual([1, 1, 1, 0]);
});

it('a machine that its owner has paused is not on offer until the pause ends', () => {
  const offered = (kind: 'pause' | 'resume', untilMs: number | null) =>
    outsideOwnersPause(OFFER, { kind, untilMs }, 1_000);
  expect([offered('pause', null), offered('pause', 2_000)]).toEqual([undefined, undefined]);
  expect([offered('pause', 1_000), offered('resume', null)]).toEqual([OFFER, OFFER]);
});

it.each(['09:00', '09:10', '09:20'])('an offer begins when quiet hours end at %s', (end) => {
  const site = parseSite(
    `name: home
location: { latitudeDeg: 51.5, longitudeDeg: 0, timeZone: UTC }
machine: { trainW: 300 }
policy: { mode: always, quietHours: [{ from: '22:10', to: '${end}' }] }`,
    'site.yaml',
  );
  const machine = {
    tokensPerS: 1,
    accelerator: null,
    prices: pricesOf({}),
    region: null,
    uplinkMbitPerS: null,
    attributes: {},
  };
  const { fromS, untilS } = offerOf(site, machine, Date.parse('2027-01-15T08:53:27Z'))!.windows[0]!;
  expect([fromS, untilS].map((atS) => new Date(1000 * atS).toISOString().slice(11, 16))).toEqual([end, '22:10']);
});
