import { createHash } from 'node:crypto';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { gzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import { afterAll, describe, expect, it, vi } from 'vitest';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { sharedJob } from '../../src/coordinator/run/prepare/shared-job.ts';
import type { Batch } from '../../src/data/batches.ts';
import { type DataAccess, withOwnData } from '../../src/data/loading/data-access.ts';
import { trustedFiles } from '../../src/data/loading/data-files.ts';
import { tokenizerOf } from '../../src/data/loading/preparation.ts';
import { downloadPathOf } from '../../src/data/loading/web-files.ts';
import { prepareData } from '../../src/data/preparation/prepare-data.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import type { DataPlatform } from '../../src/island/data/data-port.ts';
import {
  type DataRequest,
  type IslandData,
  openIslandData,
  openRunData,
} from '../../src/island/node/data/island-data.ts';
import { seedOf } from '../../src/island/trainer/local-trainer.ts';
import { writeFileAtomic } from '../../src/util/files.ts';

/** An island's training and validation batches, from a job and the owner's options. */

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-island-data-'));
afterAll(() => rmSync(home, { recursive: true }));
const file = (name: string, content: string): string => {
  writeFileSync(path.join(home, name), content);
  return path.join(home, name);
};
const jobOf = (data: object, more: object = {}): Job =>
  resolveJob(
    parseRunFile(
      JSON.stringify({ data, batch: 1, context: 8, tokenizer: { vocabularySize: 257 }, ...more }),
      'data.yaml',
    ),
    'data',
  );
/** No delivery: all data are on the island's disk. */
const NOWHERE: DataPlatform = {
  get: () => Promise.reject(new Error('nothing is to be asked for')),
  store: { get: async () => undefined, put: async () => {} },
  say: () => {},
  patienceMs: 0,
};

async function opened(
  job: Job,
  own: readonly string[] | undefined = undefined,
  index = 0,
  name = `island-${index + 1}`,
): Promise<IslandData> {
  const { preparation } = await prepareData(job, home);
  const access: DataAccess =
    own === undefined ? { kind: 'shared', data: job.data, folder: home } : { kind: 'own', paths: own };
  const shard = { index, count: job.islands };
  const asked = { access, offer: { kind: 'private' }, shard, seed: await seedOf(job, name), evaluates: true } as const;
  const options = { cache: path.join(home, 'cache'), onProgress: () => {} };
  // Batches from files are synchronous.
  return (await openIslandData(job, preparation, asked, options, NOWHERE)) as IslandData;
}
/** The decoded text of `steps` batches. */
async function textOf(job: Job, batches: Iterable<Batch>): Promise<string> {
  const { preparation } = await prepareData(job, home);
  if (preparation.kind !== 'text') throw new TypeError('no text');
  const { decode } = tokenizerOf(preparation);
  return Array.from(batches, (batch) => decode([...(batch.input as BigInt64Array)].map(Number))).join('|');
}
const firstOf = ({ batches }: IslandData, steps: number): readonly Batch[] =>
  Array.from({ length: steps }, (_, step) => batches(step));

describe('data from --data', () => {
  const run = file('run.txt', 'the text of the run, line upon line\n'.repeat(40));
  const mine = file('mine.txt', Array.from({ length: 40 }, (_, i) => `${i} zebras `).join(''));
  const job = jobOf({ paths: [run] }, { islands: 4 });

  it('are used completely, whatever the shard, in a per-island order', async () => {
    for (const index of [0, 3]) {
      const data = await opened(job, [mine], index);
      const seen = await textOf(job, firstOf(data, 1_000));
      for (let i = 1; i < 39; i++) expect(seen).toContain(`${i} zeb`.slice(0, 4));
    }
    const orders = await Promise.all([0, 1].map(async (i) => textOf(job, firstOf(await opened(job, [mine], i), 10))));
    expect(orders[0]).not.toBe(orders[1]);
  });

  it('are never validated on', async () => {
    expect((await opened(job, [mine])).heldOut).toHaveLength(0);
  });

  it('include all rows of a table', async () => {
    const table = (rows: readonly number[]): string => `x,y\n${rows.map((x) => `${x},${x % 2}`).join('\n')}\n`;
    const given = file('run.csv', table(Array.from({ length: 40 }, (_, i) => i)));
    const ours = file('mine.csv', table(Array.from({ length: 20 }, (_, i) => 1_000 + i)));
    const tabular = jobOf({ table: given, target: 'y' }, { model: { architecture: 'mlp' }, islands: 4 });
    const data = await opened(tabular, [ours], 2);
    const drawn = firstOf(data, 20).map(({ input }) => Number(input[0]));
    expect(new Set(drawn).size).toBe(20);
  });

  it('are required in a run with private data, which fails at once without them', async () => {
    const { preparation } = await prepareData(job, home);
    const asked = {
      access: { kind: 'delivered' },
      offer: { kind: 'private' },
      shard: { index: 0, count: 1 },
      seed: 1,
      evaluates: true,
    } as const;
    await expect(
      openIslandData(job, preparation, asked, { cache: home, onProgress: () => {} }, NOWHERE),
    ).rejects.toMatchObject({ code: 'HELIO-1007', remedy: expect.stringContaining('join LINK --data') });
  });

  it('must be a folder or two IDX files for images', async () => {
    const images = jobOf({ images: 'i', labels: 'l' }, { model: { architecture: 'cnn' } });
    expect(withOwnData(images, ['one']).data).toEqual({ images: 'one', heldOut: 0.1, private: false });
    expect(() => withOwnData(images, ['one', 'two', 'three'])).toThrow(/pass --data twice/);
  });
});

describe('data at public URLs', () => {
  it('are downloaded when possible, and sharded as on the host', async () => {
    const text = 'what anybody can fetch, line upon line\n'.repeat(60);
    const job = jobOf({ paths: [file('web.txt', text)] }, { islands: 3 });
    const { preparation } = await prepareData(job, home);
    const downloads = { folder: path.join(home, 'fetched'), mostBytes: 1e6 };
    const web = { url: 'https://example.org/web.txt', sha256: createHash('sha256').update(text).digest('hex') };
    // Cached by an earlier process.
    writeFileAtomic(downloadPathOf(web, downloads.folder), text);
    const asked: DataRequest = {
      access: { kind: 'delivered' },
      offer: { kind: 'delivered', path: '/v1/data', token: 'x'.repeat(16), files: [web] },
      shard: { index: 1, count: 3 },
      seed: await seedOf(job, 'island-2'),
      evaluates: true,
    };
    const told = sharedJob(job);
    const options = { cache: home, onProgress: () => {}, downloads };
    const data = (await openIslandData(told, preparation, asked, options, NOWHERE)) as IslandData;
    const own = await opened(job, undefined, 1);
    expect(firstOf(data, 20)).toEqual(firstOf(own, 20));
    expect([...data.heldOut]).toEqual([...own.heldOut]);
  });
});

describe('an island beyond the expected number', () => {
  it('shares a shard, in its own deterministic order', async () => {
    const lines = Array.from({ length: 400 }, (_, i) => `${(i * 7_919 + 13) ** 2}`).join('\n');
    const job = jobOf({ paths: [file('shared.txt', lines)] }, { islands: 2 });
    const inputs = async (name: string) =>
      firstOf(await opened(job, undefined, 0, name), 20).map(({ input }) => `${input}`);
    const [first, third] = [await inputs('island-1'), await inputs('island-3')];
    expect(first.filter((input, step) => input === third[step])).toEqual([]);
    expect(await inputs('island-3')).toEqual(third);
    expect(await seedOf({ ...job, seed: 2 }, 'island-1')).not.toBe(await seedOf(job, 'island-1'));
  });
});

describe('compressed data', () => {
  it('are trained on and validated as the plain ones are', async () => {
    vi.stubEnv('HELIOTROPE_HOME', path.join(home, 'state'));
    const lines = Array.from({ length: 50 }, (_, i) => `{"body": "the text of line ${i}"}`).join('\n');
    const job = (name: string) => jobOf({ paths: [name], field: 'body' }, { islands: 2 });
    const plain = await opened(job(file('plain.jsonl', lines)), undefined, 1);
    writeFileSync(path.join(home, 'packed.jsonl.gz'), gzipSync(lines));
    const packed = await opened(job('packed.jsonl.gz'), undefined, 1);
    vi.unstubAllEnvs();
    expect([...packed.heldOut]).toEqual([...plain.heldOut]);
    expect(firstOf(packed, 5)).toEqual(firstOf(plain, 5));
  });
});

describe('a small corpus', () => {
  it('is enough for every island: an empty shard falls back to all of it', async () => {
    const long = file('line.txt', `${'no end of a line '.repeat(40)}\n${'the end of it. '.repeat(6)}`);
    const rows = file('rows.csv', `x,y\n${Array.from({ length: 6 }, (_, i) => `${i},${i % 2}`).join('\n')}\n`);
    const jobs = [
      jobOf({ paths: [long] }, { islands: 6 }),
      jobOf({ table: rows, target: 'y', heldOut: 0.2 }, { model: { architecture: 'mlp' }, islands: 9 }),
    ];
    for (const job of jobs) {
      for (let index = 0; index < job.islands; index++) {
        const { batches, heldOut } = await opened(job, undefined, index);
        expect(batches(0).count).toBeGreaterThan(0);
        expect(heldOut.at(0)!.count).toBeGreaterThan(0);
      }
    }
  });

  it('needs no full context of validation tokens without packing', async () => {
    const lines = Array.from({ length: 20 }, (_, i) => JSON.stringify({ prompt: 'q', completion: `number ${i}` }));
    const job = jobOf({ paths: [file('short.jsonl', lines.join('\n'))], packing: false }, { context: 64, islands: 2 });
    const { batches, heldOut } = await opened(job);
    expect([batches(0).count > 0, heldOut.length, heldOut.at(0)!.count > 0]).toEqual([true, 2, true]);
    await expect(opened(jobOf({ ...job.data, packing: true }, { context: 64 }))).rejects.toThrow(
      /held-out text has \d+ tokens, and one context needs 65\..*packing: false/s,
    );
  });

  it('is refused if all prompts fill the context, and warns if some do', async () => {
    // The records differ, because copies get a notice of their own.
    const line = (i: number, isLong: boolean): string =>
      `${JSON.stringify({ prompt: String.fromCharCode(97 + i).repeat(isLong ? 9 : 1), completion: ' yes' })}\n`;
    const data = (name: string, long: number): Job =>
      jobOf({ paths: [file(name, Array.from({ length: 20 }, (_, i) => line(i, i < long)).join(''))], packing: false });
    await expect(prepareData(data('long.jsonl', 20), home)).rejects.toThrow(/All documents have prompts that fill/);
    const { notices } = await prepareData(data('some.jsonl', 9), home);
    expect(notices[1]).toMatch(/^9 of 20 records have prompts that/);
    expect((await prepareData(data('short.jsonl', 0), home)).notices).toEqual([]);
  });

  it('warns when truncation drops most of the text', async () => {
    const text = file('novel.txt', 'It was a dark and stormy night. '.repeat(200));
    const noticesOf = async (packing: boolean) => (await prepareData(jobOf({ paths: [text], packing }), home)).notices;
    expect(await noticesOf(false)).toEqual([
      expect.stringMatching(/^2 of 2 records are truncated .* tokens are never read.*data\.packing/),
    ]);
    expect(await noticesOf(true)).toEqual([]);
  });

  it('is sharded for any number of documents and islands', async () => {
    let number = 0;
    await fc.assert(
      fc.property(
        fc.array(fc.integer({ min: 0, max: 200 }), { minLength: 2, maxLength: 12 }),
        fc.integer({ min: 1, max: 9 }),
        fc.boolean(),
        async (lengths, islands, packing) => {
          const lines = lengths.map((length) =>
            JSON.stringify({ text: `${'word '.repeat(length)}end of it all here` }),
          );
          const job = jobOf(
            { paths: [file(`p${number++}.jsonl`, lines.join('\n'))], packing },
            { islands, context: 4 },
          );
          const { preparation } = await prepareData(job, home);
          for (let index = 0; index < islands; index++) {
            const files = trustedFiles(job, home);
            const options = { cache: home, onProgress: () => {} };
            const data = await openRunData(job, preparation, files, { index, count: islands }, index, options);
            expect(data.batches(0).count).toBeGreaterThan(0);
            expect(data.heldOut.at(0)!.count).toBeGreaterThan(0);
          }
        },
      ),
      { numRuns: 25 },
    );
  });
});
