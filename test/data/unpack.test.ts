import { createHash, randomBytes } from 'node:crypto';
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { constants, gzipSync, zstdCompressSync } from 'node:zlib';
import { parquetWriteBuffer } from 'hyparquet-writer';
import { afterAll, describe, expect, it } from 'vitest';
import { boundedCompressors } from '../../src/data/parquet.ts';
import { readRows } from '../../src/data/tables/reader-v1.ts';
import { openFiles, openWhole } from '../../src/data/text/corpus.ts';
import { filesOf } from '../../src/data/text/corpus-files.ts';
import { unpackFiles } from '../../src/data/text/unpack.ts';

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-unpack-'));
afterAll(() => rmSync(home, { recursive: true }));
const file = (name: string, content: string | Uint8Array): string => {
  mkdirSync(path.dirname(path.join(home, name)), { recursive: true });
  writeFileSync(path.join(home, name), content);
  return path.join(home, name);
};
const cache = path.join(home, 'unpacked');
const unpack = (files: readonly string[], field?: string, mostTimes?: number) =>
  unpackFiles(files, { folder: cache, field, ...(mostTimes === undefined ? {} : { mostTimes }) });
const textsOf = async (files: readonly string[], field?: string) =>
  [...openWhole(await unpack(files, field), field).documents()].map(({ text }) => text);

const documents = Array.from({ length: 500 }, (_, i) => `document ${i}, été ${'.'.repeat(i % 7)}`);
const lines = `${documents.map((text) => JSON.stringify({ text })).join('\n')}\n`;
const parquet = (columns: object, rowGroupSize = 100, codec: 'SNAPPY' | 'UNCOMPRESSED' = 'SNAPPY'): Uint8Array =>
  new Uint8Array(
    parquetWriteBuffer({
      columnData: Object.entries(columns).map(([name, data]) => ({ name, data })),
      rowGroupSize,
      codec,
    }),
  );

const SKIPPED = Buffer.of(0x53, 0x2a, 0x4d, 0x18, 3, 0, 0, 0, 1, 2, 3);
const CHECKED = (text: string): Buffer => zstdCompressSync(text, { params: { [constants.ZSTD_c_checksumFlag]: 1 } });

describe('compressed corpora', () => {
  it.each([
    ['gzip', () => file('a.jsonl.gz', gzipSync(lines))],
    [
      'gzip of several members',
      () => file('m.jsonl.gz', Buffer.concat([gzipSync(lines.slice(0, 999)), gzipSync(lines.slice(999))])),
    ],
    ['Zstandard', () => file('a.jsonl.zst', zstdCompressSync(lines))],
    [
      'Zstandard of several frames',
      () =>
        file('m.jsonl.zst', Buffer.concat([zstdCompressSync(lines.slice(0, 999)), zstdCompressSync(lines.slice(999))])),
    ],
    [
      'Zstandard with skippable frames and a checksum',
      () =>
        file('s.jsonl.zst', Buffer.concat([SKIPPED, CHECKED(lines.slice(0, 999)), SKIPPED, CHECKED(lines.slice(999))])),
    ],
    ['JSON Lines named .json', () => file('c4.json.gz', gzipSync(lines))],
    [
      'Parquet of several row groups',
      () => file('a.parquet', parquet({ id: documents.map((_, i) => i), text: documents })),
    ],
  ])('give the same documents from %s', async (_, make) => {
    expect(await textsOf([make()])).toEqual(documents);
  });

  it('are refused if a later Zstandard frame is damaged', async () => {
    const damaged = file('d.jsonl.zst', Buffer.concat([CHECKED(lines), CHECKED(lines).subarray(1)]));
    await expect(textsOf([damaged])).rejects.toThrow(damaged);
  });

  it('of plain text are read as one text each', async () => {
    const places = [file('b.txt.gz', gzipSync('a text\nin two lines')), file('c.md.zst', zstdCompressSync('another'))];
    expect(await textsOf(places)).toEqual(['a text\nin two lines', 'another']);
  });

  it('are split and sharded like the uncompressed file', async () => {
    const [plain] = await unpack([file('plain.jsonl', lines)]);
    const [packed] = await unpack([file('packed.jsonl.zst', zstdCompressSync(lines))]);
    const all = [plain!, packed!].map((place) => {
      const corpus = openFiles([place], 0.1);
      return [corpus.validation, ...[0, 1, 2].map((i) => corpus.shard(i, 3))].map((p) =>
        [...p.documents()].map((d) => d.text),
      );
    });
    expect(all[1]).toEqual(all[0]);
    expect(all[0]!.flat().sort()).toEqual(documents.toSorted());
  });

  it('are read from the configured column, or from prompt and completion columns', async () => {
    const named = file('named.parquet', parquet({ content: ['one', null, 'two'], text: ['x', 'y', 'z'] }));
    expect(await textsOf([named], 'content')).toEqual(['one', 'two']);
    expect(await textsOf([named])).toEqual(['x', 'y', 'z']);
    const asked = file('asked.parquet', parquet({ prompt: ['q1', 'q2'], completion: ['a1', 'a2'] }));
    const [first] = openWhole(await unpack([asked])).documents();
    expect(first).toEqual({ source: `${asked}:1`, prompt: 'q1', text: 'a1' });
    const messages = [{ role: 'assistant', content: 'a1' }];
    const columns = [{ name: 'messages', data: [messages], type: 'JSON' as const }];
    const chats = file('chats.parquet', new Uint8Array(parquetWriteBuffer({ columnData: columns })));
    const [chat] = openWhole(await unpack([chats])).documents();
    expect(chat!.conversation).toEqual({ messages });
    const none = file('none.parquet', parquet({ body: ['one'] }));
    await expect(unpack([none])).rejects.toThrow(
      /no text column; it has "body"\. .*data\.promptField and data\.completionField.*set data\.field/,
    );
  });

  it('are reported under their original file names', async () => {
    const bad = file('bad.jsonl.gz', gzipSync('{"text": "a"}\nnope\n'));
    await expect(textsOf([bad])).rejects.toThrow(`${bad}:2 is not JSON`);
    const latin = file('latin.txt.gz', gzipSync(Buffer.of(0x63, 0x61, 0x66, 0xe9)));
    expect(await textsOf([latin])).toEqual(['café']);
    const cyrillic = file('cyrillic.txt.gz', gzipSync(Buffer.of(0xcf, 0xf0, 0xe8, 0xe2, 0xe5, 0xf2)));
    await expect(textsOf([cyrillic])).rejects.toThrow(`${cyrillic} cannot be read: it is not UTF-8`);
  });

  it('are found in a folder', () => {
    for (const name of ['f/a.jsonl.gz', 'f/b/c.txt.zst', 'f/d.parquet', 'f/e.jsonl', 'f/g.bin.gz']) file(name, 'x');
    const found = filesOf('f', home).map((each) => path.relative(home, each));
    expect(found).toEqual(
      ['f/a.jsonl.gz', 'f/b/c.txt.zst', 'f/d.parquet', 'f/e.jsonl'].map((name) => path.normalize(name)),
    );
  });

  it('are unpacked once, again after a change, and evicted after a month', async () => {
    const place = file('once.txt.gz', gzipSync('first'));
    const [one] = await unpack([place]);
    const written = statSync(one!.file).ino;
    expect((await unpack([place]))[0]).toEqual(one);
    expect(statSync(one!.file).ino).toBe(written);
    utimesSync(one!.file, new Date(0), new Date(0));
    file('once.txt.gz', gzipSync('second, and longer'));
    const [two] = await unpack([place]);
    expect(readFileSync(two!.file, 'utf8')).toBe('second, and longer');
    expect(readdirSync(cache)).not.toContain(path.basename(one!.file));
    expect(readdirSync(cache).filter((name) => name.endsWith('.tmp'))).toEqual([]);
  });
});

describe('malicious or corrupt input', () => {
  const noise = randomBytes(5_000);
  it.each([
    ['invalid gzip', () => file('x.txt.gz', noise), /x\.txt\.gz cannot be decoded as gzip: incorrect header/],
    ['truncated gzip', () => file('cut.txt.gz', gzipSync(noise).subarray(0, 3_000)), /unexpected end of file/],
    ['invalid Zstandard', () => file('x.txt.zst', noise), /x\.txt\.zst cannot be decoded as Zstandard/],
    [
      'truncated Zstandard',
      () => file('cut.txt.zst', zstdCompressSync(noise).subarray(0, 3_000)),
      /cut\.txt\.zst cannot be decoded/,
    ],
    ['invalid Parquet', () => file('x.parquet', noise), /x\.parquet cannot be decoded as Parquet/],
    [
      'truncated Parquet',
      () => file('cut.parquet', parquet({ text: documents }).subarray(0, 2_000)),
      /cannot be decoded/,
    ],
    ['a missing file', () => path.join(home, 'gone.txt.gz'), /gone\.txt\.gz is missing or not a regular file/],
  ])('is rejected without leaving temporary files: %s', async (_, make, message) => {
    await expect(unpack([make()])).rejects.toThrow(message);
    expect(readdirSync(cache).filter((name) => name.endsWith('.tmp'))).toEqual([]);
  });

  it('cannot fill the disk: decompression stops at an implausible size', async () => {
    const zeroes = new Uint8Array(100 * 2 ** 20);
    for (const bomb of [file('bomb.txt.gz', gzipSync(zeroes)), file('bomb.txt.zst', zstdCompressSync(zeroes))]) {
      await expect(unpack([bomb])).rejects.toThrow(/decompresses to more than 64 MiB, which is implausible/);
      expect(readdirSync(cache).filter((name) => name.endsWith('.tmp'))).toEqual([]);
    }
  });

  it('cannot exceed the Parquet page size limit, whatever its header claims, in texts and tables', async () => {
    const bounded = boundedCompressors(1_000);
    const input = new Uint8Array(gzipSync(new Uint8Array(900)));
    expect(bounded.GZIP!(input, 900)).toHaveLength(900);
    expect(() => bounded.GZIP!(input, 900)).toThrow(/unpacks to more than/);
    expect(() => boundedCompressors().ZSTD!(new Uint8Array(zstdCompressSync(new Uint8Array(4_000))), 100)).toThrow();
    expect(() => boundedCompressors().SNAPPY!(new Uint8Array(8), 2 ** 31)).toThrow(/unpacks to more than/);
    expect(() => boundedCompressors().SNAPPY!(new Uint8Array(8), -1)).toThrow(/unpacks to more than/);
    const table = file('table.parquet', parquet({ x: [1, 2, 3] }));
    expect(await readRows([table])).toEqual([{ x: 1 }, { x: 2 }, { x: 3 }]);
  });

  /**
   * A file of seven rows whose footer has 2^40 in place of the `which`-th 7: 1 is the total row count, 2 the column's
   * value count, 3 the row group's row count.
   */
  const claiming = (columns: object, which: number): Uint8Array => {
    const whole = Buffer.from(parquet(columns));
    const end = whole.length - 8;
    const footer = end - whole.readUInt32LE(end);
    // An i64 field in Thrift's compact protocol with a field ID delta of 1. The zigzag encoding of 7 is 14.
    let at = footer - 1;
    for (let i = 0; i < which; i++) at = whole.indexOf(Buffer.of(0x16, 14), at + 1);
    expect(at).toBeGreaterThanOrEqual(footer);
    const claim = Buffer.of(0x80, 0x80, 0x80, 0x80, 0x80, 0x40);
    const length = Buffer.alloc(4);
    length.writeUInt32LE(end - footer + claim.length - 1);
    return Buffer.concat([whole.subarray(0, at + 1), claim, whole.subarray(at + 2, end), length, Buffer.from('PAR1')]);
  };
  const seven = ['a', 'b', 'c', 'd', 'e', 'f', 'g'];

  it.each([
    ['values in a column', 2, `its row group 0 has 7 rows, ${2 ** 40} values in a column`],
    ['rows in a row group', 3, `its row group 0 has ${2 ** 40} rows, 7 values in a column`],
  ])('is rejected before allocation if a Parquet file claims a huge number of %s', async (_, which, what) => {
    const texts = file('claims.parquet', claiming({ text: seven }, which));
    await expect(unpack([texts])).rejects.toThrow(what);
    const table = file('claims-table.parquet', claiming({ x: seven }, which));
    await expect(readRows([table])).rejects.toThrow(what);
    await expect(readRows([table])).rejects.toThrow('write it with smaller row groups');
  });

  it('is either read or cleanly rejected for any single-byte change of a Parquet file', async () => {
    const whole = parquet({ text: documents.slice(0, 20) }, 10);
    for (let i = 0; i < 60; i++) {
      const [place, value] = createHash('sha256').update(`${i}`).digest();
      const changed = whole.slice();
      // Sizes are declared in the footer and the headers.
      const at = i % 2 === 0 ? changed.length - 1 - (place! % 200) : place! % changed.length;
      changed[at] = value!;
      const outcome = await unpack([file(`changed-${i}.parquet`, changed)]).then(
        () => 'read',
        (error: { code?: string }) => error.code,
      );
      expect(['read', 'HELIO-1003']).toContain(outcome);
    }
  });
});
