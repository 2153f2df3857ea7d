import { existsSync, mkdtempSync, readdirSync, readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import * as fc from 'fast-check';
import { afterEach, describe, expect, it } from 'vitest';
import { codecFor } from '../../src/exchange/outer/codecs/index.ts';
import { fragmentsIn } from '../../src/exchange/outer/fragments/fragments.ts';
import { NUMBER_CODECS } from '../../src/exchange/protocol/codec-names.ts';
import { type Content, encodeFrames, FrameAssembler, joined } from '../../src/exchange/protocol/frame.ts';
import { contentHash, PIECE_BYTES } from '../../src/exchange/protocol/hash.ts';
import { BaseFile, BaseFiles } from '../../src/island/node/storage/base-file.ts';
import { MAX_BASE_BYTES, MAX_PREPARATION_BYTES, maxDownloadBytes } from '../../src/island/transport/download-limits.ts';
import { openSafetensors } from '../../src/ml/tensor/safetensors-file.ts';
import { layOutSafetensors } from '../../src/ml/tensor/safetensors-layout.ts';
import { inMemory } from '../../src/ml/tensor/tensor-source.ts';
import { encodeSafetensors } from '../shared/safetensors-in-memory.ts';

const made: BaseFiles[] = [];
afterEach(() => {
  for (const files of made.splice(0)) files.close();
});
const files = (): BaseFiles => {
  const one = new BaseFiles();
  made.push(one);
  return one;
};

/** A base model streamed from its arrays, and its frames. */
async function travelling(elements: number) {
  const data = Float32Array.from({ length: elements }, (_, i) => Math.sin(i));
  const layout = layOutSafetensors(new Map([['w', inMemory([elements], data)]]));
  const packed = { content: { kind: 'base' } as const, payload: layout, hash: await contentHash(layout) };
  const frames = (from = 0) => [...encodeFrames(packed, from)].map(joined);
  return { data, frames, whole: encodeSafetensors(new Map([['w', { shape: [elements], data }]])) };
}

const assembler = (bases: BaseFiles) => new FrameAssembler({ most: 2 ** 30, sink: (_, bytes) => bases.make(bytes) });

describe('base model transfer', () => {
  it('is hashed and sent by streaming, and reassembled in a file byte for byte', async () => {
    const { frames, whole, data } = await travelling(3 * 2 ** 18 + 1000);
    const into = assembler(files());
    const transfer = await frames()
      .map((frame) => into.accept(frame))
      .at(-1)!;
    expect(transfer.payload.length).toBe(0);
    expect(readFileSync(transfer.sink!.file!)).toEqual(Buffer.from(whole));
    const opened = openSafetensors(transfer.sink!.file!);
    expect(opened.read('w')).toEqual(data);
    opened.close();
  });

  it('resumes after a disconnect at any piece, and is not downloaded again once complete', async () => {
    const { frames, whole } = await travelling(2 * 2 ** 18);
    const bases = files();
    for (let cut = 1; cut <= frames().length; cut++) {
      const before = assembler(bases);
      for (const frame of frames().slice(0, cut)) await before.accept(frame);
      const after = assembler(bases);
      after.resumeFrom(before.beginnings);
      const { received } = before.beginnings[0]!;
      expect(received).toBe(Math.min(cut * PIECE_BYTES, whole.length));
      const transfer = await frames(received)
        .map((frame) => after.accept(frame))
        .at(-1)!;
      expect(readFileSync(transfer.sink!.file!)).toEqual(Buffer.from(whole));
    }
  });

  it('is rejected if one byte is corrupt', async () => {
    const { frames } = await travelling(2 ** 18);
    const [first, ...rest] = frames();
    first![first!.length - 1]! ^= 1;
    const into = assembler(files());
    await expect([first!, ...rest].map((frame) => into.accept(frame)).at(-1)).rejects.toThrow(
      /does not match its hash/,
    );
  });

  it('retains at most two files, and none after closing', () => {
    const bases = files();
    const all = Array.from({ length: 5 }, () => bases.make(10));
    expect(all.map(({ file }) => existsSync(file))).toEqual([false, false, false, true, true]);
    expect(() => all[0]!.set(new Uint8Array(1), 0)).toThrow(/a newer download has replaced it/);
    expect(() => all[0]!.subarray(0, 1)).toThrow(/a newer download has replaced it/);
    const folder = path.dirname(all[4]!.file);
    expect(readdirSync(folder)).toHaveLength(2);
    bases.close();
    expect(existsSync(folder)).toBe(false);
  });

  it('reads back any range like an array', async () => {
    const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-sink-'));
    await fc.assert(
      fc.property(fc.uint8Array({ minLength: 1, maxLength: 50 }), fc.nat(), fc.nat(), (bytes, a, b) => {
        const file = new BaseFile(path.join(folder, 'f'), bytes.length);
        const half = a % bytes.length;
        file.set(bytes.subarray(half), half);
        file.set(bytes.subarray(0, half), 0);
        const [begin, end] = [a % bytes.length, b % (bytes.length + 5)].toSorted((x, y) => x - y);
        expect(file.subarray(begin!, end!)).toEqual(bytes.slice(begin, end));
        file.close();
      }),
    );
  });
});

describe('download size limits', () => {
  const manifest = { tensors: [{ name: 'w', shape: [1000, 10], role: 'other' as const, fragment: 0, offset: 0 }] };
  const of = (content: object) => maxDownloadBytes(content as Content, manifest);

  it('follow from the manifest, and are zero for unknown content', () => {
    expect(of({ kind: 'global', fragment: 0 })).toBeGreaterThanOrEqual(4 * 10_000);
    expect(of({ kind: 'merged', fragment: 0 })).toBeLessThan(8 * 10_000 + 2 ** 21);
    expect(of({ kind: 'merged', fragment: 1 })).toBe(0);
    expect(maxDownloadBytes({ kind: 'global', fragment: 0 } as Content, undefined)).toBe(0);
    expect(of({ kind: 'contribution', fragment: 0 })).toBe(0);
  });

  it.each([...NUMBER_CODECS, 'top-1/2+f32', 'top-1/64+int4', 'low-rank-1+sign', 'low-rank-256+f32'] as const)(
    'fit every payload of %s',
    (name) => {
      const [fragment] = fragmentsIn(manifest);
      expect(codecFor(name, fragment!).mostBytes).toBeLessThanOrEqual(of({ kind: 'merged', fragment: 0 }) - 2 ** 20);
    },
  );

  it('are fixed for the preprocessing and the base model', () => {
    expect([of({ kind: 'base' }), of({ kind: 'preparation' })]).toEqual([MAX_BASE_BYTES, MAX_PREPARATION_BYTES]);
    const into = new FrameAssembler({ most: (content) => maxDownloadBytes(content, undefined) });
    const [frame] = encodeFrames({
      content: { kind: 'global', fragment: 0, version: 0, runStep: 0 },
      payload: new Uint8Array(8),
      hash: '0'.repeat(64),
    });
    expect(() => into.accept(joined(frame!))).toThrow(/declares 8 bytes, and the limit is 0/);
  });
});
