import { mkdtempSync, readdirSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { type BlobStore, hashOf } from '../../../src/coordinator/store/blobs.ts';
import { FileBlobs } from '../../../src/coordinator/store/file-blobs.ts';
import { S3Blobs, s3Options } from '../../../src/coordinator/store/s3-blobs.ts';
import { S3Client } from '../../../src/coordinator/store/s3-client.ts';
import { ADMIN_KEYS, HAS_S3, type S3Server, startS3 } from '../../services/s3.ts';

const scratch = (): string => mkdtempSync(path.join(tmpdir(), 'heliotrope-blobs-'));

let server: S3Server;
beforeAll(async () => {
  if (HAS_S3) server = await startS3();
}, 120_000);
afterAll(() => server?.stop());

const s3 = (change: NodeJS.ProcessEnv = {}, url = 's3://runs/some/prefix', run = `r${Math.random()}`) =>
  new S3Blobs(s3Options(url, { ...server.environment, ...change }), run, { forMs: 1_000 });
const STORES: readonly [string, () => BlobStore][] = [
  ['files', () => new FileBlobs(path.join(scratch(), 'blobs'))],
  ['an S3-compatible store', () => s3()],
];
const bytes = (length: number): Uint8Array<ArrayBuffer> => new Uint8Array(length).map((_, i) => i * 7);

describe.each(HAS_S3 ? STORES : STORES.slice(0, 1))('blobs in %s', (_, open) => {
  it('round-trip at any size, and are listed by hash', async () => {
    const blobs = open();
    expect(await blobs.list()).toEqual([]);
    for (const length of [0, 1, 5_000_000]) await blobs.put(hashOf(bytes(length)), bytes(length));
    // Equal slices are written at the same time.
    await Promise.all([1, 1, 1].map((length) => blobs.put(hashOf(bytes(length)), bytes(length))));
    for (const length of [0, 1, 5_000_000])
      expect(Buffer.compare(await blobs.get(hashOf(bytes(length))), bytes(length))).toBe(0);
    expect((await blobs.list()).toSorted()).toEqual([0, 1, 5_000_000].map((n) => hashOf(bytes(n))).toSorted());
  });

  it('can be deleted, also twice', async () => {
    const blobs = open();
    const hash = hashOf(bytes(10));
    await blobs.put(hash, bytes(10));
    for (let i = 0; i < 2; i++) await blobs.delete(hash);
    expect(await blobs.list()).toEqual([]);
    await expect(blobs.get(hash)).rejects.toMatchObject({ code: expect.stringMatching(/HELIO-3001|HELIO-3006/) });
  });
});

it.runIf(HAS_S3)('a bucket that keeps deleted objects is reported once', async () => {
  const options = s3Options('s3://versioned', { ...server.environment, ...ADMIN_KEYS });
  const bucket = new S3Client(options, {});
  const warningsWith = async (status?: string): Promise<readonly string[]> => {
    const body = `<VersioningConfiguration><Status>${status}</Status></VersioningConfiguration>`;
    await bucket.request({ method: 'PUT', ...(status ? { at: '?versioning', body } : { at: '' }) });
    const said: string[] = [];
    const blobs = new S3Blobs(options, `run-${status}`, { say: (sentence) => said.push(sentence) });
    for (const content of [bytes(1), bytes(2)]) {
      await blobs.put(hashOf(content), content);
      await blobs.delete(hashOf(content));
    }
    return said.filter((sentence) => sentence.includes('keeps deleted objects'));
  };
  expect(await warningsWith()).toEqual([]);
  expect(await warningsWith('Enabled')).toHaveLength(1);
  expect(await warningsWith('Suspended')).toEqual([]);
});

describe('damaged blobs', () => {
  it('fail verification', async () => {
    const place = scratch();
    const blobs = new FileBlobs(place);
    const hash = hashOf(bytes(100));
    await blobs.put(hash, bytes(100));
    truncateSync(path.join(place, hash), 50);
    await expect(blobs.get(hash)).rejects.toMatchObject({
      code: 'HELIO-3001',
      what: expect.stringContaining('is damaged'),
    });
    writeFileSync(path.join(place, `${hash}.123.tmp`), 'half');
    expect(await blobs.list()).toEqual([hash]);
    expect(readdirSync(place)).toHaveLength(2);
  });
});

describe.runIf(HAS_S3)('an S3-compatible store', () => {
  it('keeps runs apart', async () => {
    const [a, b] = [s3({}, 's3://runs/x', 'a'), s3({}, 's3://runs/x', 'b')];
    await a.put(hashOf(bytes(3)), bytes(3));
    expect([await a.list(), await b.list()]).toEqual([[hashOf(bytes(3))], []]);
  });

  it('reports a missing bucket, wrong keys and an unreachable endpoint', async () => {
    const put = (blobs: BlobStore) => blobs.put(hashOf(bytes(3)), bytes(3));
    await expect(put(s3({}, 's3://elsewhere'))).rejects.toMatchObject({ remedy: expect.stringContaining('bucket') });
    await expect(s3({}, 's3://elsewhere').list()).rejects.toMatchObject({
      code: 'HELIO-3006',
      what: expect.stringContaining('404'),
      remedy: expect.stringContaining('Create the bucket'),
    });
    await expect(put(s3({ AWS_SECRET_ACCESS_KEY: 'wrong' }))).rejects.toMatchObject({
      what: expect.stringContaining('403'),
      remedy: expect.stringContaining('AWS_SECRET_ACCESS_KEY'),
    });
    await expect(put(s3({ AWS_ENDPOINT_URL: 'http://127.0.0.1:9' }))).rejects.toMatchObject({ code: 'HELIO-3006' });
    expect(() => s3({ AWS_ACCESS_KEY_ID: '' })).toThrow(/AWS_ACCESS_KEY_ID/);
  });
});

describe.runIf(HAS_S3)('a presigned URL', () => {
  const put = async (url: string, length: number): Promise<number> =>
    (await fetch(url, { method: 'PUT', body: bytes(length) })).status;

  it('allows one upload of one size, and nothing else', async () => {
    const blobs = s3();
    const { transfers } = blobs;
    const url = await transfers.uploadUrl('barn.0', 1_000, 600);
    expect([await put(url, 999), await put(url, 1_001)]).toEqual([403, 403]);
    expect(await put(url.replace('barn.0', 'barn.1'), 1_000)).toBe(403);
    expect(await transfers.readUpload('barn.0', 1_000)).toBeUndefined();
    expect(await put(url, 1_000)).toBe(200);
    expect((await fetch(url)).status).toBe(403);
    expect(await transfers.readUpload('barn.0', 1_000)).toEqual(bytes(1_000));
    for (const other of [999, 1_001]) expect(await transfers.readUpload('barn.0', other)).toBeUndefined();
    expect(await blobs.list()).toEqual([]);
    await blobs.tidy();
    expect(await transfers.readUpload('barn.0', 1_000)).toBeDefined();
    await transfers.deleteUploads(0);
    expect(await transfers.readUpload('barn.0', 1_000)).toBeUndefined();
    await expect(transfers.uploadUrl('../blobs/x', 1, 600)).rejects.toThrow(/not the name of an upload/);
  });

  it('allows downloads of one blob until it expires', async () => {
    const blobs = s3();
    const [one, other] = [hashOf(bytes(5)), hashOf(bytes(6))];
    await Promise.all([blobs.put(one, bytes(5)), blobs.put(other, bytes(6))]);
    const url = await blobs.transfers.downloadUrl(one, 600);
    expect(await (await fetch(url)).bytes()).toEqual(bytes(5));
    expect([(await fetch(url.replace(one, other))).status, await put(url, 5)]).toEqual([403, 403]);
    const brief = await blobs.transfers.downloadUrl(one, 1);
    await expect.poll(async () => (await fetch(brief)).status, { interval: 250, timeout: 30_000 }).toBe(403);
  });

  it('names the address at which islands reach the store', async () => {
    const blobs = s3({ HELIOTROPE_S3_PUBLIC_URL: `http://localhost:${server.port}` });
    const url = await blobs.transfers.uploadUrl('barn', 3, 600);
    expect([new URL(url).hostname, await put(url, 3)]).toEqual(['localhost', 200]);
    expect(() => s3({ HELIOTROPE_S3_PUBLIC_URL: 's3.example.org' })).toThrow(/not an HTTP address/);
  });
});
