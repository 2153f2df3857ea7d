/** The host's offer of a base, and an island that gets it from a mock Hub, from the host, or from both. */
import { mkdtempSync, readdirSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { baseFromHub } from '../../src/api/base-from-hub.ts';
import { resolveRunFile } from '../../src/coordinator/config/run-file.ts';
import { offerBase } from '../../src/coordinator/run/prepare/base-offer.ts';
import { frozenFile } from '../../src/coordinator/run/prepare/parameters.ts';
import { type BuiltinRun, prepareRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import { readHubBase } from '../../src/data/hub/base-ranges.ts';
import { fetchHubModel, placeOfModel } from '../../src/data/hub/model.ts';
import { type BaseOffer, baseOfferSchema } from '../../src/exchange/protocol/base-offer.ts';
import { resumeOffset, withCacheTag } from '../../src/exchange/protocol/cached-base.ts';
import { encodeFrames, FrameAssembler, joined, type Payload } from '../../src/exchange/protocol/frame.ts';
import { PIECE_BYTES } from '../../src/exchange/protocol/hash.ts';
import { BaseCache } from '../../src/island/node/storage/base-cache.ts';
import { BaseFiles } from '../../src/island/node/storage/base-file.ts';
import { fetchBase } from '../../src/island/node/storage/fetch-base.ts';
import { HelioError } from '../../src/util/errors.ts';
import { MockHub } from '../shared/mock-hub.ts';
import { QWEN3_46M, syntheticRepository } from '../shared/synthetic-model.ts';

const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-hub-base-'));
const repository = syntheticRepository({ ...QWEN3_46M, num_hidden_layers: 1, vocab_size: 6_000 });
const { signal } = new AbortController();
let [hub, prepared, frozen, offer, cache] = [] as unknown as [MockHub, BuiltinRun, Payload, BaseOffer, BaseCache];
let said: string[];
const say = (line: string): void => void said.push(line);
const environment = (): NodeJS.ProcessEnv => ({ HF_ENDPOINT: hub.endpoint, HF_TOKEN: 'hf_owner', HF_HOME: folder });

beforeAll(async () => {
  vi.stubEnv('HELIOTROPE_HOME', path.join(folder, 'host'));
  hub = await MockHub.start('sun/base', repository);
  await fetchHubModel('hf://sun/base', { environment: environment(), ca: hub.certificate, say() {} });
  writeFileSync(path.join(folder, 'a.txt'), 'The sun rose over the roof.\n\n'.repeat(400));
  const source = '{ model: { base: sun/base, lora: { rank: 2 } }, data: a.txt, context: 16, stop: { steps: 2 } }';
  prepared = await prepareRun(resolveRunFile(source, 'run.yaml', folder), folder);
  frozen = frozenFile(prepared)!;
  offer = baseOfferSchema.parse(JSON.parse(JSON.stringify(await offerBase(prepared, frozen, signal))));
});
beforeEach(() => {
  cache = new BaseCache(mkdtempSync(path.join(folder, 'bases-')));
  said = [];
  Object.assign(hub, { sentBytes: 0, requestsWithToken: 0 });
});
afterAll(() => {
  hub.close();
  vi.unstubAllEnvs();
  rmSync(folder, { recursive: true });
});

/** One life of an island. @returns the bytes that the host sent */
async function join(
  given: BaseOffer,
  { maxFrames = Infinity, maxHubBytes = Infinity, server = hub } = {},
): Promise<number> {
  const bases = new BaseFiles(cache, say);
  async function* fromHub(source: NonNullable<BaseOffer['hub']>, from: number): AsyncGenerator<Uint8Array> {
    let at = from;
    const options = { environment: { ...environment(), HF_ENDPOINT: server.endpoint }, ca: server.certificate, say };
    for await (const piece of readHubBase(source, from, options)) {
      if (at >= maxHubBytes) throw new HelioError('HELIO-4009', 'The line is down.', '');
      at += piece.length;
      yield piece;
    }
  }
  try {
    await fetchBase(bases, given, { fromHub, isPaused: () => false, log: say, signal });
    const packed = await withCacheTag({ content: { kind: 'base' }, payload: frozen, hash: offer.hash });
    const assembler = new FrameAssembler({ most: 2 ** 30, sink: bases.sink, cachedBase: bases.cached.bind(bases) });
    const frames = [...encodeFrames(packed, resumeOffset(bases.tags(), packed).from)].slice(0, maxFrames);
    const transfer = await frames.map((frame) => assembler.accept(joined(frame))).at(-1);
    if (maxFrames === Infinity)
      expect(readFileSync(transfer!.sink!.file!).equals(frozen.subarray(0, frozen.length))).toBe(true);
    return frames.reduce((sum, { piece }) => sum + piece.length, 0);
  } finally {
    bases.close();
  }
}

describe('a public base', () => {
  it("comes from the Hub once, without the owner's token", async () => {
    expect([await join(offer), await join(offer)]).toEqual([0, 0]);
    expect([hub.sentBytes, hub.requestsWithToken]).toEqual([offer.bytes - 8 - offer.hub!.header.length, 0]);
    await expect.poll(() => readdirSync(cache.folder)).toEqual([`${offer.hash}.safetensors`, 'verified']);
  });

  it('is downloaded once by two islands on one machine', async () => {
    await Promise.all([join(offer), join(offer)]);
    expect(hub.sentBytes).toBeLessThan(offer.bytes);
  });

  it('is completed by the host if the Hub fails midway', async () => {
    // Requests that are under way at the failure would count as the next test's, so they go to another server.
    const server = await MockHub.start('sun/base', repository);
    onTestFinished(() => server.close());
    const fromHost = await join(offer, { maxHubBytes: 5 * PIECE_BYTES, server });
    expect(fromHost).toBeLessThanOrEqual(offer.bytes - 5 * PIECE_BYTES);
    expect(said.at(-1)).toBe('the host sends the rest of the base model, because the Hub does not: The line is down.');
  });

  it.each([
    ['is not public', (source) => ({ ...source, model: 'sun/private' })],
    ['has changed', (source) => ({ ...source, files: source.files.map((f) => ({ ...f, sha256: '0'.repeat(64) })) })],
    ['is named by a path', (source) => ({ ...source, model: '../api' })],
  ] as [string, (source: NonNullable<BaseOffer['hub']>) => BaseOffer['hub']][])(
    'comes from the host if it %s',
    async (_, change) => {
      expect(await join({ ...offer, hub: change(offer.hub!) })).toBe(offer.bytes);
      expect(hub.sentBytes).toBe(0);
    },
  );

  it("is discarded if the Hub's bytes do not have the host's hash", async () => {
    const ranges = offer.hub!.ranges.toReversed();
    await expect(join({ ...offer, hub: { ...offer.hub!, ranges } })).rejects.toThrow('does not match its hash');
    expect(readdirSync(cache.folder)).toEqual([]);
  });

  it.each([
    ['https://tenant.example', 'delivered', {}, true],
    ['https://100.100.1.2', 'delivered', {}, true],
    ['https://192.168.1.2', 'delivered', {}, false],
    ['http://127.0.0.1', 'delivered', {}, false],
    ['https://tenant.example', 'own', {}, false],
    ['https://tenant.example', 'delivered', { HF_HUB_OFFLINE: '1' }, false],
  ])('from a host at %s with %s data and %j uses the Hub: %s', (url, kind, variables, expected) => {
    const read = baseFromHub(
      [{ url, fingerprint: undefined, localAddress: undefined }],
      { kind } as never,
      variables,
      say,
    );
    expect(read?.(offer.hub!, 0, undefined) !== undefined).toBe(expected);
  });
});

it.each([true, false])('a restarted island continues its download (public: %s)', async (isPublic) => {
  await join({ ...offer, hub: undefined }, { maxFrames: 7 });
  const fromHost = await join({ ...offer, hub: isPublic ? offer.hub : undefined });
  expect([fromHost, hub.sentBytes].toSorted()).toEqual([0, offer.bytes - 7 * PIECE_BYTES]);
});

it('the host hashes a base again only if its files have changed', async () => {
  let readBytes = 0;
  const subarray = (begin: number, end: number): Uint8Array => {
    readBytes += end - begin;
    return frozen.subarray(begin, end);
  };
  const hashesAgain = async (): Promise<boolean> => {
    readBytes = 0;
    expect((await offerBase(prepared, { length: frozen.length, subarray }, signal)).hash).toBe(offer.hash);
    return readBytes >= frozen.length;
  };
  expect(await hashesAgain()).toBe(false);
  utimesSync(path.join(placeOfModel('hf://sun/base', ''), offer.hub!.files[0]!.path), 1, 1);
  expect(await hashesAgain()).toBe(true);
});
