/** A base that is quantized while it arrives. `model-types/stored-base.test.ts` compares the values with PyTorch's. */
import {
  closeSync,
  cpSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  utimesSync,
  writeSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest';
import { resumeOffset, withCacheTag } from '../../src/exchange/protocol/cached-base.ts';
import { encodeFrames, FrameAssembler, joined, SHORT_PIECE_BYTES } from '../../src/exchange/protocol/frame.ts';
import { contentHash, PIECE_BYTES } from '../../src/exchange/protocol/hash.ts';
import { BaseCache, journalOf } from '../../src/island/node/storage/base-cache.ts';
import { BaseFiles } from '../../src/island/node/storage/base-file.ts';
import { fetchBase } from '../../src/island/node/storage/fetch-base.ts';
import { quantizedName } from '../../src/island/node/storage/quantized-base.ts';
import { QuantizingFile } from '../../src/island/node/storage/quantizing-file.ts';
import type { BaseQuantization } from '../../src/ml/pytorch/engine-choice.ts';
import { initializeParameter } from '../../src/ml/tensor/parameters.ts';
import { quantizeRows } from '../../src/ml/tensor/quantized-rows.ts';
import { readSafetensors } from '../../src/ml/tensor/safetensors.ts';
import { layOutSafetensors } from '../../src/ml/tensor/safetensors-layout.ts';
import { inMemory } from '../../src/ml/tensor/tensor-source.ts';
import { HelioError } from '../../src/util/errors.ts';

/** No row ends at a piece boundary, and NF4 pads the rows of `matrix`. */
const SHAPES = { table: [1_000, 1_001], norm: [77], matrix: [3, 1_100, 1_000] };
const NF4: BaseQuantization = { format: 'nf4', tensors: { table: 'int8', matrix: 'nf4' } };
const tensors = new Map(
  Object.entries(SHAPES).map(([name, shape], i) => [
    name,
    inMemory(shape, initializeParameter({ name, shape, initial: { normal: 0.02 }, role: 'matrix' }, i, 1)),
  ]),
);
const original = layOutSafetensors(tensors).subarray(0, Infinity);
const offer = { hash: await contentHash(original), bytes: original.length };
const HUB = { model: 'sun/base', header: '', files: [], ranges: [] };
const { signal } = new AbortController();

const root = mkdtempSync(path.join(tmpdir(), 'heliotrope-quantized-'));
const newCache = (makeRoom?: BaseCache['makeRoom']) => new BaseCache(mkdtempSync(path.join(root, 'bases-')), makeRoom);
let cache: BaseCache;
let said: string[];
let expected: Buffer;

interface Life {
  /** The Hub fails after this many bytes. Default: there is no Hub. */
  readonly hubBytes?: number;
  readonly maxFrames?: number;
  readonly pieceBytes?: number;
  readonly quantization?: BaseQuantization | null;
  readonly sent?: Uint8Array;
  readonly isFinished?: boolean;
}

/** One life of an island. @returns the bytes that it downloaded, and the file that its engine would read */
async function join({
  hubBytes,
  maxFrames,
  pieceBytes = PIECE_BYTES,
  quantization = NF4,
  sent = original,
  isFinished,
}: Life = {}) {
  const log = (line: string): void => void said.push(line);
  const bases = new BaseFiles(cache, log);
  let downloaded = 0;
  async function* fromHub(_: unknown, from: number): AsyncGenerator<Uint8Array> {
    for (let at = from; at < sent.length; at += 700_001) {
      if (at >= hubBytes!) throw new HelioError('HELIO-4009', 'The line is down.', '');
      yield sent.subarray(at, at + 700_001);
    }
  }
  const onBytes = (bytes: number): void => {
    downloaded += bytes;
  };
  try {
    const options = { fromHub, onBytes, isPaused: () => false, log, signal, quantization: quantization ?? undefined };
    await fetchBase(bases, { ...offer, hub: hubBytes === undefined ? undefined : HUB }, options);
    const packed = await withCacheTag({ content: { kind: 'base' }, payload: sent, hash: offer.hash });
    const assembler = new FrameAssembler({ most: 2 ** 30, sink: bases.sink, cachedBase: bases.cached.bind(bases) });
    const frames = [...encodeFrames(packed, resumeOffset(bases.tags(), packed).from, () => pieceBytes)].slice(
      0,
      maxFrames,
    );
    for (const { piece } of frames) onBytes(piece.length);
    const transfer = await frames.map((frame) => assembler.accept(joined(frame))).at(-1);
    return { downloaded, file: transfer && readFileSync(transfer.sink!.file!) };
  } finally {
    bases.close(isFinished);
  }
}

/** @returns the bytes that it downloaded */
async function expectComplete(life?: Life): Promise<number> {
  const { downloaded, file } = await join(life);
  expect(file!.equals(expected)).toBe(true);
  return downloaded;
}

function damage(file: string, offset: number): void {
  const descriptor = openSync(file, 'r+');
  writeSync(descriptor, Uint8Array.of(readFileSync(file)[offset]! ^ 1), 0, 1, offset);
  closeSync(descriptor);
}

const download = (): string => cache.sharedDownload(quantizedName(offer.hash, NF4));

beforeAll(async () => {
  [cache, said] = [newCache(), []];
  expected = (await join()).file!;
});
beforeEach(() => {
  [cache, said] = [newCache(), []];
});
afterAll(() => rmSync(root, { recursive: true }));

it('has the rows that quantizing each whole tensor gives, and the other tensors unchanged', () => {
  const stored = readSafetensors(expected, 'the base');
  expect(stored.metadata).toMatchObject({ quantization: 'nf4', original: offer.hash });
  expect(stored.read('norm')).toEqual(tensors.get('norm')!.read(0, 77));
  for (const [name, format] of Object.entries(NF4.tensors)) {
    const { codes, scales } = quantizeRows(
      format,
      tensors.get(name)!.read(0, Infinity),
      tensors.get(name)!.shape.at(-1)!,
    );
    const own = stored.tensors.get(name)!.stored!;
    expect(Buffer.from(codes.buffer).equals(own.read(0, own.byteLength))).toBe(true);
    expect(Buffer.from(scales.buffer).equals(Buffer.from(stored.read(`${name}:scales`).buffer))).toBe(true);
  }
});

it.each([
  ['the Hub', { hubBytes: Infinity }],
  ['a slow link to the host', { pieceBytes: 5 * SHORT_PIECE_BYTES }],
])('comes from %s once, and only its quantized form is stored', async (_, life) => {
  expect([await expectComplete(life), await expectComplete(life)]).toEqual([offer.bytes, 0]);
  expect(said.filter((line) => line.startsWith('quantizing'))).toHaveLength(1);
  expect([cache.list().map(({ bytes }) => bytes), cache.downloads()]).toEqual([[expected.length], []]);
});

it('is completed by the host if the Hub fails within a piece', async () => {
  expect(await expectComplete({ hubBytes: 5e6 })).toBeLessThan(offer.bytes + PIECE_BYTES);
});

it('is not used in place of another format, or of the original', async () => {
  await join();
  const int8 = await join({ quantization: { format: 'int8', tensors: { matrix: 'int8' } } });
  expect(readSafetensors(int8.file!, 'the base').types.get('matrix')).toBe('I8');
  expect((await join({ quantization: null })).file!.equals(original)).toBe(true);
});

it('is made from a cached original without a download', async () => {
  await join({ quantization: null });
  expect(await expectComplete({ hubBytes: Infinity })).toBe(0);
});

it('is discarded if the bytes do not have the hash of the original', async () => {
  await expect(join({ hubBytes: Infinity, sent: original.with(9e6, original[9e6]! ^ 1) })).rejects.toThrow('its hash');
  expect(readdirSync(cache.folder)).toEqual([]);
});

it.each([
  ['a changed bit', (file: string) => damage(file, statSync(file).size - 5)],
  ['a lost end', (file: string) => truncateSync(file, statSync(file).size - 5)],
  ["a changed tensor's name", (file: string) => damage(file, readFileSync(file).indexOf('"norm"') + 1)],
  ['a changed format', (file: string) => damage(file, readFileSync(file).indexOf('"nf4"') + 1)],
])('is downloaded again after %s', async (_, harm) => {
  await join();
  harm(cache.list()[0]!.file);
  expect(await expectComplete()).toBe(offer.bytes);
  expect(said).toContain('the cached base model is damaged, and is downloaded again');
});

describe('an interrupted download', () => {
  it('continues in the next process, even days later', async () => {
    await join({ maxFrames: 7 });
    expect(cache.list()).toEqual([]);
    for (const { file } of cache.downloads()) utimesSync(file, 1, 1);
    expect(await expectComplete({ hubBytes: Infinity })).toBe(offer.bytes - 7 * PIECE_BYTES);
  });

  it('continues at its last journal after a crash', async () => {
    const crashed = path.join(root, 'crashed.part');
    const options = { quantization: NF4, requireRoom() {}, isResumable: true, journalBytes: 6 * PIECE_BYTES };
    const file = new QuantizingFile(crashed, offer.bytes, options);
    file.set(original.subarray(0, 9 * PIECE_BYTES), 0);
    await expect.poll(() => readdirSync(root)).toContain(path.basename(journalOf(crashed)));
    cpSync(crashed, download());
    cpSync(journalOf(crashed), journalOf(download()));
    file.close();
    expect(await expectComplete()).toBe(offer.bytes - 6 * PIECE_BYTES);
  });

  it.each([
    ['file', () => damage(download(), 2_000)],
    ['journal', () => damage(journalOf(download()), statSync(journalOf(download())).size >> 1)],
  ])('starts again if its %s is damaged', async (_, harm) => {
    await join({ maxFrames: 7 });
    harm();
    expect(await expectComplete()).toBe(offer.bytes);
  });
});

describe('without room on the disk', () => {
  const full = (bytes: number): void => {
    if (bytes <= expected.length) throw new HelioError('HELIO-3002', `No room for ${bytes} bytes.`, '');
  };

  it('stops at the first piece, and names the quantized size', async () => {
    cache = newCache(full);
    await expect(join({ hubBytes: Infinity })).rejects.toThrow(`No room for ${expected.length} bytes.`);
    expect(readdirSync(cache.folder)).toEqual([]);
  });

  it('uses an original that is already cached', async () => {
    cache = newCache(full);
    await join({ quantization: null });
    const { downloaded, file } = await join();
    expect([downloaded, file!.equals(original)]).toEqual([0, true]);
  });
});

it("is kept beyond the owner's limit until its run has finished", async () => {
  cache.setLimit(1_000);
  expect([await expectComplete(), await expectComplete({ isFinished: true })]).toEqual([offer.bytes, 0]);
  expect(cache.list()).toEqual([]);
});
