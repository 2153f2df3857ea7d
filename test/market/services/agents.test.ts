import { appendFileSync, mkdirSync } from 'node:fs';
import path from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { loadOrCreateIdentity } from '../../../src/coordinator/config/identity-file.ts';
import type { SignedReceipt } from '../../../src/coordinator/store/receipts.ts';
import { lastLogOf } from '../../../src/energy/provider-page/page-text.ts';
import { addressOfUrl, requestJson } from '../../../src/exchange/net/http-client.ts';
import { type Identity, newIdentity, updateText } from '../../../src/exchange/protocol/identity.ts';
import { receiptText } from '../../../src/exchange/protocol/receipts.ts';
import { Grants } from '../../../src/host/auth/grants.ts';
import { RunHost } from '../../../src/host/host.ts';
import { MarketClient } from '../../../src/market/agents/market-client.ts';
import type { StartIsland } from '../../../src/market/agents/provider/leased-island.ts';
import { Provider } from '../../../src/market/agents/provider/provider.ts';
import { type RentalSummary, Tenant } from '../../../src/market/agents/tenant/tenant.ts';
import type { OfferTerms } from '../../../src/market/core/model/terms.ts';
import type { ParticipantView } from '../../../src/market/server/schema.ts';
import { HelioError } from '../../../src/util/errors.ts';
import { newRuns } from '../../host/api/fixtures.ts';
import { hostOptions } from '../../host/host-options.ts';
import { OFFER, receiptOf, WANTS } from '../world.ts';

const OPERATOR = { kind: 'token', name: 'a test', role: 'operator', run: null, island: null } as const;

/**
 * A market on a local port, and a fake run whose islands get a receipt for 20 tokens every 50 ms.
 * @param trains resolves when the provider learns that an island trains
 * @param missed the merge whose receipt does not reach its island
 */
async function opened(trains: Promise<void> = Promise.resolve(), missed = 0) {
  const runs = newRuns();
  const market = await RunHost.open(hostOptions(runs, { isLasting: false, hasMarket: true }));
  onTestFinished(() => market.close());
  const [host, tenantKey] = await Promise.all([newIdentity(), newIdentity()]);
  const client = await MarketClient.open(market.marketUrl, tenantKey);
  const token = new Grants(runs).make({ ...OPERATOR, forS: 60 }).secret;
  const address = await addressOfUrl(market.marketUrl, '');
  const command = { kind: 'top-up', account: tenantKey.publicKey, amountMicro: 5e6, reference: 'a test' };
  await requestJson(address, {
    method: 'POST',
    at: '/v1/market/operator/commands',
    body: { id: 'first', command },
    authorization: `Bearer ${token}`,
    remedy: '',
  });
  const receipts: SignedReceipt[] = [];
  let merges = 0;
  const banned = new Map<string, string>();
  const over = new AbortController();
  const said: string[] = [];
  const onPage: (string | undefined)[] = [];

  const startIsland: StartIsland = ({ name, folder }) => {
    const ended = Promise.withResolvers<number>();
    let isOver = false;
    mkdirSync(folder, { recursive: true });
    const key = loadOrCreateIdentity(path.join(folder, 'island.key'));
    const work = setInterval(async () => {
      const signed = await merged(host, await key, name, ++merges);
      if (isOver) return;
      receipts.push(signed);
      if (signed.receipt.merged === missed) return;
      const line = { ...signed.receipt, signature: signed.signature, host: host.publicKey };
      appendFileSync(path.join(folder, 'receipts.jsonl'), `${JSON.stringify(line)}\n`);
    }, 50);
    const stop = (): void => {
      isOver = true;
      clearInterval(work);
      ended.resolve(over.signal.aborted ? 0 : 130);
    };
    over.signal.addEventListener('abort', stop);
    onTestFinished(stop);
    const finish = (): void => {
      said.push(`${name} uploads its last round`);
      stop();
    };
    return { trains, ended: ended.promise, finish, stop };
  };

  const provide = async (name: string, offer: Partial<OfferTerms> = {}, identity: Identity | undefined = undefined) => {
    const own = await MarketClient.open(market.marketUrl, identity ?? (await newIdentity()));
    const leaving = new AbortController();
    const provider = new Provider({
      client: own,
      name,
      // A micro-credit a token: a few contributions cost something.
      offer: () => ({ ...OFFER, islands: 1, name, perHourMicro: 3_600_000, ...offer }),
      rules: { noticeS: 1, validS: 60 },
      folder: path.join(runs, name),
      startIsland,
      say(sentence, code) {
        said.push(`${name}: ${sentence}`);
        onPage.push(lastLogOf({ sentence, code }));
      },
      signal: leaving.signal,
    });
    const done = provider.run();
    onTestFinished(() => leaving.abort());
    return { client: own, leave: () => leaving.abort(), done, mine: () => own.mine() };
  };
  const rent = (islands: number): Promise<RentalSummary> =>
    new Tenant({
      client,
      run: { id: 'a-run', host: host.publicKey },
      wants: { ...WANTS, islands },
      budgetMicro: 1e6,
      accepts: true,
      stands: true,
      invite: async () => 'https://host/join#…',
      receipts: async () => receipts,
      energy: async () => new Map(),
      banned: async () => banned,
      refuted: () => new Map(),
      say: (sentence) => said.push(`tenant: ${sentence}`),
      signal: over.signal,
    }).run();
  return { client, provide, rent, over, banned, said, onPage, receipts };
}

async function merged(host: Identity, island: Identity, name: string, number: number): Promise<SignedReceipt> {
  const claimed = { steps: 10, tokens: 20, form: 'full', codec: 'f32' };
  const { genuine: _, ...plain } = receiptOf('a-run', island.publicKey, number, 20, Math.floor(Date.now() / 1000));
  const handedIn = await island.sign(updateText('a-run', { ...plain, ...claimed }, plain.hash));
  const receipt = { ...plain, island: name, claimed, handedIn };
  return { receipt, signature: await host.sign(receiptText(receipt)) };
}

const leaseOf = ({ leases }: ParticipantView) => leases[0];

it('a provider that leaves gives notice, is paid, and is replaced during the run', async () => {
  const { provide, rent, over, client, said, onPage } = await opened();
  const first = await provide('first');
  const rented = rent(1);
  await expect.poll(async () => leaseOf(await first.mine())?.tokens).toBeGreaterThan(0);
  const second = await provide('second', { perHourMicro: 7_200_000 });
  first.leave();
  await first.done;
  expect(leaseOf(await first.mine())!.standing.reason).toBe('reclaimed');
  await expect.poll(async () => leaseOf(await second.mine())?.tokens).toBeGreaterThan(0);
  over.abort();
  const { leases, billedMicro } = await rented;
  expect(leases.length).toBe(2);
  const paid = [await first.mine(), await second.mine()].map(({ funds }) => funds.availableMicro);
  expect(paid.every((micro) => micro > 0)).toBe(true);
  expect(paid[0]! + paid[1]!).toBe(billedMicro);
  expect((await client.mine()).funds.availableMicro).toBe(5e6 - billedMicro);
  // The terminal keeps the market's terms, and a homeowner's page is spared them.
  expect(said.join('\n')).toMatch(/first: bid on.*first: lease.*starts.*first: lease.*Billed/s);
  expect(onPage.join('\n')).not.toMatch(/\b(lease|bid|order|island)/);
});

it('pays for a run that ends before the provider has registered its island', async () => {
  const noticed = Promise.withResolvers<void>();
  const { provide, rent, over, receipts } = await opened(noticed.promise);
  const home = await provide('home');
  const rented = rent(1);
  await expect.poll(() => receipts.length).toBeGreaterThan(2);
  over.abort();
  noticed.resolve();
  const { tokens, billedMicro } = await rented;
  expect(tokens).toBe(20 * receipts.length);
  expect(billedMicro).toBeGreaterThan(0);
  expect((await home.mine()).funds.availableMicro).toBe(billedMicro);
});

it('pays for a merge whose receipt the island missed before it trained on', async () => {
  const noticed = Promise.withResolvers<void>();
  const { provide, rent, over, receipts } = await opened(noticed.promise, 2);
  const home = await provide('home');
  const rented = rent(1);
  // The provider's first submission must include a later merge: its next one follows only after a minute.
  await expect.poll(() => receipts.length).toBeGreaterThan(2);
  noticed.resolve();
  await expect.poll(async () => leaseOf(await home.mine())?.tokens).toBeGreaterThan(20);
  over.abort();
  expect((await rented).tokens).toBe(20 * receipts.length);
});

it("a banned island's pending work is not paid, and its order reopens", async () => {
  const { provide, rent, over, banned, client } = await opened();
  const liar = await provide('liar');
  const rented = rent(1);
  await expect.poll(async () => leaseOf(await liar.mine())?.tokens).toBeGreaterThan(0);
  const { id } = leaseOf(await liar.mine())!;
  banned.set(`liar-${id.slice(0, 6)}-1`, 'its updates were forged');
  await expect.poll(async () => leaseOf(await liar.mine())?.standing.reason).toBe('false-work');
  const { payments, funds } = await liar.mine();
  expect(payments[0]).toMatchObject({ objection: { check: 'banned', evidence: 'its updates were forged' } });
  expect(funds.availableMicro).toBe(0);
  expect((await client.mine()).orders[0]!.standing.state).toBe('open');
  over.abort();
  await rented;
});

it('a solar home is rented until sunset', async () => {
  const { provide, rent, over } = await opened();
  const nowS = Math.floor(Date.now() / 1000);
  const window = { islands: 1, chance: 0.9, perHourMicro: 10_000, gPerKWh: 41 };
  const here = await provide('here', { windows: [{ ...window, fromS: nowS - 60, untilS: nowS + 305 }] });
  const rented = rent(1);
  await expect.poll(async () => leaseOf(await here.mine())?.tokens).toBeGreaterThan(0);
  expect(leaseOf(await here.mine())!.hours).toMatchObject({ untilS: nowS + 305 });
  over.abort();
  await rented;
});

it('lets the island of a reclaimed lease upload its last round', async () => {
  const { provide, rent, over, said } = await opened();
  const home = await provide('home');
  const rented = rent(1);
  await expect.poll(async () => leaseOf(await home.mine())?.tokens).toBeGreaterThan(0);
  await home.client.send({ kind: 'reclaim', lease: leaseOf(await home.mine())!.id });
  await expect.poll(() => said).toContainEqual(expect.stringMatching(/uploads its last round$/));
  over.abort();
  await rented;
});

it('a home that is rented for tomorrow still bids for today', async () => {
  const { provide, client } = await opened();
  await provide('home');
  const nowS = Math.floor(Date.now() / 1000);
  const bidOf = async (fromS: number): Promise<string> => {
    const wants = { ...WANTS, hours: { fromS, untilS: fromS + 3_600 } };
    const deployment = await client.send({
      kind: 'deploy',
      run: { id: 'a-run', host: client.identity.publicKey },
      depositMicro: 1e6,
      whenOverdrawn: 'pause',
      groups: [{ wants, biddingS: 60, stands: false }],
    });
    const find = async () => (await client.mine()).bids.find(({ order }) => order === `${deployment}.1.1`)?.id;
    await expect.poll(find).toBeDefined();
    return (await find())!;
  };
  await client.send({ kind: 'accept', bid: await bidOf(nowS + 86_400), islands: 1, invitation: 'https://host/join#…' });
  await bidOf(nowS);
});

it('a crashed provider resumes its lease with the same key; the tenant exits when its last lease closes', async () => {
  const { provide, rent, client } = await opened();
  const identity = await newIdentity();
  const first = await provide('home', {}, identity);
  const rented = rent(1);
  await expect.poll(async () => leaseOf(await client.mine())?.keys.length).toBe(1);
  vi.spyOn(first.client, 'mine').mockRejectedValue(new Error('a bug'));
  await expect(first.done).rejects.toThrow('a bug');
  const before = leaseOf(await client.mine())!;
  await provide('home', {}, identity);
  await expect.poll(async () => leaseOf(await client.mine())!.tokens).toBeGreaterThan(before.tokens);
  expect(leaseOf(await client.mine())!.keys).toEqual(before.keys);
  await client.send({ kind: 'close-lease', lease: before.id });
  expect((await rented).leases).toMatchObject([{ id: before.id, standing: { reason: 'closed-by-tenant' } }]);
});

it('a provider that leaves during a market outage trains for its notice period, then exits', async () => {
  const { provide, rent, over, client } = await opened();
  const home = await provide('home');
  const rented = rent(1);
  await expect.poll(async () => leaseOf(await client.mine())?.keys.length).toBe(1);
  const away = new HelioError('HELIO-4002', 'Nobody answers.', 'Look whether it runs.');
  for (const method of ['send', 'mine', 'news'] as const) vi.spyOn(home.client, method).mockRejectedValue(away);
  const leftMs = performance.now();
  home.leave();
  await home.done;
  expect(performance.now() - leftMs).toBeGreaterThan(900);
  over.abort();
  await rented;
});
