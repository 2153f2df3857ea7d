import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { getCACertificates, setDefaultCACertificates } from 'node:tls';
import { gunzipSync } from 'node:zlib';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { bundleRun } from '../../../src/api/client/run-bundle.ts';
import { clientData } from '../../../src/api/launch/simulated/client-data.ts';
import { trainInWorld } from '../../../src/api/launch/simulated/train-in-world.ts';
import { type LearningWorld, parseWorld } from '../../../src/api/simulate/world-file.ts';
import { readRunFile, resolveRunFile, writeRunFile } from '../../../src/coordinator/config/run-file.ts';
import { submittedJob } from '../../../src/coordinator/config/submitted-run.ts';
import { initialState } from '../../../src/coordinator/core/lifecycle/phases.ts';
import { settingsOf } from '../../../src/coordinator/run/prepare/coordinator-settings.ts';
import { type BuiltinRun, prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { sharedJob } from '../../../src/coordinator/run/prepare/shared-job.ts';
import { batchesOfStep } from '../../../src/coordinator/run/verification/steps/step-data.ts';
import { whyUnverifiable } from '../../../src/coordinator/run/verification/verifiable.ts';
import { openValidationText } from '../../../src/data/loading/job-data.ts';
import { runReadOptions, type TextPreparation } from '../../../src/data/loading/preparation.ts';
import { DatasetStream } from '../../../src/data/preparation/dataset-stream.ts';
import { DeliveredShards } from '../../../src/data/preparation/delivered-shards.ts';
import { MixedWindows } from '../../../src/data/preparation/mixed-windows.ts';
import { requireSameMixture } from '../../../src/data/preparation/mixture-plan.ts';
import { mixturePlanOf } from '../../../src/data/preparation/mixture-results.ts';
import type { CursorStore } from '../../../src/data/preparation/stream-cursors.ts';
import { decodeTokens, isMasked } from '../../../src/data/token-stream.ts';
import { assignsWork } from '../../../src/exchange/protocol/run-file/job.ts';
import { sourceJobs } from '../../../src/exchange/protocol/run-file/mixture.ts';
import { openDelivered } from '../../../src/island/data/delivered-data.ts';
import type { Thread } from '../../../src/util/remote-calls.ts';
import { ROOT } from '../../e2e/command.ts';
import { type DatasetHub, parquetOf, startDatasetHub } from '../hub/dataset-hub.ts';

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-mixture-'));
const authorities = getCACertificates();
let hub: DatasetHub;

/** With the byte tokenizer of these tests, a record of `length` characters is as many tokens, and one that ends it. */
const recordsOf = (letter: string, count: number, length: number): readonly string[] =>
  Array.from({ length: count }, (_, i) => `${letter}${i}`.padEnd(length, letter));
const [SHORT, LONG, REMOTE] = [recordsOf('s', 200, 10), recordsOf('l', 50, 30), recordsOf('r', 600, 20)];
const writeRecords = (name: string, records: readonly object[]): void =>
  writeFileSync(path.join(home, name), records.map((record) => `${JSON.stringify(record)}\n`).join(''));

beforeAll(async () => {
  writeRecords(
    'short.jsonl',
    SHORT.map((text) => ({ text })),
  );
  writeRecords(
    'long.jsonl',
    LONG.map((body) => ({ body })),
  );
  writeRecords(
    'answers.jsonl',
    SHORT.map((completion) => ({ prompt: 'q', completion })),
  );
  writeRecords(
    'pairs.jsonl',
    SHORT.map((prompt) => ({ prompt, chosen: ' yes', rejected: ' no' })),
  );
  for (const letter of ['a', 'b']) {
    mkdirSync(path.join(home, letter));
    for (const n of [0, 1, 2]) writeFileSync(path.join(home, letter, `${n}.txt`), `${letter.repeat(9)}\n`.repeat(400));
  }
  hub = await startDatasetHub();
  setDefaultCACertificates([hub.ca]);
  hub.push('sun/text', { files: { 'train.parquet': parquetOf({ content: REMOTE }, 25) } });
  const environment = { HF_ENDPOINT: hub.endpoint, HF_HOME: home, HF_TOKEN: '', HF_HUB_OFFLINE: '' };
  for (const [name, value] of Object.entries({ ...environment, HELIOTROPE_HOME: home })) vi.stubEnv(name, value);
});
afterAll(() => {
  hub.close();
  setDefaultCACertificates(authorities);
  vi.unstubAllEnvs();
  rmSync(home, { recursive: true, force: true });
});

const BOOKS = {
  sources: [
    { name: 'a', paths: 'a', weight: 3 },
    { name: 'b', paths: 'b', weight: 1 },
  ],
};
const RECORDS = {
  packing: false,
  sources: [
    { name: 'short', paths: 'short.jsonl' },
    { name: 'long', paths: 'long.jsonl', field: 'body' },
  ],
};
const withPhase = (start: object) => ({ ...BOOKS, phases: [{ ...start, weights: { a: 0, b: 5 } }] });

function jobOf(data: object, more: object = {}) {
  const file = { data, sequenceLength: 32, tokenizer: { vocabularySize: 257 }, islands: 2, batchSize: 4, ...more };
  return resolveRunFile(JSON.stringify(file), 'run.yaml', home);
}
const prepare = (data: object, more?: object): Promise<BuiltinRun> => prepareRun(jobOf(data, more), home);
const windowsOf = ({ job, preparation }: BuiltinRun, say: (sentence: string) => void = () => {}) =>
  new MixedWindows(job, preparation as TextPreparation, home, { say, onOutage: () => {} });

function textsIn({ tokenizer }: BuiltinRun, blocks: readonly Uint8Array[]): readonly string[] {
  return blocks.flatMap((block) => {
    const tokens = decodeTokens(new Uint16Array(new Uint8Array(gunzipSync(block)).buffer));
    return Array.from({ length: tokens.length / 33 }, (_, row) => {
      const ids = [...tokens.subarray(33 * row, 33 * (row + 1))].filter((id) => !isMasked(id));
      return tokenizer!.decode(ids).replaceAll(tokenizer!.endOfText, '');
    });
  });
}

async function rowsOf(run: BuiltinRun, count: number, reader = windowsOf(run)): Promise<readonly string[]> {
  const rows: string[] = [];
  for (let [n, next]: [number, readonly number[]] = [0, []]; rows.length < count; n++) {
    const window = await reader.window(n, next);
    rows.push(...textsIn(run, window.blocks));
    next = window.next;
  }
  return rows.slice(0, count);
}

async function heldOutOf({ job, preparation, tokenizer }: BuiltinRun, source: number): Promise<readonly string[]> {
  const options = runReadOptions((preparation as TextPreparation).sources![source]!, tokenizer);
  const passages = await openValidationText(sourceJobs(job)[source]!, home, undefined, options);
  return Array.from(passages.documents(), ({ text }) => text);
}

const from = (letter: string, rows: readonly string[]) => rows.filter((row) => row.includes(letter));

describe('the order of a mixture', () => {
  it('gives every batch the shares of its phase, which begins at its exact token', async () => {
    const rows = await rowsOf(await prepare(withPhase({ startTokens: 32 * 100 })), 200);
    for (let first = 0; first < 100; first += 4) expect(from('a', rows.slice(first, first + 4))).toHaveLength(3);
    expect(from('b', rows.slice(100))).toHaveLength(100);
  });

  it('depends on the seed, but not on the islands, the batch size or the scale of the weights', async () => {
    const data = withPhase({ startTokens: 1_000 });
    const scaled = { ...data, sources: data.sources.map((source) => ({ ...source, weight: source.weight / 10 })) };
    const rows = await rowsOf(await prepare(data), 3_000);
    expect(await rowsOf(await prepare(scaled, { islands: 1, batchSize: 7 }), 3_000)).toEqual(rows);
    expect(await rowsOf(await prepare(data, { seed: 2 }), 3_000)).not.toEqual(rows);
  });

  it('weights whole records by their tokens', async () => {
    const sources = RECORDS.sources.map((source) => ({ ...source, weight: 1 }));
    const rows = await rowsOf(await prepare({ ...RECORDS, sources }), 400);
    expect([from('s', rows).length, from('l', rows).length]).toEqual([300, 100]);
  });

  it('without weights, trains each record that is not held out once per epoch, and announces repetition', async () => {
    const run = await prepare(RECORDS, { stop: { epochs: 2 } });
    const heldOut = [...(await heldOutOf(run, 0)), ...(await heldOutOf(run, 1))];
    const training = [...SHORT, ...LONG].filter((text) => !heldOut.includes(text)).toSorted();
    expect(training).toHaveLength(225);
    const said: string[] = [];
    const rows = await rowsOf(
      run,
      450,
      windowsOf(run, (sentence) => said.push(sentence)),
    );
    expect([rows.slice(0, 225).toSorted(), rows.slice(225).toSorted()]).toEqual([training, training]);
    expect(rows.slice(225)).not.toEqual(rows.slice(0, 225));
    expect(run.job.stop.totalSteps).toBe(Math.ceil(450 / 4));
    expect(run.notices).toContain('Sources that run out are repeated: short for 2.0 epochs, long for 2.0 epochs.');
    // The window holds many more epochs, which the run does not reach.
    expect(said.map((sentence) => /source (\w+) runs out .* (epoch \d+)/.exec(sentence)!.slice(1))).toEqual([
      ['short', 'epoch 2'],
      ['long', 'epoch 2'],
    ]);
  });

  it('has every token of a packed book once per epoch, across sections', async () => {
    const words = Array.from({ length: 90_000 }, (_, i) => `w${i}\n`).join('');
    writeFileSync(path.join(home, 'book.txt'), words);
    const run = await prepare({ sources: [{ name: 'book', paths: 'book.txt' }], validationFraction: 0 });
    // Each of three sections ends with an end-of-text token.
    const rows = await rowsOf(run, Math.ceil((words.length + 3) / 33));
    expect([...rows.join('')].sort().join('')).toBe([...words].sort().join(''));
  });

  it('streams a Hub data set beside local files, and continues from a cursor without the earlier row groups', async () => {
    const remote = { name: 'remote', paths: 'hf://datasets/sun/text?rowGroups=2&shuffleTokens=1024', split: 'train' };
    const sources = [
      { ...remote, field: 'content', weight: 2 },
      { ...RECORDS.sources[0], weight: 1 },
    ];
    const run = await prepare({ packing: false, sources });
    const heldOut = await heldOutOf(run, 0);
    expect(heldOut).toHaveLength(5);
    expect(from('r', await rowsOf(run, 2 * 595)).toSorted()).toEqual(
      REMOTE.filter((text) => !heldOut.includes(text)).toSorted(),
    );
    const reader = windowsOf(run);
    let cursor: readonly number[] = [];
    for (let n = 0; n < 40; n++) cursor = (await reader.window(n, cursor)).next;
    const expected = await reader.window(40, cursor);
    hub.requests.length = 0;
    expect(await windowsOf(run).window(40, JSON.parse(JSON.stringify(cursor)))).toEqual(expected);
    const resumed = hub.requests.length;
    await rowsOf(run, 41 * 16);
    expect(resumed).toBeLessThan((hub.requests.length - resumed) / 2);
  });

  it('packs running text beside records that stay whole', async () => {
    const sources = [BOOKS.sources[0], { name: 'answers', paths: 'answers.jsonl', weight: 1 }];
    const rows = await rowsOf(await prepare({ packing: false, sources }), 100);
    // Only the last row of the epoch is not full.
    expect(from('a', rows).filter((row) => row.length < 32).length).toBeLessThanOrEqual(1);
    expect(from('a', rows).length).toBeGreaterThan(40);
    expect(from('s', rows).every((row) => SHORT.includes(row))).toBe(true);
  });
});

it('plans tokens and epochs, and stores a fraction of the run as tokens', async () => {
  const run = await prepare(withPhase({ startFraction: 0.8 }), { stop: { totalSteps: 100 } });
  const stored = resolveRunFile(writeRunFile(run.job), 'run.yaml', home);
  expect(stored.data).toMatchObject({ phases: [{ startTokens: 0.8 * 100 * 4 * 32 }] });
  expect(stored.data).toEqual(run.job.data);
  // Nine tenths of 12,000 characters are trained on, in rows of 33 tokens.
  expect(mixturePlanOf(run, 100)!.sources).toEqual([
    { name: 'a', tokens: 240 * 32, share: 0.6, epochs: expect.closeTo(240 / (10_800 / 33), 1) },
    { name: 'b', tokens: 160 * 32, share: 0.4, epochs: expect.closeTo(160 / (10_800 / 33), 1) },
  ]);
});

it('counts the tokens of a step over all phases', async () => {
  const sources = RECORDS.sources.map((source, i) => ({ ...source, weight: 1 - i }));
  const phases = [{ startFraction: 0.5, weights: { short: 0, long: 1 } }];
  const { targets } = await prepare({ ...RECORDS, sources, phases }, { stop: { totalSteps: 10 } });
  expect(targets.perStep).toBe((4 * (10 + 30)) / 2);
});

it('delivers validation batches in which batch i holds only source i mod 2', async () => {
  const run = await prepare(RECORDS, { evaluation: { tokens: 2 * 14 * 32 }, inner: { microBatches: 1 } });
  const { job, preparation } = run;
  const shards = new DeliveredShards(
    { job, preparation, dataFolder: home, folder: path.join(home, 'delivery') },
    () => {},
  );
  onTestFinished(() => shards.close(true));
  await expect.poll(async () => 'json' in (await shards.index('held-out')), { timeout: 60_000 }).toBe(true);
  const get = async (url: string): Promise<Response> => {
    const [, route, name] = url.split('/');
    const index = await shards.index(route === 'training' ? 'whole' : 'held-out');
    if (!('json' in index)) throw new Error('not ready');
    return new Response((name === undefined ? index.json : await index.read(name)) as Uint8Array<ArrayBuffer>);
  };
  const platform = { get, store: { get: async () => undefined, put: async () => {} }, say: () => {}, patienceMs: 1e4 };
  const { data } = await openDelivered(
    { kind: 'delivered', path: '', token: '' },
    sharedJob(run.job),
    1,
    true,
    platform,
  );
  const targets = [];
  for (let i = 0; i < data.heldOut.length; i++) targets.push((await data.heldOut.at(i))!.count);
  // 14 of the 20 short records with 10 targets, and all 5 long ones with 30, in batches of 4.
  expect(targets).toEqual([40, 120, 40, 30, 40, 0, 20, 0]);
  expect(JSON.stringify(sharedJob(run.job))).not.toMatch(/sources|jsonl/);
});

describe('a resumed mixture', () => {
  const timeouts = { gatherS: 1, leaseS: 1 };
  const STEPS = { stop: { steps: 5_000 } };
  async function resume(before: object, now: object, leasedSteps: number): Promise<void> {
    const run = await prepare(before, STEPS);
    const settings = settingsOf(run, timeouts);
    const state = initialState(settings);
    const resumed = await prepareRun(jobOf(now, STEPS), home, run.preparation);
    requireSameMixture(settings, settingsOf(resumed, timeouts), {
      ...state,
      work: { ...state.work!, next: leasedSteps },
    });
  }

  it('takes new weights for rows that no island has seen, and says from where on', async () => {
    const error = await resume(BOOKS, withPhase({ startTokens: 5_000 }), 100).catch((thrown) => thrown);
    expect(error.what).toMatch(/changed from 4,992 tokens on/);
    const startTokens = Number(/startTokens: (\d+)/.exec(error.remedy)![1]);
    expect(startTokens).toBeGreaterThan(100 * 4 * 32);
    await resume(BOOKS, withPhase({ startTokens }), 100);
    await resume(withPhase({ startTokens }), BOOKS, 100);
  });

  it.each([
    ['other weights', { sources: BOOKS.sources.map((source) => ({ ...source, weight: 1 })) }, /changed from 0 tokens/],
    ['another order', { sources: BOOKS.sources.toReversed() }, /are b, a, but this run was started with a, b/],
    ['another split', { ...BOOKS, validationFraction: 0.2 }, /source a has another .* validation split/],
    ['other files', { sources: [{ ...BOOKS.sources[0], paths: 'b' }, BOOKS.sources[1]] }, /Source a: .* have changed/],
    ['no sources', { paths: ['a', 'b'] }, /started with data.sources/],
  ])('is refused with %s', (_, data, message) => expect(resume(BOOKS, data, 100)).rejects.toThrow(message));

  it('keeps the cursors before a new phase, and serves no cached block from after it', async () => {
    const pins = new Map<string, unknown>();
    const store = {
      pin: async (name: string, pin: unknown) => void pins.set(name, pin),
      pinned: async (name: string) => pins.get(name),
    };
    const open = (run: BuiltinRun, made: number[]): DatasetStream => {
      const reader = windowsOf(run);
      const call = async (name: string, [number, start]: [number, number[]]) =>
        name === 'window' && made.push(number) && reader.window(number, start);
      const thread = { call, end: async () => {} } as unknown as Thread;
      return new DatasetStream(
        { ...run, folder: path.join(home, 'blocks') },
        () => {},
        store as CursorStore,
        () => thread,
      );
    };
    const read = async (run: BuiltinRun, made: number[]): Promise<readonly string[]> => {
      const stream = open(run, made);
      let block: Uint8Array | string = '';
      while (typeof block === 'string') block = await stream.block('whole', 3 * 16, 5_000);
      await stream.close();
      return textsIn(run, [block]);
    };
    const run = await prepare(BOOKS, STEPS);
    expect(from('a', await read(run, []))).toHaveLength(93);
    // A window has 16 blocks of 124 rows, so the phase begins in window 2.
    const resumed = await prepareRun(jobOf(withPhase({ startTokens: 32 * 5_000 }), STEPS), home, run.preparation);
    const made: number[] = [];
    expect(from('b', await read(resumed, made))).toHaveLength(124);
    expect(made.slice(0, 2)).toEqual([2, 3]);
  });
});

it('refuses to resume a single text whose content has changed, but not one that has moved', async () => {
  for (const name of ['one.txt', 'moved.txt']) writeFileSync(path.join(home, name), 'to be or not\n'.repeat(100));
  const { preparation } = await prepare({ paths: 'one.txt' });
  await prepareRun(jobOf({ paths: 'moved.txt' }), home, preparation);
  writeFileSync(path.join(home, 'one.txt'), 'to be or nut\n'.repeat(100));
  await expect(prepareRun(jobOf({ paths: 'one.txt' }), home, preparation)).rejects.toThrow(/one.txt\) have changed/);
  const { trainingSha256: _, ...ofEarlierVersion } = preparation as TextPreparation;
  await prepareRun(jobOf({ paths: 'one.txt' }), home, ofEarlierVersion);
});

it('refuses to resume on a table that has changed', async () => {
  const write = (last: number): void =>
    writeFileSync(path.join(home, 't.csv'), `x,y\n${'1,a\n2,b\n3,a\n'.repeat(10)}${last},b\n`);
  const job = resolveRunFile('data: { table: t.csv, target: y }\nmodel: { architecture: mlp }', 'run.yaml', home);
  write(4);
  const { preparation } = await prepareRun(job, home);
  await prepareRun(job, home, preparation);
  write(5);
  await expect(prepareRun(job, home, preparation)).rejects.toThrow(/t.csv\) have changed/);
});

describe('an invalid mixture', () => {
  const A = '{ name: a, paths: a, weight: 1 }';
  it.each([
    ['{ name: b, paths: b, weight: -1 }', '', /:4:\d+: data.sources.1.weight is -1/],
    ['{ name: b, paths: b, weight: .inf }', '', /:4:\d+: data.sources.1.weight/],
    ['{ name: b, paths: b }', '', /:4:\d+: .*b has no weight, but a has one/],
    ['{ name: a, paths: b, weight: 1 }', '', /:4:\d+: .*an earlier source has this name/],
    ['{ paths: b, weight: 1 }', '', /:4:\d+: data.sources.1.name is missing/],
    ['{ name: b, path: b, weight: 1 }', '', /:4:\d+: unknown key data.sources.1.path\b[\s\S]*paths/],
    ['{ name: b, paths: b, weight: 1, subset: en }', '', /:4:\d+: .*applies only to a Hub data set/],
    ['{ name: b, paths: "hf://datasets/a/b?split=x", weight: 1, split: y }', '', /:4:\d+: .*already sets/],
    ['{ name: b, paths: b, weight: 1, validationFraction: 0 }', '', /:4:\d+: .*b has no validation data/],
    ['', 'paths: c', /:5:\d+: data.paths.*cannot be combined with data.sources/],
    ['', 'validation: c', /:5:\d+: data.validation.*in each source/],
    ['', 'phases: [{ startTokens: 5, weights: { a: 1, c: 1 } }]', /:5:\d+: .*weights.c is 1: no source has this name/],
    ['', 'phases: [{ startTokens: 5, weights: {} }]', /:5:\d+: .*lacks a/],
    ['', 'phases: [{ startTokens: 5, weights: { a: 0 } }]', /:5:\d+: .*all weights are 0/],
    ['', 'phases: [{ weights: { a: 1 } }]', /:5:\d+: .*either startTokens or startFraction/],
    ['', 'phases: [{ startFraction: 80, weights: { a: 1 } }]', /:5:\d+: .*startFraction is 80/],
    ['', 'phases: [{ startTokens: 5, weights: { a: 1 } }, { startTokens: 5, weights: { a: 2 } }]', /must be later/],
  ])('is refused with its line: %s%s', (source, more, message) => {
    const text = `data:\n  sources:\n    - ${A}\n    ${source && `- ${source}`}\n  ${more}`;
    expect(() => resolveRunFile(text, 'run.yaml', home)).toThrow(message);
  });

  it.each([
    [
      { sources: [RECORDS.sources[0], { name: 'p', paths: 'pairs.jsonl' }] },
      {},
      /p has preference pairs \(as in .*pairs.jsonl:\d+\), but short has text/,
    ],
    [
      { sources: [{ name: 'x', paths: 'long.jsonl', field: 'nope' }] },
      {},
      /Source x: .*long.jsonl:\d+.* Correct data\.sources\.0\.field\./,
    ],
    [withPhase({ startFraction: 0.5 }), { stop: { minutes: 5 } }, /startFraction needs the length of the run/],
    [{ ...BOOKS, private: true }, {}, /each island reads its own files/],
  ])('is refused before it starts: %#', (data, more, message) => expect(prepare(data, more)).rejects.toThrow(message));
});

it('uploads the local files of every source with a community job', async () => {
  const sources = [
    { ...BOOKS.sources[0], validation: './short.jsonl' },
    BOOKS.sources[1],
    { name: 'c', paths: 'hf://datasets/a/b', weight: 1 },
  ];
  writeFileSync(path.join(home, 'job.yaml'), JSON.stringify({ data: { sources } }));
  const { files, text } = await bundleRun(path.join(home, 'job.yaml'));
  expect(files).toHaveLength(7);
  expect(text).toMatch(/paths: \.\/a-\w+\n[\s\S]*validation: \.\/short-\w+\/short.jsonl[\s\S]*hf:\/\/datasets\/a\/b/);
});

it('trains a submitted job on the uploaded files of its sources, and on no files outside them', async () => {
  const uploads = path.join(home, 'uploads');
  const sources = [{ ...RECORDS.sources[0], validation: './answers.jsonl' }, RECORDS.sources[1]];
  const file = { data: { ...RECORDS, sources }, sequenceLength: 32, tokenizer: { vocabularySize: 257 } };
  writeFileSync(path.join(home, 'submitted.yaml'), JSON.stringify(file));
  const { files, text } = await bundleRun(path.join(home, 'submitted.yaml'));
  for (const each of files) cpSync(each.file, path.join(uploads, each.name));
  const submit = (runFile: string) => submittedJob({ file: runFile, name: 'job' }, [uploads]);
  const job = await submit(text);
  const rows = await rowsOf(await prepareRun(job, '/'), 100);
  expect(rows).toEqual(
    await rowsOf(await prepareRun(resolveRunFile(JSON.stringify(file), 'run.yaml', home), home), 100),
  );
  for (const name of [/\.\/long-\w+/, /\.\/answers-\w+/])
    await expect(submit(text.replace(name, home))).rejects.toMatchObject({ code: 'HELIO-1007' });
});

it.each([
  ['ranges', withPhase({ startTokens: 70_000 }), {}],
  ['fixed shards', RECORDS, { outer: { dataAssignment: 'shards' }, inner: { microBatches: 2 } }],
])('gives verification and a simulation the same batches, and refuses old islands: %s', async (name, data, more) => {
  const run = await prepare(data, { stop: { steps: 1_000 }, ...more });
  const { job, preparation } = run;
  const options = { job, preparation, dataFolder: home, folder: path.join(home, name, 'delivery') };
  const delivered = new DeliveredShards(options, () => {});
  onTestFinished(() => delivered.close(true));
  const { batches } = (await clientData(run, [], undefined)).dataOf(1, 0);
  const { microBatches } = job.inner;
  // The first step is in the second window.
  for (const position of [700, 0, 31]) {
    const simulated = Array.from({ length: microBatches }, (_, i) => batches(position * microBatches + i));
    expect(await batchesOfStep(delivered, job, { shard: 1, seed: 0, position })).toEqual(await Promise.all(simulated));
  }
  expect(assignsWork(job)).toBe(name === 'ranges');
  expect(whyUnverifiable(job, 1_000)).toBeUndefined();
});

it('simulates the phases, and weights the loss of each source', async () => {
  const sources = BOOKS.sources.map((source, i) => ({ ...source, weight: 1 - i }));
  const train = {
    data: { sources, phases: [{ startFraction: 0.75, weights: { a: 0, b: 1 } }] },
    ...{ model: { layers: 1, hiddenSize: 16, heads: 1 }, tokenizer: { vocabularySize: 257 }, sequenceLength: 32 },
    ...{
      batchSize: 4,
      inner: { learningRate: 0.05, schedule: 'constant' },
      outer: { strategy: 'fedavg', innerSteps: 5 },
    },
    ...{ stop: { totalSteps: 80 }, evaluation: { everyMerges: 1, tokens: 256 } },
  };
  const islands = [{ name: 'home', count: 2, tokensPerS: 200 }];
  const world = parseWorld(JSON.stringify({ train, islands }), 'world.yaml') as LearningWorld;
  const hooks = { notify: () => {}, onEvaluation: undefined };
  const { status, curve } = await trainInWorld(world, path.join(home, 'world.yaml'), undefined, hooks);
  expect(status).toBe('finished');
  for (const { loss, sourceLosses } of curve!)
    expect(loss).toBeCloseTo((3 * sourceLosses!.a! + sourceLosses!.b!) / 4, 6);
  const [before, last] = [curve!.findLast(({ runStep }) => runStep <= 30)!.sourceLosses!, curve!.at(-1)!.sourceLosses!];
  expect(before.a).toBeLessThan(before.b! / 2);
  expect(last.b).toBeLessThan(before.b! / 2);
});

it('reads the example of a pretraining run', () => {
  expect(readRunFile(path.join(ROOT, 'examples/fineweb-edu.yaml')).job.data).toMatchObject({
    paths: [
      'hf://datasets/HuggingFaceFW/fineweb-edu?config=sample-10BT',
      'hf://datasets/HuggingFaceTB/finemath?config=finemath-4plus',
    ],
  });
});
