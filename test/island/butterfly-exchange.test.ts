import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { afterEach, expect, test } from 'vitest';
import { chunkBounds } from '../../src/exchange/outer/chunks.ts';
import { encodeNumbers, readNumbers } from '../../src/exchange/outer/codecs/numbers.ts';
import {
  cryptPiece,
  type Offer,
  type PeerAddress,
  peerToken,
  type Reduce,
} from '../../src/exchange/protocol/butterfly.ts';
import type { NumberCodecName } from '../../src/exchange/protocol/codec-names.ts';
import { contentHash } from '../../src/exchange/protocol/hash.ts';
import { newIdentity } from '../../src/exchange/protocol/identity.ts';
import { ButterflyExchange } from '../../src/island/features/butterfly/butterfly-exchange.ts';
import { downloadPiece } from '../../src/island/features/butterfly/piece-client.ts';
import { PieceServer } from '../../src/island/features/butterfly/piece-server.ts';
import { pieceTimeoutMs } from '../../src/island/features/butterfly/timeouts.ts';

const open: ButterflyExchange[] = [];
afterEach(() => {
  for (const exchange of open.splice(0)) exchange.close();
});

const ELEMENTS = 3_000;
const numbers = (seed: number): Float32Array => Float32Array.from({ length: ELEMENTS }, (_, i) => Math.sin(seed + i));

async function island(): Promise<{ readonly exchange: ButterflyExchange; readonly holder: PeerAddress }> {
  const exchange = new ButterflyExchange({
    identity: await newIdentity(),
    port: 0,
    log: () => {},
    onBytes: () => {},
    globalOf: () => undefined,
  });
  open.push(exchange);
  const { port, key } = (await exchange.listen())!;
  return { exchange, holder: { host: null, port, key } };
}

async function offerOf(
  exchange: ButterflyExchange,
  codec: NumberCodecName,
  own: Float32Array,
  islands: number,
): Promise<Offer> {
  const payload = encodeNumbers(codec, own);
  const counts = { fragment: 0, version: 0, round: 1, steps: 10, tokens: 10 };
  const content = { kind: 'contribution', ...counts, form: 'update', codec, signature: '' } as const;
  return (await exchange.offer('run', { content, payload, hash: await contentHash(payload) }, ELEMENTS, islands))!;
}

const question = (
  chunk: number,
  codec: NumberCodecName,
  offers: readonly Offer[],
  holders: readonly PeerAddress[],
): Reduce => {
  const { begin, end } = chunkBounds(ELEMENTS, offers.length, chunk);
  const parts = offers.map(({ chunks }, i) => ({ ...chunks[chunk]!, scale: 1 / offers.length, from: holders[i]! }));
  return { kind: 'reduce', fragment: 0, version: 0, chunk, elements: end - begin, codec, parts };
};

test('reduce-scatter gives the same sums as a central reduction', async () => {
  const islands = await Promise.all([island(), island(), island()]);
  const own = islands.map((_, i) => numbers(i));
  const offers = await Promise.all(islands.map(({ exchange }, i) => offerOf(exchange, 'f32', own[i]!, 3)));
  const holders = islands.map(({ holder }) => holder);

  const sum = new Float32Array(ELEMENTS);
  for (const [chunk, { exchange }] of islands.entries()) {
    const { content, payload } = await exchange.reduce(question(chunk, 'f32', offers, holders), '127.0.0.1');
    expect(content).toMatchObject({ kind: 'reduced', chunk, missing: [] });
    const { begin, end } = chunkBounds(ELEMENTS, 3, chunk);
    readNumbers('f32', end - begin, payload.subarray(0, payload.length), (part, at) => sum.set(part, begin + at));
  }

  const expected = new Float32Array(ELEMENTS);
  for (const each of own)
    for (let i = 0; i < ELEMENTS; i++) expected[i] = expected[i]! + Math.fround(Math.fround(1 / 3) * each[i]!);
  expect(sum).toEqual(expected);
});

test('drops a chunk that differs from its offer, and the chunk of an unreachable island', async () => {
  const islands = await Promise.all([island(), island(), island()]);
  const offers = await Promise.all(islands.map(({ exchange }, i) => offerOf(exchange, 'int4', numbers(i), 3)));
  // The chunk's norm exceeds the declared one, which the norm bound relied on.
  const short = { ...offers[1]!, chunks: offers[1]!.chunks.map(({ hash }) => ({ hash, squares: 0.1 })) };
  islands[2]!.exchange.close();

  const asked = question(
    0,
    'int4',
    [offers[0]!, short, offers[2]!],
    islands.map(({ holder }) => holder),
  );
  const { content } = await islands[0]!.exchange.reduce(asked, '127.0.0.1');

  expect(content).toMatchObject({ missing: [1, 2] });
});

test('a piece download resumes after a disconnect, and is rejected if its hash differs', async () => {
  const piece = Uint8Array.from({ length: 100_000 }, (_, i) => i % 251);
  const hash = await contentHash(piece);
  const key = Buffer.alloc(32, 7).toString('base64url');
  const ranges: (string | undefined)[] = [];
  let isFalse = false;
  const server = createServer(async ({ headers: { range } }, response) => {
    ranges.push(range);
    const from = Number(/\d+/.exec(range ?? '0')![0]);
    const body = await cryptPiece(key, hash, isFalse ? piece.map((x) => x ^ 1) : piece);
    response.writeHead(200, { 'content-length': piece.length - from });
    // Each connection delivers some bytes and then breaks.
    if (from < 80_000 && !isFalse) response.write(body.subarray(from, from + 20_001), () => response.destroy());
    else response.end(body.subarray(from));
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const from = { host: null, port: (server.address() as AddressInfo).port, key };
  const asked = { hash, bytes: piece.length, from, atOnce: piece.length };
  const ask = () => downloadPiece(asked, '127.0.0.1', new AbortController().signal);

  expect(await ask()).toEqual(piece);
  expect(ranges.length).toBeGreaterThan(3);
  expect(ranges.slice(1).every((range) => /^bytes=[1-9]\d*-$/.test(range ?? ''))).toBe(true);
  isFalse = true;
  await expect(ask()).rejects.toThrow(/does not match its hash/);
  server.close();
});

test('retries a piece while the peer may still be waiting for it', async () => {
  const piece = new Uint8Array(100).fill(7);
  const hash = await contentHash(piece);
  const key = Buffer.alloc(32, 7).toString('base64url');
  let waits = 5;
  const server = createServer(async (_, response) => {
    if (waits-- > 0) response.writeHead(503).end();
    else response.end(await cryptPiece(key, hash, piece));
  });
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
  const from = { host: null, port: (server.address() as AddressInfo).port, key };
  const ask = (mayBeLate: () => boolean) =>
    downloadPiece({ hash, bytes: 100, from, atOnce: 100, mayBeLate }, '127.0.0.1', new AbortController().signal);

  expect(await ask(() => true)).toEqual(piece);
  waits = 5;
  await expect(ask(() => false)).rejects.toThrow(/HTTP 503/);
  server.close();
});

test('waiting for a piece times out or is cancelled', async () => {
  const server = new PieceServer(0);
  expect(await server.awaited('a', 5)).toBe('late');
  const waiting = server.awaited('a', 5_000);
  server.giveUp('a');
  expect(await waiting).toBeUndefined();
  server.close();
});

test('the piece timeout allows for all-to-all transfers over a home uplink', () => {
  const [islands, updateBytes, uplinkBytesPerS] = [50, 100e6, 5e6 / 8];
  const others = (updateBytes * (islands - 1)) / islands;
  expect(pieceTimeoutMs(others)).toBeGreaterThan((1000 * others) / uplinkBytesPerS);
});

test('rejects unauthenticated requests', async () => {
  const { exchange, holder } = await island();
  const { chunks } = await offerOf(exchange, 'int4', numbers(1), 2);
  const url = `http://127.0.0.1:${holder.port}/v1/pieces/${chunks[0]!.hash}`;
  expect((await fetch(url)).status).toBe(401);
  expect((await fetch(url, { headers: { authorization: `Bearer ${await peerToken(holder.key)}` } })).status).toBe(200);
});
