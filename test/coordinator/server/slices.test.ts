import { createHash } from 'node:crypto';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, expect, it, vi } from 'vitest';
import { mergeThreads } from '../../../src/coordinator/aggregation/merge-threads.ts';
import { lateOf } from '../../../src/coordinator/core/merge/late-updates.ts';
import { entryOf } from '../../../src/coordinator/core/persistent-map.ts';
import { FileBlobs } from '../../../src/coordinator/store/file-blobs.ts';
import { connectionLimits } from '../../../src/exchange/net/limits.ts';
import { updateText } from '../../../src/exchange/protocol/identity.ts';
import type { CoordinatorMessage } from '../../../src/exchange/protocol/messages.ts';
import { passingChecks } from '../../shared/step-checks.ts';
import { FIRST_UPDATE, type Hosted, helloOf, hosted, Puppet, patientLimits, RUN } from '../hosted.ts';

/** A scripted island follows "Slices" in docs/reference/protocol-extensions.md, with its own hashes and requests. */

const SLICE = 2 ** 18;
const ELEMENTS = 2 * SLICE + 5;
const SLICED = { capabilities: ['receipts', 'slices', 'step-checks'] };
const HEADER = { ...FIRST_UPDATE, kind: 'upload-begin', upload: 'first-try' } as const;

const VALUES = Float32Array.from({ length: ELEMENTS }, (_, i) => (i % 1_001) / 1_024);
const PARTS = [0, 1, 2].map((i) => Buffer.from(VALUES.slice(i * SLICE, (i + 1) * SLICE).buffer));
const sha256 = (bytes: Uint8Array | string): string => createHash('sha256').update(bytes).digest('hex');
const UPDATE_HASH = sha256(['heliotrope slices', ...PARTS.map(sha256)].join('\n'));

/** The content hash of the first model, whose slices are one piece each. */
const ZERO_HASH = sha256(Buffer.concat(PARTS.map(({ length }) => Buffer.from(sha256(Buffer.alloc(length)), 'hex'))));

const cleanUps: (() => unknown)[] = [];
afterEach(async () => {
  for (const cleanUp of cleanUps.splice(0).reverse()) await cleanUp();
});

async function host(...[change, more]: Parameters<typeof hosted>): Promise<Hosted> {
  const outer = { sliceElements: SLICE, ...more?.outer };
  const run = await hosted(change, { elements: ELEMENTS, leaseMs: 60_000, hosting: {}, ...more, outer });
  cleanUps.push(() => run.close());
  return run;
}

class Slicer extends Puppet {
  readonly #origin: string;

  constructor({ server }: Hosted, name: string, identity?: Puppet['identity']) {
    super(server.port, name, identity);
    this.#origin = `http://127.0.0.1:${server.port}`;
    cleanUps.push(() => this.close());
  }

  all<K extends CoordinatorMessage['kind']>(kind: K): (CoordinatorMessage & { kind: K })[] {
    return this.told.filter((message): message is CoordinatorMessage & { kind: K } => message.kind === kind);
  }

  async begin(change: object = {}): Promise<readonly (string | null)[]> {
    const { upload } = { ...HEADER, ...change };
    const answers = () => this.all('upload-urls').filter((answer) => answer.upload === upload);
    const before = answers().length;
    this.say({ ...HEADER, ...change });
    await this.until(() => answers().length > before || this.closed);
    return answers().at(-1)!.urls;
  }

  async status(url: string, init?: RequestInit): Promise<number> {
    const response = await fetch(this.#origin + url, init);
    await response.arrayBuffer();
    return response.status;
  }

  put(url: string, body: Uint8Array): Promise<number> {
    return this.status(url, { method: 'PUT', body: new Uint8Array(body) });
  }

  async sendSlice(urls: readonly (string | null)[], slice: number, body: Uint8Array = PARTS[slice]!): Promise<void> {
    expect(await this.put(urls[slice]!, body)).toBe(204);
    this.say({ kind: 'upload-slice', upload: HEADER.upload, slice, hash: sha256(PARTS[slice]!) });
  }

  async end(hash = UPDATE_HASH, change: object = {}): Promise<void> {
    const signature = await (await this.identity).sign(updateText(RUN, { ...HEADER, ...change }, hash));
    this.say({ kind: 'upload-end', upload: HEADER.upload, signature });
  }

  async slicesOf(kind: 'global' | 'merged'): Promise<(CoordinatorMessage & { kind: 'download-slice' })[]> {
    const id = () => this.all('download-begin').find(({ content }) => content.kind === kind)?.download;
    const slices = () => this.all('download-slice').filter(({ download }) => download === id());
    await this.until(() => slices().length === PARTS.length);
    return slices().toSorted((a, b) => a.slice - b.slice);
  }

  async download(kind: 'global' | 'merged'): Promise<Buffer> {
    const slices = await this.slicesOf(kind);
    const parts = await Promise.all(
      slices.map(async ({ url }) => Buffer.from(await (await fetch(this.#origin + url)).arrayBuffer())),
    );
    expect(parts.map(sha256)).toEqual(slices.map(({ hash }) => hash));
    this.say({ kind: 'download-end', download: slices[0]!.download, bytes: 4 * ELEMENTS });
    return Buffer.concat(parts);
  }
}

async function pulled(run: Hosted, name = 'a', identity?: Puppet['identity']): Promise<Slicer> {
  const island = new Slicer(run, name, identity);
  await island.untilPulled(run.invite(), 0, SLICED);
  return island;
}

const isZero = (bytes: Buffer): boolean => bytes.equals(Buffer.alloc(4 * ELEMENTS));

it.each(['threads', 'remote workers with a shared folder'])('a lone update becomes the model: %s', async (where) => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-slices-'));
  cleanUps.push(() => rmSync(folder, { recursive: true }));
  const blobs = new FileBlobs(folder);
  const workers = { ...mergeThreads(2, blobs), isRemote: where !== 'threads' };
  // Slices do not count against the limit on requests.
  const limits = patientLimits({ ...connectionLimits(), requests: { burst: 1, perS: 0 } });
  const run = await host({ blobs, connectionLimits: limits }, { hosting: { workers } });
  const island = await pulled(run);
  expect((await island.hears('welcome')).manifest.sliceElements).toBe(SLICE);
  const urls = await island.begin();
  for (const slice of [2, 0, 1]) await island.sendSlice(urls, slice);
  // The first bytes of a slice stand.
  expect(await island.put(urls[0]!, PARTS[1]!)).toBe(204);
  await island.end();
  const { receipt } = await island.hears('receipt');
  expect(receipt).toMatchObject({ hash: UPDATE_HASH, tokens: 50 });
  // The model of the join outlasts the merge.
  expect(isZero(await island.download('global'))).toBe(true);
  expect((await island.download('merged')).equals(Buffer.concat(PARTS))).toBe(true);
  const { sentBytes, receivedBytes } = run.server.trafficOf('a');
  expect(Math.round(sentBytes / (4 * SLICE))).toBe(4);
  expect(Math.round(receivedBytes / (4 * SLICE))).toBe(3);
  const [{ url, hash }] = (await island.slicesOf('merged')) as [CoordinatorMessage & { kind: 'download-slice' }];
  await expect.poll(() => island.status(url)).toBe(410);
  await expect.poll(() => blobs.list()).not.toContain(hash);
});

it('a URL grants one slice, of one size, in one direction, for a limited time', async () => {
  let skippedMs = 0;
  const run = await host({ nowMs: () => performance.now() + skippedMs }, { leaseMs: 1e7 });
  const island = await pulled(run);
  const urls = (await island.begin()) as string[];
  const [download] = await island.slicesOf('global');
  expect(await island.put(urls[0]!, PARTS[2]!)).toBe(400);
  expect(await island.put(urls[0]!.replace(/\/0\/([^/]+)$/, '/1/$1'), PARTS[1]!)).toBe(404);
  expect(await island.status(urls[0]!)).toBe(405);
  expect(await island.put(download!.url, PARTS[2]!)).toBe(405);
  skippedMs = 3_601_000;
  expect(await island.put(urls[2]!, PARTS[2]!)).toBe(403);
  await island.sendSlice(await island.begin(), 2);
  // Another encoding replaces the upload.
  expect(await island.begin({ upload: 'second-try' })).toHaveLength(3);
  expect(await island.put(urls[2]!, PARTS[2]!)).toBe(410);
  // Round 0 is merged already.
  expect(await island.begin({ upload: 'third-try', round: 0 })).toEqual([]);
});

it('an upload resumes on the next connection', async () => {
  const run = await host({}, { islands: 2 });
  const [before, other] = await Promise.all([pulled(run), pulled(run, 'b')]);
  const urls = await before.begin();
  await before.sendSlice(urls, 1);
  await before.download('global');
  before.close();
  const after = new Slicer(run, 'a', before.identity);
  const holds = [{ version: 0, newest: 0, round: 1, hash: ZERO_HASH }];
  await after.hello(null, { ...SLICED, resume: { run: RUN, holds } });
  expect((await after.hears('welcome')).uploads).toEqual([HEADER.upload]);
  after.say({ kind: 'ready', restored: null });
  await after.hears('pull');
  const rest = await after.begin();
  expect(rest.map((url) => url === null)).toEqual([false, true, false]);
  expect(await after.put(urls[2]!, PARTS[2]!)).toBe(410);
  for (const slice of [0, 2]) await after.sendSlice(rest, slice);
  await after.end();
  // An island with slices may also send frames.
  await other.contribute(new Uint8Array(VALUES.slice().buffer));
  expect((await after.hears('receipt')).receipt).toMatchObject({ hash: UPDATE_HASH, share: 0.5 });
  expect((await after.download('merged')).equals(Buffer.concat(PARTS))).toBe(true);
});

it('an upload that a merge has not waited for goes on, and enters the next merge', async () => {
  let skippedMs = 0;
  const upCodecs = [{ codec: 'f32', bytes: [4 * ELEMENTS] }] as const;
  const more = { islands: 2, leaseMs: 1e7, outer: { maxStaleness: 1 }, rest: { upCodecs } };
  const run = await host({ nowMs: () => performance.now() + skippedMs }, more);
  const [slow, fast] = await Promise.all([pulled(run, 'slow'), pulled(run, 'fast')]);
  const update = { form: 'update' };
  const urls = await slow.begin(update);
  await slow.sendSlice(urls, 2);
  await fast.contribute(new Uint8Array(VALUES.slice().buffer), update, true);
  await expect.poll(() => run.server.state.fragments[0]!.stage).toMatchObject({ open: 1 });
  // The islands stay connected while the pull times out.
  for (skippedMs = 4e6; run.server.state.merges === 0; skippedMs += 2e6) {
    for (const island of [slow, fast]) island.say({ kind: 'alive' });
    await sleep(300);
  }
  const rest = await slow.begin(update);
  for (const slice of [0, 1]) await slow.sendSlice(rest, slice);
  await slow.end(UPDATE_HASH, update);
  await expect.poll(() => entryOf(lateOf(run.server.state.fragments[0]!), 'slow')?.arrived).toBeDefined();
  fast.say({ kind: 'due', fragment: 0, version: 1, slackMs: 0 });
  await fast.until(() => fast.all('pull').length === 2);
  await fast.contribute(new Uint8Array(VALUES.slice().buffer), { ...update, version: 1, round: 2 }, true);
  expect((await slow.hears('receipt')).receipt).toMatchObject({ hash: UPDATE_HASH, version: 0, merged: 2 });
});

it('a relay gets the whole merge although every island gets slices', async () => {
  const run = await host();
  const relay = new Slicer(run, 'relay');
  const { nonce } = await relay.hears('challenge');
  const hello = await helloOf('relay', await relay.identity, nonce, await run.invite());
  relay.resume = null;
  relay.say({ ...hello, kind: 'relay', name: 'relay' });
  await relay.hears('relaying');
  relay.say({ kind: 'ready', restored: null });
  const island = await pulled(run);
  const urls = await island.begin();
  for (const slice of [0, 1, 2]) await island.sendSlice(urls, slice);
  await island.end();
  // The model and the merge are three frames each.
  await relay.until(() => relay.frames.length === 6);
  for (const [slice, part] of PARTS.entries())
    expect(relay.frames[3 + slice]!.subarray(-part.length).equals(part)).toBe(true);
});

it('a host with remote workers refuses whole fragments that its memory cannot hold', async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-slices-'));
  cleanUps.push(() => rmSync(folder, { recursive: true }));
  const blobs = new FileBlobs(folder);
  const run = await host({ blobs }, { hosting: { workers: { ...mergeThreads(1, blobs), isRemote: true } } });
  const memory = vi.spyOn(process, 'constrainedMemory').mockReturnValue(4 * ELEMENTS);
  cleanUps.push(() => memory.mockRestore());
  for (const [name, change] of Object.entries({ island: {}, relay: { kind: 'relay', name: 'relay' } })) {
    const client = new Slicer(run, name);
    const { nonce } = await client.hears('challenge');
    client.say({ ...(await helloOf(name, await client.identity, nonce, await run.invite())), ...change });
    expect((await client.hears('refused')).what).toContain(`This ${name} exchanges whole fragments`);
  }
  await pulled(run);
});

type Mistake = (island: Slicer, urls: readonly (string | null)[]) => Promise<unknown>;
it.each<[string, RegExp, Mistake]>([
  ['other bytes than it reports', /slice 0 does not match its hash/, (a, urls) => a.sendSlice(urls, 0, PARTS[1])],
  ['a missing slice', /slice 1 is missing/, (a, urls) => a.sendSlice(urls, 0).then(() => a.end())],
  ['a value that is not finite', /not finite/, (a, urls) => a.put(urls[2]!, Buffer.alloc(20, 255)).catch(() => {})],
  [
    'the signature of other slices',
    /not signed/,
    (a, urls) => Promise.all([0, 1, 2].map((slice) => a.sendSlice(urls, slice))).then(() => a.end(sha256(''))),
  ],
])('an upload with %s is refused', async (_, what, mistake) => {
  const run = await host();
  const island = await pulled(run);
  await mistake(island, await island.begin());
  expect((await island.hears('refused')).what).toMatch(what);
  expect(run.server.state.merges).toBe(0);
});

it('a verified island keeps frames, and cannot avoid its checks by uploading slices', async () => {
  const run = await host({ checks: passingChecks((invitation) => invitation !== null) });
  const island = await pulled(run);
  expect((await island.hears('welcome')).manifest.sliceElements).toBeUndefined();
  expect(island.all('download-begin')).toEqual([]);
  island.say(HEADER);
  expect((await island.hears('refused')).what).toMatch(/no sliceElements/);
});

it.each([
  [2e9, 'bf16'],
  [1e8, undefined],
])('with outer.fastLinkCodec, an uplink of %d bit/s is asked for %s', async (upBitsPerS, codec) => {
  const run = await host({}, { outer: { fastLinkCodec: 'bf16' } });
  const island = new Slicer(run, 'a');
  await island.untilPulled(run.invite(), 0, { ...SLICED, upBitsPerS });
  expect((await island.hears('welcome')).manifest.thriftyCodecs).toEqual(['bf16']);
  expect((await island.hears('pull')).thin?.codec).toBe(codec);
  const urls = await island.begin({ form: 'update', codec: 'bf16' });
  expect(await island.put(urls[2]!, new Uint8Array(2 * 5))).toBe(204);
});
