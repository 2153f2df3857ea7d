import {
  closeSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterEach, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { resumeOffset, withCacheTag } from '../../src/exchange/protocol/cached-base.ts';
import { encodeFrames, FrameAssembler, joined, type Packed } from '../../src/exchange/protocol/frame.ts';
import { contentHash, PIECE_BYTES } from '../../src/exchange/protocol/hash.ts';
import { BaseCache } from '../../src/island/node/storage/base-cache.ts';
import { BaseFile, BaseFiles } from '../../src/island/node/storage/base-file.ts';
import { NodeTrainerPlatform } from '../../src/island/node/trainer/platform.ts';

let cache: BaseCache;
beforeEach(() => {
  cache = new BaseCache(mkdtempSync(path.join(tmpdir(), 'heliotrope-bases-')));
});
afterEach(() => rmSync(cache.folder, { recursive: true, force: true }));

async function baseOf(seed: number, bytes = 1000): Promise<Packed & { readonly payload: Buffer }> {
  const payload = Buffer.alloc(bytes, `base ${seed}.`);
  return { ...(await withCacheTag({ content: { kind: 'base' }, payload, hash: await contentHash(payload) })), payload };
}

/** One life of an island: announces its cache, receives a base from a coordinator, and exits. */
async function join(base: Packed, { maxFrames = Number.POSITIVE_INFINITY, files = new BaseFiles(cache) } = {}) {
  const assembler = new FrameAssembler({
    most: 2 ** 30,
    sink: (_, bytes) => files.make(bytes),
    cachedBase: (hash) => files.cached(hash),
  });
  try {
    const frames = [...encodeFrames(base, resumeOffset(files.tags(), base).from)].slice(0, maxFrames);
    const transfer = await frames.map((frame) => assembler.accept(joined(frame))).at(-1);
    return {
      sentBytes: frames.reduce((sum, { piece }) => sum + piece.length, 0),
      isIntact: transfer !== undefined && readFileSync(transfer.sink!.file!).equals(base.payload as Buffer),
    };
  } finally {
    files.close();
  }
}

const age = (file: string, hours: number): void => {
  const then = new Date(Date.now() - 3_600_000 * hours);
  utimesSync(file, then, then);
};
const hashes = (): readonly string[] => cache.list().map(({ hash }) => hash);

describe('the cache of base models', () => {
  it('saves a restarted island the download', async () => {
    const base = await baseOf(1, 6.5 * PIECE_BYTES);
    expect(await join(base)).toEqual({ sentBytes: 6.5 * PIECE_BYTES, isIntact: true });
    expect(await join(base)).toEqual({ sentBytes: 0, isIntact: true });
    expect(readdirSync(cache.folder)).toEqual([`${base.hash}.safetensors`]);
  });

  it('does not reveal hashes, so a host that knows no tags sends the whole base', async () => {
    const { cacheTag, ...untagged } = await baseOf(1);
    await join(untagged);
    expect(new BaseFiles(cache).tags()).toEqual([{ hash: cacheTag, bytes: 1000 }]);
    expect(new BaseFiles(cache).cached(cacheTag!)).toBeUndefined();
    expect(await join(untagged)).toEqual({ sentBytes: 1000, isIntact: true });
  });

  it('keeps nothing of an interrupted download', async () => {
    await join(await baseOf(1, 2 * PIECE_BYTES), { maxFrames: 1 });
    expect(readdirSync(cache.folder)).toEqual([]);
  });

  it('deletes the download of a killed island after a day', async () => {
    const [old, recent] = [cache.newDownload(), cache.newDownload()];
    for (const file of [old, recent]) writeFileSync(file, 'partial');
    age(old, 25);
    await join(await baseOf(1));
    expect(cache.downloads().map(({ file }) => file)).toEqual([recent]);
  });

  it("neither stores nor replaces a base under another base's hash", async () => {
    const [honest, other] = [await baseOf(1), await baseOf(2)];
    const mislabelled = { ...other, hash: honest.hash };
    await expect(join(mislabelled)).rejects.toThrow(/does not match its hash/);
    expect(readdirSync(cache.folder)).toEqual([]);
    await join(honest);
    await expect(join(mislabelled)).rejects.toThrow(/does not match its hash/);
    expect(await join(honest)).toEqual({ sentBytes: 0, isIntact: true });
  });

  it('discards a base that was damaged on disk, and downloads it again', async () => {
    const base = await baseOf(1);
    await join(base);
    writeFileSync(cache.list()[0]!.file, Buffer.alloc(1000));
    await expect(join(base)).rejects.toThrow(/does not match its hash/);
    expect(await join(base)).toEqual({ sentBytes: 1000, isIntact: true });
  });

  it('evicts the least recently used base, but none that was just used', async () => {
    const [a, b, c, d] = [await baseOf(1), await baseOf(2), await baseOf(3), await baseOf(4)];
    cache.setLimit(2500);
    for (const base of [a, b]) await join(base);
    for (const { file, hash } of cache.list()) age(file, hash === a.hash ? 2 : 1);
    await join(a);
    await join(c);
    expect(hashes().toSorted()).toEqual([a.hash, c.hash].toSorted());
    expect(await join(d)).toEqual({ sentBytes: 1000, isIntact: true });
    expect(hashes().toSorted()).toEqual([a.hash, c.hash].toSorted());
    expect(cache.downloads()).toEqual([]);
  });

  it('shrinks to a lower limit, keeps nothing with the limit 0, and can be cleared', async () => {
    const [a, b] = [await baseOf(1), await baseOf(2)];
    for (const base of [a, b]) await join(base);
    age(cache.use(a.hash)!.file, 1);
    cache.setLimit(1500);
    expect(hashes()).toEqual([b.hash]);
    expect([cache.clear(), hashes(), cache.maxBytes]).toEqual([1000, [], 1500]);
    cache.setLimit(0);
    expect(await join(a)).toEqual({ sentBytes: 1000, isIntact: true });
    expect(readdirSync(cache.folder)).toEqual(['limit.json']);
  });

  it('falls back to a temporary file if its folder cannot be written', async () => {
    const said: string[] = [];
    writeFileSync(path.join(cache.folder, 'file'), '');
    const files = new BaseFiles(new BaseCache(path.join(cache.folder, 'file', 'bases')), (line) => said.push(line));
    expect(await join(await baseOf(1), { files })).toEqual({ sentBytes: 1000, isIntact: true });
    expect(said).toEqual([expect.stringMatching(/^cannot cache the base model in .* \(ENOTDIR\)$/)]);
  });
});

describe('a large cached base', () => {
  const isRecorded = (): boolean => cache.verified.has(cache.list()[0]!.file);
  async function cached() {
    const base = await baseOf(1, 16 * PIECE_BYTES);
    await join(base);
    await expect.poll(isRecorded).toBe(true);
    const read = vi.spyOn(BaseFile.prototype, 'subarray');
    onTestFinished(() => read.mockRestore());
    const hashedPieces = async (): Promise<number> => {
      read.mockClear();
      expect(await join(base)).toEqual({ sentBytes: 0, isIntact: true });
      return read.mock.calls.length;
    };
    return { base, file: cache.list()[0]!.file, hashedPieces };
  }

  it('is hashed again only after another program has touched it, or after 30 days', async () => {
    const { file, hashedPieces } = await cached();
    expect([await hashedPieces(), await hashedPieces()]).toEqual([0, 0]);
    age(file, 1);
    expect(await hashedPieces()).toBe(16);
    await expect.poll(isRecorded).toBe(true);
    expect(await hashedPieces()).toBe(0);
    const now = vi.spyOn(Date, 'now').mockReturnValue(Date.now() + 31 * 86_400_000);
    expect(await hashedPieces().finally(() => now.mockRestore())).toBe(16);
  });

  it('is discarded after a change of one byte that no sample covers', async () => {
    const { base, file } = await cached();
    const descriptor = openSync(file, 'r+');
    writeSync(descriptor, '!', statSync(file).size - 1);
    closeSync(descriptor);
    await expect(join(base)).rejects.toThrow(/does not match its hash/);
    cache.clear();
    expect(readdirSync(path.join(cache.folder, 'verified'))).toEqual([]);
  });
});

it('says what to do if a base is deleted before the trainer opens it', () => {
  const file = path.join(import.meta.dirname, 'deleted.safetensors');
  expect(() => new NodeTrainerPlatform().openBase({ file })).toThrow(/was deleted while .* Start the island again/s);
});

it.each([
  ['a provider', true, ['b']],
  ["an owner's own island", false, ['a', 'b']],
])('after its run, %s keeps a private base only if it is not a provider', (_, isProvider, kept) => {
  const own = new BaseCache(cache.folder, undefined, isProvider);
  const [privateBase, publicBase] = ['a'.repeat(64), 'b'.repeat(64)];
  own.markPrivate(privateBase);
  for (const hash of [privateBase, publicBase]) writeFileSync(path.join(own.folder, `${hash}.safetensors`), 'weights');
  for (const hash of [privateBase, publicBase]) own.release(hash);
  expect(
    readdirSync(own.folder)
      .map((name) => name[0])
      .toSorted(),
  ).toEqual(kept);
});
