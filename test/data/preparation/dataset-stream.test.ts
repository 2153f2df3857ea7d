import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { getCACertificates, setDefaultCACertificates } from 'node:tls';
import { gunzipSync } from 'node:zlib';
import { afterAll, beforeAll, beforeEach, describe, expect, it, onTestFinished, vi } from 'vitest';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { type BuiltinRun, prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { whyUnverifiable } from '../../../src/coordinator/run/verification/verifiable.ts';
import { SqlRunStore } from '../../../src/coordinator/store/sql-store.ts';
import { openSqlite } from '../../../src/coordinator/store/sqlite.ts';
import { fetchHubDatasets } from '../../../src/data/hub/dataset.ts';
import { namedData } from '../../../src/data/loading/data-access.ts';
import { streamedDatasetOf } from '../../../src/data/loading/hub-dataset-files.ts';
import { openValidationText } from '../../../src/data/loading/job-data.ts';
import { DatasetStream } from '../../../src/data/preparation/dataset-stream.ts';
import { DeliveredShards } from '../../../src/data/preparation/delivered-shards.ts';
import { type Cursor, type Window, WindowReader } from '../../../src/data/preparation/stream-windows.ts';
import { TEXT_READER_VERSION } from '../../../src/data/text/corpus.ts';
import { decodeTokens, idOf, isMasked, MASKED } from '../../../src/data/token-stream.ts';
import { openDelivered } from '../../../src/island/data/delivered-data.ts';
import type { Thread } from '../../../src/util/remote-calls.ts';
import { settingsFor } from '../../coordinator/world.ts';
import { type DatasetHub, parquetOf, startDatasetHub, textsOf } from '../hub/dataset-hub.ts';

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-stream-'));
const authorities = getCACertificates();
const PARTS = ['a', 'b', 'c'].map((part) => textsOf(part, 200));
const NAME = 'hf://datasets/sun/text?cacheGB=0.00002&shuffleTokens=1024';
let hub: DatasetHub;

beforeAll(async () => {
  hub = await startDatasetHub();
  setDefaultCACertificates([hub.ca]);
  const files = Object.fromEntries(PARTS.map((text, n) => [`${n}.parquet`, parquetOf({ text }, 25)]));
  hub.push('sun/text', { files });
  const environment = { HF_ENDPOINT: hub.endpoint, HF_HOME: home, HF_TOKEN: '', HF_HUB_OFFLINE: '' };
  for (const [name, value] of Object.entries({ ...environment, HELIOTROPE_HOME: home })) vi.stubEnv(name, value);
});
afterAll(() => {
  hub.close();
  setDefaultCACertificates(authorities);
  vi.unstubAllEnvs();
  rmSync(home, { recursive: true, force: true });
});
beforeEach(() => {
  Object.assign(hub, { requests: [], intercept: undefined });
});

const jobOf = (data = `paths: "${NAME}"`, more = '') =>
  resolveRunFile(`data: { ${data} }\ncontext: 63\ntokenizer: { vocabularySize: 270 }\n${more}`, 'run.yaml', home);
const prepare = (data?: string, more?: string): Promise<BuiltinRun> => prepareRun(jobOf(data, more), home);
const readerOf = ({ job, preparation }: BuiltinRun, onOutage: (cause?: string) => void = () => {}) =>
  new WindowReader(job, preparation, { say: () => {}, onOutage });

async function windowsOf(reader: WindowReader, count: number): Promise<readonly Window[]> {
  const windows: Window[] = [];
  for (let n = 0; n < count; n++) windows.push(await reader.window(n, windows.at(-1)?.next ?? [0, 0, 0]));
  return windows;
}

/** With a context of 63, each block is one row. */
const textsIn = ({ tokenizer }: BuiltinRun, windows: readonly Window[]): readonly string[] =>
  windows
    .flatMap(({ blocks }) => blocks)
    .map((block) => decodeTokens(new Uint16Array(new Uint8Array(gunzipSync(block)).buffer)))
    .map((row) => tokenizer!.decode([...row.filter((id) => !isMasked(id))]).replace(tokenizer!.endOfText, ''));

describe('the order of streamed text', () => {
  it('has each row that is not held out once in every epoch', async () => {
    const run = await prepare(`paths: "${NAME}", packing: false`);
    const heldOut = Array.from((await openValidationText(run.job, home, undefined)).documents(), ({ text }) => text);
    const training = PARTS.flat().filter((text) => !heldOut.includes(text));
    // Three row groups of 25 are the sample, and every tenth row of it is held out.
    expect([heldOut.length, training.length]).toEqual([7, 593]);
    // 38 windows of 16 rows are one epoch and the first 15 rows of the next.
    const texts = textsIn(run, await windowsOf(readerOf(run), 38));
    expect(new Set(texts.slice(0, 592)).size).toBe(592);
    expect([...new Set(texts)].sort()).toEqual(training.sort());
  });

  it('packs all tokens across windows, in an order that stored runs depend on', async () => {
    const run = await prepare();
    const windows = await windowsOf(readerOf(run), 3);
    expect(windows.map(({ next }) => next)).toEqual([
      [1, 0, 334],
      [2, 0, 654],
      [4, 0, 183],
    ]);
    expect(textsIn(run, windows).slice(16, 18)).toMatchInlineSnapshot(`
      [
        " row 121 tells of the sun, über 847 fields.c row 122 tells of the sun, über 854 fields.c row",
        " über 728 fields.c row 105 tells of the sun, über 735 fields.c row 106 tells of the sun, übe",
      ]
    `);
    const otherSeed = textsIn(run, await windowsOf(readerOf(await prepare(undefined, 'seed: 5')), 3));
    expect(otherSeed).not.toEqual(textsIn(run, windows));
    expect(otherSeed.toSorted()).toEqual(textsIn(run, windows).toSorted());
  });

  it('is the same from a cursor, which skips earlier row groups, and after seeking back', async () => {
    const run = await prepare();
    const windows = await windowsOf(readerOf(run), 16);
    hub.requests = [];
    const reader = readerOf(run);
    expect(await reader.window(15, windows[14]!.next)).toEqual(windows[15]);
    const groups = windows[15]!.next[0] - windows[14]!.next[0] + 1;
    expect(hub.requests.filter(({ origin }) => origin === 'cdn').length).toBe(PARTS.length + groups);
    expect(await reader.window(2, windows[1]!.next)).toEqual(windows[2]);
  });

  it('is the same after an outage', async () => {
    const run = await prepare();
    const start: Cursor = [5, 0, 0];
    const expected = await readerOf(run).window(0, start);
    hub.intercept = ({ url }, response) => url.includes('/resolve/') && !!response.writeHead(403).end();
    const outages: unknown[] = [];
    const reader = readerOf(run, (cause) => {
      outages.push(cause);
      hub.intercept = undefined;
    });
    expect(await reader.window(0, start)).toEqual(expected);
    expect(outages).toEqual([expect.stringContaining('HTTP 403'), undefined]);
  });

  it('keeps each preference pair in one block, and reports truncation', async () => {
    const prompt = Array.from({ length: 400 }, (_, row) => `${row}?`);
    const [chosen, rejected] = [prompt.map(() => ' yes'), prompt.map(() => ` no ${'x'.repeat(70)}`)];
    hub.push('sun/pairs', { files: { 'a.parquet': parquetOf({ prompt, chosen, rejected }, 25) } });
    const run = await prepare();
    const { job } = await fetchHubDatasets(jobOf(`paths: "${NAME.replace('text', 'pairs')}", packing: false`));
    const preparation = { ...run.preparation, reader: TEXT_READER_VERSION };
    const { blocks, notices } = await readerOf({ ...run, preparation, job: { ...job, dpo: { beta: 0.1 } } }).window(
      0,
      [0, 0, 0],
    );
    const texts = blocks.map((block) => {
      const tokens = decodeTokens(new Uint16Array(new Uint8Array(gunzipSync(block)).buffer));
      return run.tokenizer!.decode([...tokens.filter((id) => id !== MASKED).map(idOf)]);
    });
    expect(texts).toEqual(Array(16).fill(expect.stringMatching(/^(\d+)\? yes\1\? no x+$/)));
    expect(notices.join()).toMatch(/Truncated .*: 2\d records.*Lost .*: \d+ tokens/);
  });

  it('skips an invalid row after the sample, and reports that once', async () => {
    const text = textsOf('a', 400);
    const weight = text.map((_, row) => (row % 25 === 3 && row >= 100 && row < 150 ? 0.5 : 1));
    hub.push('sun/flawed', { files: { 'a.parquet': parquetOf({ text, weight }, 25) } });
    const run = await prepare(`paths: "${NAME.replace('text', 'flawed')}", packing: false`);
    const windows = await windowsOf(readerOf(run), 25);
    expect(textsIn(run, windows).filter((row) => /row 1(02|03|28) /.test(row))).toEqual([text[102]]);
    expect(windows.flatMap(({ notices }) => notices)).toEqual([
      expect.stringMatching(/^Skipped as invalid .*weight.*1 record, first in a\.parquet, row group/),
    ]);
  });
});

describe('the blocks of a stream', () => {
  let run: BuiltinRun;
  let windows: readonly Window[];
  beforeAll(async () => {
    run = await prepare(undefined, 'islands: 3\nbatch: 1\nouter: { innerSteps: 1 }');
    windows = await windowsOf(readerOf(run), 71);
  });

  async function storeOf(name: string): Promise<SqlRunStore> {
    const store = await SqlRunStore.open(openSqlite(path.join(home, `${name}.sqlite`)), 'run');
    onTestFinished(() => store.close());
    return store;
  }

  /** A host with its own run folder. It reads in this thread, which alone trusts the mock Hub's certificate. */
  function hostIn(name: string, store?: SqlRunStore, job = run.job) {
    const reader = readerOf(run);
    const tokenized: number[] = [];
    const call = async (method: string, [number, start]: readonly [number, Cursor]) => {
      if (method === 'begin') return undefined;
      tokenized.push(number);
      return reader.window(number, start);
    };
    const options = { job, preparation: run.preparation, dataFolder: home, folder: path.join(home, name, 'delivery') };
    const stream = new DatasetStream(
      options,
      () => {},
      store,
      () => ({ call, end: async () => {} }) as Thread,
    );
    onTestFinished(() => stream.close());
    const serves = (place: number, ...asked: Parameters<DatasetStream['block']>) =>
      expect.poll(() => stream.block(...asked)).toEqual(windows.flatMap(({ blocks }) => blocks)[place]);
    return { stream, tokenized, serves };
  }

  it('follow the one order for islands with ranges, as far as the leases reach', async () => {
    const { stream, serves } = hostIn('one');
    await serves(7, 'whole', 7, 0);
    await serves(7, 1, 2, 0);
    expect(await stream.block('whole', 1_130, 0)).toBe('this island is too far ahead of the run');
    await serves(1_130, 'whole', 1_130, 1_131);
  });

  it('are downloaded only for the ranges that an island expects', async () => {
    const { stream } = hostIn('leased');
    const asked = new Set<number>();
    const get = async (route: string): Promise<Response> => {
      if (route === '/training') return new Response(Buffer.from(stream.index.json));
      const number = Number(path.basename(route));
      asked.add(number);
      return new Response(Buffer.from(windows.flatMap(({ blocks }) => blocks)[number]!));
    };
    const platform = { get, store: { get: async () => undefined, put: async () => {} }, say() {}, patienceMs: 1e5 };
    const { data } = await openDelivered({ kind: 'delivered', path: '', token: '' }, run.job, 0, false, platform);
    data.expect!([
      [40, 3],
      [7, 3],
    ]);
    await expect.poll(() => asked.size).toBe(6);
    const steps = [40, 41, 42, 7, 8, 9];
    for (const step of steps) {
      const row = new Uint16Array(new Uint8Array(gunzipSync(windows[step >> 4]!.blocks[step % 16]!)).buffer);
      expect(Array.from((await data.batches(step)).input as BigInt64Array, Number)).toEqual([...row.subarray(0, 63)]);
    }
    expect([...asked]).toEqual(steps);
  });

  it('are not tokenized again up to their position by a host that takes over', async () => {
    const store = await storeOf('shared');
    const first = hostIn('leader', store);
    await first.serves(330, 'whole', 330, 330);
    await first.stream.close();
    // Pruning old checkpoints must keep the positions.
    await store.saveCheckpoint({ id: 'c', seq: 5, state: initialState(settingsFor({})), blobs: {} });
    await store.commitCheckpoint('c', 1);
    const second = hostIn('standby', store);
    await second.serves(300, 'whole', 300, 330);
    await expect.poll(() => second.tokenized).toEqual([18, 19]);

    const changed = hostIn('changed', store, { ...run.job, context: 31 });
    await changed.stream.block('whole', 40, 40);
    await expect.poll(() => changed.tokenized[0]).toBe(0);
  });

  it('continue from the positions in the stream-cursors.json of an earlier version', async () => {
    const before = await storeOf('before');
    await hostIn('before', before).serves(0, 'whole', 0, 0);
    const { key } = (await before.pinned('stream'))!.model;
    mkdirSync(path.join(home, 'upgraded'));
    const cursors = [[18, windows[17]!.next]];
    writeFileSync(path.join(home, 'upgraded/stream-cursors.json'), JSON.stringify({ key, cursors }));
    const upgraded = hostIn('upgraded', await storeOf('upgraded'));
    await upgraded.serves(300, 'whole', 300, 300);
    expect(upgraded.tokenized[0]).toBe(18);
  });
});

describe('which runs stream', () => {
  const pinnedOf = async (...given: Parameters<typeof jobOf>) =>
    namedData((await fetchHubDatasets(jobOf(...given), { say: () => {} })).job)[0];

  it('streams by default beyond 64 MiB, and estimates the size of the whole split', async () => {
    const file = parquetOf({ text: Array.from({ length: 4 }, (_, row) => `${row}`.repeat(2 ** 22)) }, 4);
    hub.push('sun/huge', { files: Object.fromEntries(Array.from({ length: 30 }, (_, n) => [`${n}.parquet`, file])) });
    expect(await pinnedOf('paths: "hf://datasets/sun/huge"')).toMatch(/&rowGroups=4&shuffleTokens=4194304$/);
    expect(await pinnedOf('paths: "hf://datasets/sun/text?cacheGB=1"')).toMatch(/&rowGroups=24$/);
    const [streamed, whole] = [await prepare(), await prepare('paths: "hf://datasets/sun/text"')];
    expect(streamed.trainingTokens / whole.trainingTokens).toBeCloseTo(1, 0);
  });

  it.each([
    [`paths: "${NAME}", private: true`, 'cannot be streamed: data.private is set'],
    [`paths: ["${NAME}", a.txt]`, 'cannot be streamed: data.paths has several entries'],
    [`paths: "${NAME}&maxGB=1"`, 'both a fixed size'],
    [`paths: "${NAME}0"`, 'needs a cacheGB of at least 0.00016384'],
    [`paths: "${NAME}&rowGroups=20"`, 'too large for a cache of 0.020 MB'],
  ])('refuses %s', async (data, reason) => {
    await expect(pinnedOf(data)).rejects.toThrow(reason);
  });

  it('is also used if islands are rented', async () => {
    const { job } = await prepareRun({ ...jobOf(), market: {} }, home);
    expect(streamedDatasetOf(job)).toBeDefined();
  });

  it('refuses older islands, verification of whole rounds, and a block far ahead of the run', async () => {
    const { job, preparation } = await prepare();
    const data = new DeliveredShards(
      { job, preparation, dataFolder: home, folder: path.join(home, 'run/d') },
      () => {},
    );
    expect(whyUnverifiable(job, 1_000)).toBeUndefined();
    expect(await data.stream!.block(0, 1e9, 0)).toBe('this island is too far ahead of the run');
    await data.close(true);
  });
});
