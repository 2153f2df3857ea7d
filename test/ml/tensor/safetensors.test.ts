import { mkdtempSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import * as fc from 'fast-check';
import { describe, expect, it } from 'vitest';
import { readSafetensors } from '../../../src/ml/tensor/safetensors.ts';
import { openSafetensors } from '../../../src/ml/tensor/safetensors-file.ts';
import { decodeSafetensors, encodeSafetensors } from '../../shared/safetensors-in-memory.ts';

const f32 = (shape: readonly number[], begin: number, end: number) => ({
  dtype: 'F32',
  shape,
  data_offsets: [begin, end],
});

const tensors = fc
  .dictionary(
    fc.string({ minLength: 1, maxLength: 12 }).filter((k) => k !== '__metadata__' && k !== '__proto__'),
    fc.array(fc.float({ noNaN: true }), { maxLength: 20 }),
    { maxKeys: 6 },
  )
  .map(
    (d) =>
      new Map(Object.entries(d).map(([name, list]) => [name, { shape: [list.length], data: Float32Array.from(list) }])),
  );

describe('safetensors', () => {
  it('round-trips', async () => {
    await fc.assert(
      fc.property(tensors, (written) => {
        const file = encodeSafetensors(written);
        expect(decodeSafetensors(file, 'f').tensors).toEqual(written);
        // Files are read into Buffers, whose slices share memory.
        expect(decodeSafetensors(Buffer.concat([Buffer.from('xxx'), file]).subarray(3), 'f').tensors).toEqual(written);
      }),
    );
  });

  it('reads a range of a float32 tensor from a file into part of an array', () => {
    const file = path.join(mkdtempSync(path.join(tmpdir(), 'safetensors-')), 'model.safetensors');
    const written = new Map([
      ['a', { shape: [1], data: Float32Array.of(9) }],
      ['b', { shape: [4], data: Float32Array.of(1, 2, 3, 4) }],
    ]);
    writeFileSync(file, encodeSafetensors(written));
    const opened = openSafetensors(file);
    const target = new Float32Array(4);
    opened.tensors.get('b')!.readInto!(target.subarray(1, 3), 2);
    opened.close();
    expect([...target]).toEqual([0, 3, 4, 0]);
  });

  it('follows the format’s specification', () => {
    const file = encodeSafetensors(new Map([['a', { shape: [1, 2], data: Float32Array.of(1, -2) }]]));
    const headerBytes = Number(new DataView(file.buffer).getBigUint64(0, true));
    expect(headerBytes % 8).toBe(0);
    expect(JSON.parse(new TextDecoder().decode(file.subarray(8, 8 + headerBytes)))).toEqual({
      __metadata__: { format: 'pt' },
      a: { dtype: 'F32', shape: [1, 2], data_offsets: [0, 8] },
    });
    expect([...file.subarray(8 + headerBytes)]).toEqual([0, 0, 128, 63, 0, 0, 0, 192]);
  });

  it('rejects every truncation of a file', () => {
    const file = encodeSafetensors(new Map([['a', { shape: [4], data: Float32Array.of(1, 2, 3, 4) }]]));
    for (let length = 0; length < file.length; length++) {
      expect(() => decodeSafetensors(file.subarray(0, length), 'w.safetensors')).toThrow(
        /w\.safetensors is not a valid safetensors file/,
      );
    }
  });

  it('throws only HELIO-3001 on arbitrary bytes', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 200 }), (bytes) => {
        try {
          decodeSafetensors(bytes, 'f');
        } catch (error) {
          expect(error).toMatchObject({ code: 'HELIO-3001' });
        }
      }),
    );
  });

  /** A file with the given header, followed by `bytes` zeros. */
  const withHeader = (header: unknown, bytes: number): Uint8Array => {
    const json = new TextEncoder().encode(typeof header === 'string' ? header : JSON.stringify(header));
    const file = new Uint8Array(8 + json.length + bytes);
    new DataView(file.buffer).setBigUint64(0, BigInt(json.length), true);
    file.set(json, 8);
    return file;
  };

  it.each([
    ['tensors that overlap', { a: f32([2], 0, 8), b: f32([2], 4, 12) }, /tensor b overlaps another/],
    [
      'a shape that does not match its size',
      { a: f32([1000, 1000, 1000], 0, 8) },
      /shape \[1000, 1000, 1000\] has 8 bytes/,
    ],
    ['offsets beyond the file', { a: f32([1000], 0, 4000) }, /ends at byte \d+ of \d+/],
    [
      'another type',
      { a: { ...f32([1], 0, 8), dtype: 'C64' } },
      /type C64, but only F32, F16, BF16, F64 are supported/,
    ],
    ['a header that is a list', '[1]x', /header is not JSON/],
    ['a null tensor', { a: null }, /tensor a has type undefined/],
  ])('rejects %s', (_, header, message) => {
    expect(() => decodeSafetensors(withHeader(header, 12), 'f')).toThrow(message);
  });

  it('checks the header length against the file size before allocating', () => {
    const file = path.join(mkdtempSync(path.join(tmpdir(), 'heliotrope-safetensors-')), 'claims.safetensors');
    const claims = new Uint8Array(20);
    new DataView(claims.buffer).setBigUint64(0, 90_000_000n, true);
    writeFileSync(file, claims);
    const before = process.memoryUsage().arrayBuffers;
    expect(() => openSafetensors(file)).toThrow(/header says 90000000 bytes and the file has 20/);
    expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(1e6);
  });

  it('rounds doubles', () => {
    const numbers = Float64Array.of(1 / 3, -2, 1e-40, 1e300);
    const file = withHeader({ a: { dtype: 'F64', shape: [4], data_offsets: [0, 32] } }, 32);
    file.set(new Uint8Array(numbers.buffer), file.length - 32);
    expect(readSafetensors(file, 'f').read('a')).toEqual(Float32Array.from(numbers));
  });

  it('converts float16 and bfloat16', () => {
    const file = withHeader(
      { a: { dtype: 'F16', shape: [2], data_offsets: [0, 4] }, b: { dtype: 'BF16', shape: [2], data_offsets: [4, 8] } },
      8,
    );
    const halves = new DataView(file.buffer, file.length - 8);
    [0x3c00, 0xc100, 0x3f80, 0xc020].forEach((bits, i) => {
      halves.setUint16(2 * i, bits, true);
    });
    const { tensors } = decodeSafetensors(file, 'f');
    expect([...tensors.get('a')!.data, ...tensors.get('b')!.data]).toEqual([1, -2.5, 1, -2.5]);
  });
});
