import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { gzipSync } from 'node:zlib';
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from 'vitest';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';
import { sharedJob } from '../../../src/coordinator/run/prepare/shared-job.ts';
import type { ServerOptions } from '../../../src/coordinator/server/options.ts';
import { ShardServer } from '../../../src/coordinator/server/shard-server.ts';
import { trustedFiles } from '../../../src/data/loading/data-files.ts';
import type { Preparation } from '../../../src/data/loading/preparation.ts';
import { DeliveredShards } from '../../../src/data/preparation/delivered-shards.ts';
import { prepareData } from '../../../src/data/preparation/prepare-data.ts';
import type { DataOffer } from '../../../src/exchange/protocol/delivery.ts';
import type { Ranges } from '../../../src/exchange/protocol/ranges.ts';
import { assignsWork } from '../../../src/exchange/protocol/run-file/job.ts';
import type { Job } from '../../../src/exchange/protocol/run-file/run-file.ts';
import { RelayData } from '../../../src/exchange/relay/relay-data.ts';
import type { DataPlatform, PieceStore } from '../../../src/island/data/data-port.ts';
import { openDelivered } from '../../../src/island/data/delivered-data.ts';
import { openIslandData, openRunData } from '../../../src/island/node/data/island-data.ts';
import { PieceFiles } from '../../../src/island/node/data/piece-files.ts';
import { DataRequests } from '../../../src/island/node/transport/data-requests.ts';
import { type Hosted, hosted, Puppet, RUN } from '../../coordinator/hosted.ts';
import { IS_SOAK } from '../../soak.ts';

/** Data delivery from the host's files to a remote island's batches, with a real coordinator and real HTTP requests. */

const ROOT = path.resolve(import.meta.dirname, '../../..');
const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-delivery-'));
afterAll(() => rmSync(home, { recursive: true, force: true }));
type Delivered = DataOffer & { readonly kind: 'delivered' };

const jobOf = (data: object, more: object = {}): Job =>
  resolveJob(
    parseRunFile(
      JSON.stringify({ data, batch: 4, context: 32, islands: 3, tokenizer: { vocabularySize: 400 }, ...more }),
      'data.yaml',
    ),
    'data',
  );

interface Served extends Hosted {
  readonly job: Job;
  readonly preparation: Preparation;
  readonly shards: DeliveredShards;
  readonly folder: string;
}
const open: { close(): unknown }[] = [];
/** Unexpected errors in the coordinator. */
const faults: unknown[] = [];
afterEach(async () => {
  expect(faults.splice(0)).toEqual([]);
  for (const each of open.splice(0).reverse()) await each.close();
});

const preparations = new Map<string, Promise<Preparation>>();
/** Cached per job, because training a tokenizer is slow. */
function preparationOf(job: Job): Promise<Preparation> {
  const key = JSON.stringify(job);
  const before = preparations.get(key);
  if (before !== undefined) return before;
  const made = prepareData(job, ROOT).then(({ preparation }) => preparation);
  preparations.set(key, made);
  return made;
}

let number = 0;
async function serve(
  job: Job,
  folder = path.join(home, `delivery-${number++}`),
  change: Partial<ServerOptions> = {},
  elements = 6,
): Promise<Served> {
  const preparation = await preparationOf(job);
  const shards = new DeliveredShards({ job, preparation, dataFolder: ROOT, folder }, () => {});
  const onFault = (error: unknown): void => void faults.push(error);
  const host = await hosted(
    { job, data: shards, onFault, ...change },
    { islands: job.islands, elements, rest: assignsWork(job) ? { work: {} } : {} },
  );
  open.push({ close: () => shards.close(false) }, host);
  return { ...host, job, preparation, shards, folder };
}

/** The data offer in an island's welcome message. */
async function offerTo(host: Hosted, name: string, capabilities: readonly string[] = []): Promise<Delivered> {
  const puppet = new Puppet(host.server.port, name);
  open.push(puppet);
  await puppet.hello(host.invite(), { capabilities: ['receipts', 'dpo', ...capabilities] });
  const { data } = await puppet.hears('welcome');
  if (data.kind === 'private') throw new TypeError('private');
  return data;
}

const memory = (): PieceStore & { readonly pieces: Map<string, Uint8Array> } => {
  const pieces = new Map<string, Uint8Array>();
  return { pieces, get: async (hash) => pieces.get(hash), put: async (hash, packed) => void pieces.set(hash, packed) };
};

/** An island's environment. `asked` records the requested paths. */
function around(port: number, change: Partial<DataPlatform> = {}): DataPlatform & { readonly asked: string[] } {
  const requests = new DataRequests([
    { url: `ws://127.0.0.1:${port}/v1/run`, fingerprint: undefined, localAddress: undefined },
  ]);
  open.push(requests);
  const asked: string[] = [];
  return {
    asked,
    get(wanted, headers) {
      asked.push(wanted);
      return requests.get(wanted, headers);
    },
    store: memory(),
    say: () => {},
    patienceMs: 20_000,
    ...change,
  };
}
const get = (host: Hosted, what: string, token: string, headers: Record<string, string> = {}): Promise<Response> =>
  fetch(`http://127.0.0.1:${host.server.port}/v1/data/${what}`, {
    headers: { authorization: `Bearer ${token}`, ...headers },
  });
async function indexOf(host: Hosted, token: string, part = 'training') {
  for (;;) {
    const response = await get(host, part, token);
    if (response.status !== 503) return response.json() as Promise<{ tokens: { pieces: string[] } }>;
    await response.text();
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}

const WHOLE_NOVEL = { paths: ['data/austen/persuasion.txt'] };
/** Its first chapters. */
const NOVEL = { paths: [path.join(home, 'chapters.txt')] };
const [table, documents] = [path.join(home, 'table.csv'), path.join(home, 'documents.jsonl')];
const pairs = path.join(home, 'pairs.jsonl');
beforeAll(() => {
  writeFileSync(NOVEL.paths[0]!, readFileSync(path.join(ROOT, WHOLE_NOVEL.paths[0]!), 'utf8').slice(0, 30_000));
  const pair = (i: number): string => JSON.stringify({ prompt: `${i}?`, chosen: ' Yes.', rejected: ' No.' });
  writeFileSync(pairs, Array.from({ length: 50 }, (_, i) => pair(i)).join('\n'));
  const lines = Array.from({ length: 400 }, (_, i) =>
    JSON.stringify({ prompt: `${i}?`, completion: 'It is. '.repeat(i % 20) }),
  );
  writeFileSync(documents, lines.join('\n'));
  const rows = Array.from({ length: 900 }, (_, i) => `${1.7e9 + i * 60},${Math.sin(i)},${i % 7},${i * 1e-3}`);
  writeFileSync(table, `time,wave,day,y\n${rows.join('\n')}\n`);
});

const KINDS: readonly [string, () => Job][] = [
  ['text, end to end', () => jobOf(WHOLE_NOVEL)],
  [
    'text, a document a row',
    () => jobOf({ paths: [documents], packing: false }, { tokenizer: { vocabularySize: 270 } }),
  ],
  [
    'preference pairs',
    () => ({
      ...jobOf({ paths: [pairs], packing: false }, { tokenizer: { vocabularySize: 257 } }),
      dpo: { beta: 0.1 },
    }),
  ],
  ['rows of a table with classes', () => jobOf({ table: 'data/iris/iris.csv', target: 'species' }, MLP)],
  [
    'rows of a table with numbers to predict',
    () => jobOf({ table, target: ['y', 'wave'] }, { model: { architecture: 'mlp', task: 'regression' } }),
  ],
  ['images', () => jobOf(DIGITS, { model: { architecture: 'cnn' } })],
  ['images as rows', () => jobOf(DIGITS, MLP)],
];

describe('delivered data', () => {
  it.each(KINDS)('give the same batches as the files, bit for bit: %s', async (_, make) => {
    const host = await serve(make());
    const { job, preparation } = host;
    for (const [shard, name] of ['island-1', 'island-2', 'island-3'].entries()) {
      const offer = await offerTo(host, name);
      // The job that islands receive has no file paths, so they cannot read the host's files.
      const { data } = await openDelivered(offer, sharedJob(job), 7, true, around(host.server.port));
      const options = { cache: home, onProgress: () => {} };
      const files = await openRunData(
        job,
        preparation,
        trustedFiles(job, ROOT),
        { index: shard, count: 3 },
        7,
        options,
      );
      // The last step is a jump, as after a resume.
      for (const step of [0, 1, 2, 40, 12_345]) expect(await data.batches(step)).toEqual(files.batches(step));
      expect(data.heldOut.length).toBe(files.heldOut.length);
      for (let i = 0; i < Math.min(3, data.heldOut.length); i++)
        expect(await data.heldOut.at(i)).toEqual(files.heldOut.at(i));
    }
  });

  it('are only the validation set for an island with its own data', async () => {
    const host = await serve(jobOf(NOVEL));
    const { job, preparation } = host;
    const mine = path.join(home, 'mine.txt');
    writeFileSync(mine, 'zebra '.repeat(2_000));
    const offer = await offerTo(host, 'island-1');
    const shard = { index: 0, count: 3 };
    const asked = { access: { kind: 'own', paths: [mine] }, offer, shard, seed: 7, evaluates: true } as const;
    const options = { cache: home, onProgress: () => {} };
    const island = around(host.server.port);
    const data = await openIslandData(sharedJob(job), preparation, asked, options, island);
    const files = await openRunData(job, preparation, trustedFiles(job, ROOT), shard, 7, options);
    expect(await data.heldOut.at(0)).toEqual(files.heldOut.at(0));
    expect(await data.batches(0)).not.toEqual(files.batches(0));
    expect(island.asked.some((each) => each.endsWith('/training'))).toBe(false);
  });

  it.each([
    ['shorter than one context', 10],
    ['empty', 0],
  ])('fail with an error instead of hanging when the index is invalid: %s', async (_, length) => {
    const pieces = length === 0 ? [] : ['0'.repeat(64)];
    const tokens = { type: 'u16', length, pieceLength: 65_536, pieces };
    const index = JSON.stringify({ kind: 'text', vocabularySize: 400, tokens, documents: null });
    const liar = { get: async () => new Response(index), store: memory(), say: () => {}, patienceMs: 1_000 };
    const offer = { kind: 'delivered', path: '/v1/data', token: 'x'.repeat(16) } as const;
    const steps = openDelivered(offer, jobOf(NOVEL), 7, false, liar).then(({ data }) => data.batches(0));
    await expect(steps).rejects.toThrow(/are invalid/);
  });

  it('are downloaded once, and only partly before the first step', async () => {
    const job = jobOf(WHOLE_NOVEL, { islands: 1, batch: 1, tokenizer: { vocabularySize: 257 } });
    const host = await serve(job);
    const offer = await offerTo(host, 'island-1');
    const island = around(host.server.port);
    // The memory limit is too small for prefetching.
    const { data } = await openDelivered(offer, job, 1, false, island, 1);
    await data.batches(0);
    const { tokens } = await indexOf(host, offer.token);
    const pieces = (): string[] => island.asked.filter((each) => each.includes('/pieces/'));
    expect(tokens.pieces.length).toBeGreaterThan(5);
    expect(pieces().length).toBeLessThanOrEqual(2);
    for (let step = 0; step < 300; step++) await data.batches(step);
    expect(new Set(pieces()).size).toBe(pieces().length);
  });
});
const MLP = { model: { architecture: 'mlp' } };
const DIGITS = { images: 'data/digits/images.idx.gz', labels: 'data/digits/labels.idx.gz' };

describe('leased rows', () => {
  const withRanges = (job: Job, steps = 10): Job => ({
    ...job,
    stop: { ...job.stop, steps },
    inner: { ...job.inner, microBatches: 2 },
    outer: { ...job.outer, dataAssignment: 'ranges' },
  });
  const filesOf = ({ job, preparation }: Served) =>
    openRunData(job, preparation, trustedFiles(job, ROOT), { index: 0, count: 1 }, 7, { cache: home, onProgress() {} });
  const rowsIn = (asked: readonly string[]): readonly string[] =>
    asked.flatMap((each) => /rows\/7\/(.*)/.exec(each)?.[1] ?? []);
  const hasPieces = (asked: readonly string[]): boolean => asked.some((each) => each.includes('/pieces/'));
  const numbersIn = (ranges: Ranges): readonly number[] =>
    ranges.flatMap(([first, count]) => Array.from({ length: 2 * count }, (_, i) => 2 * first + i));

  /** An island with the capability `ranges`, once the host has prepared its data. */
  async function join(host: Served, platform = around(host.server.port), memoryBytes?: number) {
    const offer = await offerTo(host, 'island-2', ['ranges']);
    await indexOf(host, offer.token);
    const { data } = await openDelivered(offer, sharedJob(host.job), 7, false, platform, memoryBytes);
    return { data, offer, asked: platform.asked };
  }

  it.each(KINDS)('give the same batches as the files, bit for bit: %s', async (_, make) => {
    const host = await serve(withRanges(make()));
    // An island that cannot cache the data reads rows in every epoch.
    const [{ data, asked }, files] = [await join(host, undefined, 1), await filesOf(host)];
    const ranges: Ranges = [
      [12_345, 2],
      [0, 100],
    ];
    data.expect!(ranges);
    for (const number of [...numbersIn(ranges), 999]) expect(await data.batches(number)).toEqual(files.batches(number));
    expect([hasPieces(asked), data.examples?.count, data.sequences]).toEqual([
      false,
      files.examples?.count,
      files.sequences,
    ]);
  });

  it('are all that an island downloads, ahead of time and once', async () => {
    const host = await serve(withRanges(jobOf(WHOLE_NOVEL)));
    const direct = around(host.server.port);
    let bytes = 0;
    const get: DataPlatform['get'] = async (wanted, headers) => {
      const response = await direct.get(wanted, headers);
      bytes += Number(response.headers.get('content-length'));
      return response;
    };
    const { data, asked } = await join(host, { ...direct, get });
    data.expect!([
      [100, 20],
      [300, 5],
    ]);
    expect(rowsIn(asked)).toEqual(['400/80', '1200/20']);
    for (const number of numbersIn([[100, 20]])) await data.batches(number);
    data.expect!([[290, 30]]);
    for (const number of numbersIn([[290, 30]])) await data.batches(number);
    expect(rowsIn(asked).slice(2)).toEqual(['1160/40', '1220/60']);
    // 50 steps of 4 rows of 33 two-byte tokens. The bytes include the index.
    expect(bytes).toBeLessThan(50 * 4 * 33 * 2);
    expect(bytes).toBeLessThan(statSync(path.join(host.folder, 'whole.pieces')).size / 20);
  });

  it.each([
    ['give way to cached pieces if the island would read them many times', 1_000, true],
    ['are still read in a last, partial pass', 15, false],
  ])('%s', async (_, steps, usesPieces) => {
    // An epoch has about 35 steps, and the run three times `steps`.
    const host = await serve(withRanges(jobOf({ table: 'data/iris/iris.csv', target: 'species' }, MLP), steps));
    const [{ data, asked }, files] = [await join(host), await filesOf(host)];
    for (const lease of [
      [0, 20],
      [20, 25],
    ] as const) {
      data.expect!([lease]);
      for (const number of numbersIn([lease])) expect(await data.batches(number)).toEqual(files.batches(number));
    }
    expect([hasPieces(asked), rowsIn(asked)]).toEqual([usesPieces, usesPieces ? ['0/80'] : ['0/80', '80/100']]);
  });

  it('come through a relay, and from the next host after a failover', async () => {
    const job = withRanges(jobOf(NOVEL));
    const [first, second] = [await serve(job), await serve(job, undefined, { adminToken: 'of another folder' })];
    const routes = [first, second].map(({ server }) => ({
      url: `ws://127.0.0.1:${server.port}/v1/run`,
      fingerprint: undefined,
      localAddress: undefined,
    }));
    const relay = new RelayData({ folder: path.join(home, 'relay'), mostBytes: 1e6, run: RUN, routes, say() {} });
    const server = createServer((request, response) => void relay.answer(request, response)).listen(0, '127.0.0.1');
    open.push(relay, server);
    await once(server, 'listening');
    const relayed = async (host: Hosted): Promise<Delivered> => {
      const offer = await offerTo(host, 'island-2', ['ranges']);
      relay.offered(offer.token);
      return { ...offer, path: '/v1/data' };
    };
    const island = around((server.address() as AddressInfo).port);
    const [{ data }, files] = [await openDelivered(await relayed(first), job, 7, false, island), await filesOf(first)];
    data.expect!([[3, 1]]);
    expect(await data.batches(6)).toEqual(files.batches(6));
    await first.shards.close(true);
    data.renew!(await relayed(second));
    data.expect!([[9, 1]]);
    expect([await data.batches(18), hasPieces(island.asked)]).toEqual([files.batches(18), false]);
  });

  it.each([
    ['is not gzip', Buffer.from('rows')],
    ['ends in its lengths', gzipSync(Uint32Array.of(33))],
    ['lacks its rows', gzipSync(Uint32Array.of(33, 33, 33, 33))],
    ['has short windows', gzipSync(new Uint32Array(4))],
    ['is too long', gzipSync(new Uint8Array(10_000))],
  ])('fail if the response %s', async (_, body) => {
    const tokens = { type: 'u16', length: 9_999, pieceLength: 65_536, pieces: ['0'.repeat(64)] };
    const index = JSON.stringify({ kind: 'text', vocabularySize: 400, tokens, documents: null, servesRows: true });
    const get = async (wanted: string) => new Response(wanted === '/training' ? index : body);
    const platform = { get, store: memory(), say: () => {}, patienceMs: 1_000 };
    const { data } = await openDelivered({ kind: 'delivered', path: '', token: '' }, jobOf(NOVEL), 7, false, platform);
    data.expect!([[0, 1]]);
    await expect(data.batches(0)).rejects.toThrow('rows/7/0/4 arrived corrupt 3 times');
  });

  it('are limited in size, and an island with a fixed shard gets that shard instead, cut on demand', async () => {
    const host = await serve(withRanges(jobOf(NOVEL)));
    host.shards.prepareAll();
    const { token } = (await join(host)).offer;
    const statuses = ['7/0/3744', '7/0/3745', '7/0/0', '7/-1/1'].map(
      async (rows) => (await get(host, `rows/${rows}`, token)).status,
    );
    expect(await Promise.all(statuses)).toEqual([200, 400, 404, 404]);
    const released = await offerTo(host, 'island-3');
    await indexOf(host, released.token);
    expect((await get(host, 'rows/7/0/1', released.token)).status).toBe(404);
    expect(readdirSync(host.folder).filter((name) => /^\d.pieces/.test(name))).toEqual(['2.pieces']);
  });

  it('are rate-limited only beyond four times the rows that the run has leased', async () => {
    const host = await serve(withRanges(jobOf(NOVEL)));
    await join(host);
    const { state } = host.server;
    const leased = { ...state, work: { ...state.work!, next: 50 } };
    const options = { run: RUN, secret: '', source: host.shards, shards: 3, rowsPerStep: 4 };
    const shards = new ShardServer({ ...options, state: () => leased, isSending: () => false, nowMs: () => 0 });
    const server = createServer((...both) => void shards.answer('island-2', ...both)).listen(0, '127.0.0.1');
    open.push(server);
    await once(server, 'listening');
    const island = around((server.address() as AddressInfo).port);
    let served = 0;
    for (; served < 2_000; served++) {
      const response = await island.get('/v1/data/rows/7/0/4', {});
      await response.arrayBuffer();
      if (response.status === 429) break;
    }
    // The usual allowance follows: four times the data's one piece, plus 1,000 requests.
    expect(served).toBe(4 * 50 + 1_004);
  });
});

describe('access to data', () => {
  it('is limited to islands of the run, each to its own shard', async () => {
    const host = await serve(jobOf(NOVEL));
    const [one, two] = [await offerTo(host, 'island-1'), await offerTo(host, 'island-2')];
    const [piece] = (await indexOf(host, one.token)).tokens.pieces;
    await indexOf(host, two.token);
    await indexOf(host, two.token, 'held-out');
    expect((await get(host, `pieces/${piece}`, one.token)).status).toBe(200);
    expect((await get(host, `pieces/${piece}`, two.token)).status).toBe(404);
    for (const token of ['', 'guess', one.token.replace('island-1', 'island-2'), `${one.token.slice(0, -1)}_`, 'x.y'])
      expect([token, (await get(host, `pieces/${piece}`, token)).status]).toEqual([token, 401]);
    for (const odd of ['', '..', 'pieces/', 'training/x', `pieces/${'0'.repeat(64)}`])
      expect([odd, (await get(host, odd, one.token)).status]).toEqual([odd, expect.toBeOneOf([401, 404])]);
  });

  it('is denied to a removed island', async () => {
    const host = await serve(jobOf(NOVEL));
    const { token } = await offerTo(host, 'island-1');
    await indexOf(host, token);
    const response = await fetch(`http://127.0.0.1:${host.server.port}/v1/invitations/i/revoke`, {
      method: 'POST',
      headers: { authorization: 'Bearer the-host-alone', 'content-type': 'application/json' },
      body: '{"islands":true}',
    });
    expect(response.status).toBe(200);
    expect((await get(host, 'training', token)).status).toBe(401);
  });

  it('is rate-limited per island, without affecting the others', async () => {
    // The clock stands still, so that the allowance does not grow with the time that the requests take.
    const host = await serve(jobOf(NOVEL), undefined, { nowMs: () => 0 });
    // At least 16 requests of a round count against the allowance. The others may exceed the limit on concurrency.
    const rounds = IS_SOAK ? 500 : 70;
    const [greedy, other] = [await offerTo(host, 'island-1'), await offerTo(host, 'island-2')];
    const { pieces } = (await indexOf(host, greedy.token)).tokens;
    const [own] = (await indexOf(host, other.token)).tokens.pieces;
    const statuses = new Map<number, number>();
    const ask = async (): Promise<void> => {
      const response = await get(host, `pieces/${pieces[0]}`, greedy.token);
      await response.arrayBuffer();
      statuses.set(response.status, (statuses.get(response.status) ?? 0) + 1);
    };
    for (let i = 0; i < rounds; i++) {
      await Promise.all(Array.from({ length: 20 }, ask));
      if (i % 100 === 0) expect((await get(host, `pieces/${own}`, other.token)).status).toBe(200);
    }
    expect([...statuses.keys()].sort()).toEqual([200, 429]);
    // The allowance is four times its shard, plus 1,000 requests.
    expect(statuses.get(429)).toBe(rounds * 20 - (4 * pieces.length + 1_000));
  });

  it('is not offered in a run with private data', async () => {
    const host = await hosted({ data: undefined });
    open.push(host);
    const puppet = new Puppet(host.server.port, 'island-1');
    open.push(puppet);
    await puppet.hello(host.invite());
    expect((await puppet.hears('welcome')).data).toEqual({ kind: 'private' });
  });
});

describe('a piece download', () => {
  it('supports range and conditional requests (RFC 9110)', async () => {
    const host = await serve(jobOf(NOVEL));
    const { token } = await offerTo(host, 'island-1');
    const [piece] = (await indexOf(host, token)).tokens.pieces;
    const whole = await get(host, `pieces/${piece}`, token);
    const bytes = Buffer.from(await whole.arrayBuffer());
    const etag = whole.headers.get('etag')!;
    const part = async (range: string, ifRange = etag) => {
      const response = await get(host, `pieces/${piece}`, token, { range, 'if-range': ifRange });
      return [response.status, Buffer.from(await response.arrayBuffer())] as const;
    };
    expect(await part('bytes=100-')).toEqual([206, bytes.subarray(100)]);
    expect(await part('bytes=5-9')).toEqual([206, bytes.subarray(5, 10)]);
    expect(await part('bytes=-7')).toEqual([206, bytes.subarray(-7)]);
    expect(await part('bytes=100-', '"another"')).toEqual([200, bytes]);
    expect(await part('bytes=9-5')).toEqual([200, bytes]);
    expect((await part(`bytes=${bytes.length}-`))[0]).toBe(416);
    expect((await get(host, `pieces/${piece}`, token, { 'if-none-match': etag })).status).toBe(304);
  });

  /** A proxy between island and host that damages responses with `harm`. */
  async function between(
    port: number,
    harm: (url: string, bytes: Buffer, asked: number) => Buffer | 'cut',
  ): Promise<number> {
    const times = new Map<string, number>();
    const server: Server = createServer(async (request, response) => {
      const url = request.url!;
      const answer = await fetch(`http://127.0.0.1:${port}${url}`, {
        headers: request.headers as Record<string, string>,
      });
      const bytes = Buffer.from(await answer.arrayBuffer());
      times.set(url, (times.get(url) ?? 0) + 1);
      const harmed = answer.ok ? harm(url, bytes, times.get(url)!) : bytes;
      const headers = Object.fromEntries(
        [...answer.headers].filter(([name]) => !/^(connection|keep|transfer)/.test(name)),
      );
      if (harmed !== 'cut')
        return void response.writeHead(answer.status, { ...headers, 'content-length': harmed.length }).end(harmed);
      response.writeHead(answer.status, headers);
      response.write(bytes.subarray(0, Math.ceil(bytes.length / 2)), () => response.destroy());
    });
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve));
    open.push({
      close() {
        server.closeAllConnections();
        server.close();
      },
    });
    return (server.address() as AddressInfo).port;
  }

  it('resumes after repeated disconnects', async () => {
    const host = await serve(jobOf(NOVEL));
    const { job } = host;
    const offer = await offerTo(host, 'island-1');
    const port = await between(host.server.port, (_, bytes, asked) => (asked < 3 ? 'cut' : bytes));
    const { data } = await openDelivered(offer, job, 7, false, around(port));
    const direct = await openDelivered(offer, job, 7, false, around(host.server.port));
    expect(await data.batches(3)).toEqual(await direct.data.batches(3));
  });

  it('is retried after a hash mismatch, and fails if that persists', async () => {
    const host = await serve(jobOf(NOVEL));
    const offer = await offerTo(host, 'island-1');
    const flip = (bytes: Buffer): Buffer => Buffer.from(bytes.map((byte, i) => (i === 500 ? byte ^ 1 : byte)));
    const isPiece = (url: string): boolean => url.includes('/pieces/');
    const once = await between(host.server.port, (url, bytes, asked) =>
      isPiece(url) && asked === 1 ? flip(bytes) : bytes,
    );
    const { data } = await openDelivered(offer, host.job, 7, false, around(once));
    expect((await data.batches(0)).count).toBeGreaterThan(0);
    const always = await between(host.server.port, (url, bytes) => (isPiece(url) ? flip(bytes) : bytes));
    const island = around(always);
    const wrong = await openDelivered(offer, host.job, 7, false, island);
    await expect(wrong.data.batches(0)).rejects.toMatchObject({ code: 'HELIO-4009' });
    expect((island.store as ReturnType<typeof memory>).pieces.size).toBe(0);
  });
});

describe('a host', () => {
  it('issues a new token after a failover, and the island continues with it', async () => {
    const first = await serve(jobOf(NOVEL));
    const second = await serve(jobOf(NOVEL), undefined, { adminToken: 'of another folder' });
    const [before, after] = [await offerTo(first, 'island-1'), await offerTo(second, 'island-1')];
    // The address is the same, and another host answers there.
    let port = first.server.port;
    const statuses: number[] = [];
    const island = around(port, {
      async get(wanted, headers) {
        const response = await fetch(`http://127.0.0.1:${port}${wanted}`, { headers });
        statuses.push(response.status);
        return response;
      },
      store: { get: async () => undefined, put: async () => {} },
    });
    const { data } = await openDelivered(before, first.job, 7, false, island, 1);
    const expected = await data.batches(0);
    port = second.server.port;
    const waiting = data.batches(999);
    await expect.poll(() => statuses).toContain(401);
    data.renew!(after);
    expect((await waiting).count).toBe(expected.count);
  });

  it('gives tensors priority without starving data', async () => {
    const host = await serve(jobOf(NOVEL), undefined, {}, 8_000_000);
    const { token } = await offerTo(host, 'island-1');
    const [piece] = (await indexOf(host, token)).tokens.pieces;
    const slow = new Puppet(host.server.port, 'island-2');
    open.push(slow);
    await slow.hello(host.invite());
    await slow.hears('welcome');
    // This island never reads the model that it is sent.
    slow.socket.pause();
    const startMs = performance.now();
    expect((await get(host, `pieces/${piece}`, token)).status).toBe(200);
    expect(performance.now() - startMs).toBeGreaterThan(900);
  });

  it('answers a request for a part that is almost prepared, without a retry', async () => {
    const host = await serve(jobOf(NOVEL));
    const { token } = await offerTo(host, 'island-1');
    const index = await indexOf(host, token);
    vi.spyOn(host.shards, 'index').mockResolvedValueOnce({ done: 0.5 }).mockResolvedValueOnce({ done: 0.9 });
    expect(await (await get(host, 'training', token)).json()).toEqual(index);
  });

  it('reports a full disk, and delivers once there is space', async () => {
    const blocked = path.join(home, 'blocked');
    // A file where the folder should be: this acts like a full disk.
    writeFileSync(blocked, '');
    const host = await serve(jobOf(NOVEL), path.join(blocked, 'delivery'));
    const { token } = await offerTo(host, 'island-1');
    let answer: string;
    do {
      const response = await get(host, 'training', token);
      expect(response.status).toBe(503);
      answer = await response.text();
      await new Promise((resolve) => setTimeout(resolve, 50));
    } while (answer.includes('still preparing the data'));
    expect(answer).toMatch(/the host cannot deliver its data: .*blocked/);
  });

  it('reuses its pieces and tokens after a restart', async () => {
    const folder = path.join(home, 'restarted');
    const first = await serve(jobOf(NOVEL), folder);
    const { token } = await offerTo(first, 'island-1');
    const before = await indexOf(first, token);
    for (const each of open.splice(0).reverse()) await each.close();
    const made = statSync(path.join(folder, '0.pieces')).mtimeMs;
    const second = await serve(jobOf(NOVEL), folder);
    expect(await indexOf(second, (await offerTo(second, 'island-1')).token)).toEqual(before);
    expect(statSync(path.join(folder, '0.pieces')).mtimeMs).toBe(made);
  });

  it('deletes its pieces when the run ends', async () => {
    const host = await serve(jobOf(NOVEL));
    await indexOf(host, (await offerTo(host, 'island-1')).token);
    await host.shards.close(true);
    expect(existsSync(host.folder)).toBe(false);
  });
});

describe('the piece cache on disk', () => {
  const piece = (fill: number): [string, Uint8Array] => [String(fill).repeat(64), new Uint8Array(1_000).fill(fill)];

  it('evicts the least recently read pieces at its limit, also after a restart', async () => {
    const folder = path.join(home, 'kept');
    const store = new PieceFiles(folder, 3_000, () => {});
    for (const fill of [1, 2, 3]) await store.put(...piece(fill));
    await store.get(piece(1)[0]);
    await store.put(...piece(4));
    expect(readdirSync(folder).map((name) => name[0])).toEqual(['1', '3', '4']);
    const next = new PieceFiles(folder, 2_000, () => {});
    await next.put(...piece(5));
    expect(readdirSync(folder).reduce((sum, name) => sum + readFileSync(path.join(folder, name)).length, 0)).toBe(
      2_000,
    );
    expect(await next.get(piece(5)[0])).toEqual(Buffer.from(piece(5)[1]));
    expect(await next.get(piece(2)[0])).toBeUndefined();
  });

  it('is skipped with one warning when the disk is full', async () => {
    const said: string[] = [];
    writeFileSync(path.join(home, 'a-file'), '');
    const store = new PieceFiles(path.join(home, 'a-file/pieces'), 1e6, (sentence) => said.push(sentence));
    await store.put(...piece(1));
    await store.put(...piece(2));
    expect([await store.get(piece(1)[0]), said]).toEqual([undefined, [expect.stringContaining('cannot cache data')]]);
  });

  it('is reused after an island is killed', async () => {
    const host = await serve(jobOf(NOVEL));
    const offer = await offerTo(host, 'island-1');
    const folder = path.join(home, 'killed');
    const islandWith = () => around(host.server.port, { store: new PieceFiles(folder, 1e9, () => {}) });
    const first = islandWith();
    const one = (await openDelivered(offer, host.job, 7, false, first)).data;
    for (let step = 0; step < 50; step++) await one.batches(step);
    const again = islandWith();
    const two = (await openDelivered(offer, host.job, 7, false, again)).data;
    expect(await two.batches(50)).toEqual(await one.batches(50));
    expect(first.asked.filter((each) => each.includes('pieces')).length).toBeGreaterThan(0);
    expect(again.asked.filter((each) => each.includes('pieces'))).toEqual([]);
    // A corrupt cache file is downloaded again.
    for (const name of readdirSync(folder)) writeFileSync(path.join(folder, name), 'damaged');
    const third = islandWith();
    expect(await (await openDelivered(offer, host.job, 7, false, third)).data.batches(50)).toEqual(
      await one.batches(50),
    );
    expect(third.asked.filter((each) => each.includes('pieces')).length).toBeGreaterThan(0);
  });
});
