import { rmSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';
import { type Identity, newIdentity, updateText } from '../../../src/exchange/protocol/identity.ts';
import { type Receipt, receiptText } from '../../../src/exchange/protocol/receipts.ts';
import { type Message, signMessage, signReading } from '../../../src/market/core/message.ts';
import { type Command, islandText } from '../../../src/market/core/model/commands.ts';
import { MarketHost, marketFolder } from '../../../src/market/server/market-host.ts';
import type { ParticipantView } from '../../../src/market/server/schema.ts';
import { apiOver, newRuns } from '../../host/api/fixtures.ts';
import { BEGIN_S, bidTerms, OFFER, receiptOf, WANTS } from '../world.ts';

/** A market behind its host's API, with a manual clock. */
async function opened(runs = newRuns()) {
  let nowS = BEGIN_S;
  const faults: unknown[] = [];
  const folder = marketFolder(runs);
  const market = await MarketHost.open({
    folder,
    store: undefined,
    nowS: () => nowS,
    onFault: (error) => faults.push(error),
  });
  let isOpen = true;
  const close = async (): Promise<void> => {
    if (isOpen) await market.close();
    isOpen = false;
  };
  onTestFinished(close);
  const api = apiOver(runs, { market });
  const post = (at: string, body: unknown, headers = {}) =>
    api.ask(at, {
      method: 'POST',
      body: JSON.stringify(body),
      headers: { 'content-type': 'application/json', ...headers },
    });
  let nonces = 0;
  const sign = (who: Identity, command: Command, more = {}): Promise<Message> =>
    signMessage(who, { market: market.key, nonce: `nonce-of-a-test-${++nonces}`, atS: nowS, command, ...more });
  const send = async (who: Identity, command: Command): Promise<string> => {
    const answer = await post('/v1/market/messages', await sign(who, command));
    const said = (await answer.json()) as { readonly id: string; readonly detail?: string };
    if (answer.status !== 200) throw new Error(said.detail);
    return said.id;
  };
  const mine = async (who: Identity, query = ''): Promise<ParticipantView> => {
    const at = `/v1/market/mine${query}`;
    const authorization = await signReading(who, market.key, at, nowS);
    return (await api.ask(at, { headers: { authorization } })).json() as Promise<ParticipantView>;
  };
  const operator = { authorization: `Bearer ${api.tokenOf({ role: 'operator' })}` };
  const fund = async (who: Identity, credits: number): Promise<void> => {
    const command = { kind: 'top-up', account: who.publicKey, amountMicro: 1e6 * credits, reference: who.publicKey };
    const answer = await post('/v1/market/operator/commands', { id: `op-${++nonces}`, command }, operator);
    expect([answer.status, api.faults, faults]).toEqual([200, [], []]);
  };
  const pass = (seconds: number): Promise<void> => {
    nowS += seconds;
    return market.pass();
  };
  return { ...api, market, runs, close, post, sign, send, mine, fund, pass, operator, faults };
}

const deploy = (host: string): Command => ({
  kind: 'deploy',
  run: { id: 'a-run', host },
  depositMicro: 1e6,
  whenOverdrawn: 'pause',
  groups: [{ wants: { ...WANTS, maxPerMTokensMicro: 20_000 }, biddingS: 600, stands: true }],
});

/** The receipt that a host signs for a merged update. */
async function merged(host: Identity, island: Identity, number: number, tokens: number) {
  const claimed = { steps: 10, tokens, form: 'full', codec: 'f32' };
  const plain: Receipt = { ...receiptOf('a-run', island.publicKey, number, tokens, BEGIN_S), claimed };
  const { genuine: _, ...receipt } = plain as Receipt & { readonly genuine?: true };
  const handedIn = await island.sign(updateText(receipt.run, { ...receipt, ...claimed }, receipt.hash));
  const whole = { ...receipt, handedIn };
  return { receipt: whole, signature: await host.sign(receiptText(whole)) };
}

it('takes an order through lease and payment with signed messages', async () => {
  const { send, mine, fund, ask } = await opened();
  const [tenant, provider, host, island] = await Promise.all([1, 2, 3, 4].map(newIdentity));
  await fund(tenant!, 20);
  await send(provider!, { kind: 'offer', offer: OFFER });
  const before = await mine(provider!);
  // A pending long poll sees the order immediately.
  const news = mine(provider!, `?after=${before.version}`);
  await send(tenant!, deploy(host!.publicKey));
  const [asked] = (await news).asked;
  expect(asked).toMatchObject({ room: 1, run: { id: 'a-run' }, standing: { reason: 'waits-for-bids' } });
  expect(asked!.wants.maxPerMTokensMicro).toBeUndefined();

  const bid = await send(provider!, { kind: 'bid', bid: bidTerms(asked!.id) });
  await send(tenant!, { kind: 'accept', bid, islands: 1, invitation: 'https://host/join#…' });
  const signature = await island!.sign(islandText(bid, provider!.publicKey));
  const key = island!.publicKey;
  await send(provider!, { kind: 'islands', lease: bid, islands: [{ key, signature }] });
  const receipts = [await merged(host!, island!, 1, 1_000), await merged(host!, island!, 2, 2_000)];
  await send(provider!, { kind: 'work', lease: bid, receipts });
  expect((await mine(tenant!)).leases).toMatchObject([{ id: bid, tokens: 3_000, billedMicro: 30, keys: [key] }]);
  await send(tenant!, { kind: 'confirm', lease: bid, tokens: 3_000 });
  expect((await mine(provider!)).funds.availableMicro).toBe(30);
  const offers = (await (await ask('/v1/market/offers?flopPerToken=1000000')).json()) as readonly object[];
  expect(offers).toMatchObject([{ freeIslands: 1, tokensPerS: 1_000, perMTokensMicro: 10_000 }]);
});

it("ignores receipts without the host's signature, and islands without a signed registration", async () => {
  const { send, mine, fund } = await opened();
  const [tenant, provider, host, island] = await Promise.all([1, 2, 3, 4].map(newIdentity));
  await fund(tenant!, 20);
  await send(provider!, { kind: 'offer', offer: OFFER });
  const deployment = await send(tenant!, deploy(host!.publicKey));
  const lease = await send(provider!, { kind: 'bid', bid: bidTerms(`${deployment}.1.1`) });
  await send(tenant!, { kind: 'accept', bid: lease, islands: 1, invitation: 'link' });
  const name = (signature: string) =>
    send(provider!, { kind: 'islands', lease, islands: [{ key: island!.publicKey, signature }] });
  await expect(name(await island!.sign(islandText(lease, tenant!.publicKey)))).rejects.toThrow('has not signed that');
  await name(await island!.sign(islandText(lease, provider!.publicKey)));
  await send(provider!, { kind: 'work', lease, receipts: [await merged(provider!, island!, 1, 1_000_000)] });
  expect((await mine(provider!)).leases).toMatchObject([{ tokens: 0, billedMicro: 0 }]);
});

it('rejects forged, expired, misaddressed and operator-only messages, and is idempotent', async () => {
  const { post, sign, mine, fund, pass, market } = await opened();
  const [tenant, other] = await Promise.all([1, 2].map(newIdentity));
  await fund(tenant!, 20);
  const message = await sign(tenant!, deploy(other!.publicKey));
  const say = async (sent: object): Promise<string> => {
    const { id, detail } = (await (await post('/v1/market/messages', sent)).json()) as Record<string, string>;
    return id ?? detail!;
  };
  expect(await say({ ...message, key: other!.publicKey })).toMatch('was not signed by');
  expect(await say(await sign(tenant!, deploy(other!.publicKey), { market: other!.publicKey }))).toMatch('and this is');
  const topUp: Command = { kind: 'top-up', account: other!.publicKey, amountMicro: 1e9, reference: 'mine' };
  expect(await say(await sign(other!, topUp))).toMatch('Only the operator');
  const negative = { kind: 'payout', amountMicro: -5, to: 'me' } as const;
  expect(await say(await sign(tenant!, negative))).toMatch(/invalid command.*amountMicro/s);

  const [first, again] = await Promise.all([say(message), say(message)]);
  expect(again).toBe(first);
  expect((await mine(tenant!)).funds.availableMicro).toBe(19e6);
  await pass(400);
  expect(await say(message)).toMatch('was signed 400 s ago');
  expect(await market.look(({ deployments }) => deployments.size)).toBe(1);
});

it('shows the hash chain to everyone, own records to participants, and all records to operators', async () => {
  const { ask, fund, post, operator, market, runs } = await opened();
  const [tenant, other] = await Promise.all([1, 2].map(newIdentity));
  await fund(tenant!, 20);
  await fund(other!, 1);
  const texts = async (who?: Identity): Promise<readonly boolean[]> => {
    const at = '/v1/market/journal?after=0';
    const headers = who === undefined ? {} : { authorization: await signReading(who, market.key, at, market.nowS) };
    return ((await (await ask(at, { headers })).json()) as { text: string | null }[]).map(({ text }) => text !== null);
  };
  expect([await texts(), await texts(tenant), await texts(other)]).toEqual([
    [false, false],
    [true, false],
    [false, true],
  ]);
  expect((await ask('/v1/market/operator/journal')).status).toBe(401);
  expect((await post('/v1/market/operator/commands', {})).status).toBe(401);
  expect((await ask('/v1/market/operator/desk', { headers: operator })).status).toBe(200);
  const viewer = { authorization: `Bearer ${apiOver(runs).tokenOf({ role: 'viewer' })}` };
  expect((await ask('/v1/market/operator/desk', { headers: viewer })).status).toBe(403);
  expect((await ask('/v1/market/mine', { headers: operator })).status).toBe(403);
});

it('keeps its key and balances across a restart', async () => {
  const first = await opened();
  const tenant = await newIdentity();
  await first.fund(tenant, 20);
  await first.close();
  const { mine, send, market, close } = await opened(first.runs);
  expect((await mine(tenant)).funds.availableMicro).toBe(20e6);
  expect(market.key).toBe(first.market.key);
  await send(tenant, { kind: 'payout', amountMicro: 5e6, to: 'a bank' });
  expect((await mine(tenant)).funds).toMatchObject({ availableMicro: 15e6, heldMicro: 5e6 });
  await close();
  rmSync(marketFolder(first.runs), { recursive: true });
});
