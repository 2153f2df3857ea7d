import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import * as fc from 'fast-check';
import { afterAll, describe, expect, it } from 'vitest';
import { parseRunFile, resolveJob } from '../../src/coordinator/config/run-file.ts';
import { openRlTask } from '../../src/coordinator/rl/task.ts';
import { rowsOfSet, shardOfRows } from '../../src/data/examples.ts';
import { trustedFiles } from '../../src/data/loading/data-files.ts';
import { type Preparation, tokenizerOf } from '../../src/data/loading/preparation.ts';
import { type ExampleSubset, openOwnExamples, openRunExamples, openRunText } from '../../src/data/loading/run-data.ts';
import { prepareData } from '../../src/data/preparation/prepare-data.ts';
import { keysOfTexts, splitByContent } from '../../src/data/row-order.ts';
import { openFiles, openWhole, type Passages } from '../../src/data/text/corpus.ts';
import type { Job } from '../../src/exchange/protocol/run-file/run-file.ts';
import { seededRandom } from '../../src/util/random.ts';

/** The same rows in any order give the same preparation, validation split and shards. */

const home = mkdtempSync(path.join(tmpdir(), 'heliotrope-row-order-'));
afterAll(() => rmSync(home, { recursive: true, force: true }));

const SHARDS = [0, 1, 2].map((index) => ({ index, count: 3 }));
const range = (count: number): number[] => Array.from({ length: count }, (_, i) => i);
const jobOf = (file: object): Job => resolveJob(parseRunFile(JSON.stringify(file), 'run.yaml'), 'run');

function folderWith(files: Readonly<Record<string, string | Uint8Array>>): string {
  const folder = mkdtempSync(path.join(home, 'data-'));
  for (const [name, content] of Object.entries(files)) writeFileSync(path.join(folder, name), content);
  return folder;
}

/** Checks that `resultOf` is the same for the rows as given, sorted, reversed and in random orders. */
async function expectOrderFree<T>(rows: readonly T[], resultOf: (rows: readonly T[]) => Promise<unknown>) {
  // Lines keep the difference of a failure short.
  const linesOf = async (some: readonly T[]): Promise<string[]> =>
    JSON.stringify(await resultOf(some), null, 1).split('\n');
  const expected = await linesOf(rows);
  const sorted = rows.toSorted((a, b) => (JSON.stringify(a) < JSON.stringify(b) ? -1 : 1));
  await fc.assert(
    fc.property(fc.shuffledSubarray([...rows], { minLength: rows.length }), async (permuted) => {
      const lines = await linesOf(permuted);
      const from = Math.max(0, expected.findIndex((line, i) => line !== lines[i]) - 5);
      expect([lines.length, ...lines.slice(from, from + 10)]).toEqual([
        expected.length,
        ...expected.slice(from, from + 10),
      ]);
    }),
    { numRuns: 5, examples: [[sorted], [sorted.toReversed()]], endOnFailure: true },
  );
}

function contentOf({ set, rows }: ExampleSubset): number[][] {
  const { features, targets } = rowsOfSet(set);
  return Array.from(rows, (row) => [...Array.from(targets(row)), ...Array.from(features(row))]);
}

/** The hash guards a resumed run against any edit of its files. */
const withoutFileHash = <T extends object>(preparation: T): T => ({ ...preparation, trainingSha256: undefined });

async function examplesOf(job: Job, folder: string, given?: Preparation) {
  const { preparation } = await prepareData(job, folder, given);
  if (preparation.kind === 'text') throw new Error('expected examples');
  const files = trustedFiles(job, folder);
  const run = await openRunExamples(job, preparation, files);
  return {
    preparation: withoutFileHash(preparation),
    heldOut: contentOf(run.heldOut()),
    shards: SHARDS.map((shard) => contentOf(run.training(shard))),
    own: contentOf(await openOwnExamples(job, preparation, files)),
  };
}

describe('a table', () => {
  const random = seededRandom(1);
  // More rows than type inference samples, with gaps, spelling variants, stray words and repeated rows.
  const rows = range(1200).map((i) => [
    i % 10 === 0 ? 'ill' : 'well',
    i % 17 === 0 ? '' : String(random.integer(40) / 8),
    ['north', 'North', 'south', 'west'][random.integer(4)]!,
    i % 2 === 0 ? String(random.integer(3)) : ['low', 'high'][random.integer(2)]!,
    String(random.integer(30) / 4),
  ]);
  const folderOf = (some: readonly (readonly string[])[]): string =>
    folderWith({ 'a.csv': ['outcome,dose,ward,level,days', ...some.map((row) => row.join(','))].join('\n') });
  const data = { table: 'a.csv', target: 'outcome', heldOut: 0.1 };
  const classification = jobOf({ data });
  const dpSgd = jobOf({ data: { ...data, private: true }, inner: { differentialPrivacy: { epsilon: 4 } } });

  it.each([
    ['classification', classification],
    ['regression', jobOf({ data: { ...data, target: 'days' }, model: { task: 'regression' } })],
    ["a site's holdout under DP-SGD", dpSgd],
  ])('gives the same result in any row order: %s', (_, job) =>
    expectOrderFree(rows, (some) => examplesOf(job, folderOf(some))),
  );

  it('recognizes IDs in any row order', () =>
    expectOrderFree(
      range(60).map((i) => `${50_000 + 7 * i},${i % 3},${i % 2}`),
      async (some) => {
        const folder = folderWith({ 'a.csv': ['chart,dose,outcome', ...some].join('\n') });
        const { readings } = await prepareData(classification, folder);
        expect(readings![0]).toMatchObject({ role: 'ignored', description: 'IDs' });
        return readings;
      },
    ));

  it('gives the validation split and each shard its share of a rare class', async () => {
    // Every tenth row is ill, so a split by position would hold out none of them.
    const { heldOut, shards } = await examplesOf(
      classification,
      folderOf(rows.map((row, i) => row.with(1, String(i / 8)))),
    );
    const counts = (part: number[][]) => [part.length, part.filter(([label]) => label === 0).length];
    expect([heldOut, ...shards].map(counts)).toEqual([[120, 12], ...SHARDS.map(() => [360, 36])]);
  });

  it('keeps the split by position in a run that recorded no rule', async () => {
    const folder = folderOf(rows);
    const { split: _, ...older } = (await prepareData(classification, folder)).preparation;
    const { preparation, heldOut, own } = await examplesOf(classification, folder, older);
    expect(preparation).not.toHaveProperty('split');
    expect(own.map(([label]) => label)).toEqual(rows.map(([outcome]) => (outcome === 'ill' ? 0 : 1)));
    expect(heldOut).toEqual(own.filter((_, i) => i % 10 === 9));
  });

  it('keeps the copies of a row on one side of the split, whatever their labels', async () => {
    const distinct = rows.slice(0, 300).map((row, i) => row.with(1, String(i / 8)));
    const copies = [...distinct, ...distinct, ...distinct.map((row) => row.with(0, 'ill'))];
    const { heldOut, shards } = await examplesOf(classification, folderOf(copies));
    const inputOf = (row: number[]) => row.slice(1).join();
    const trained = new Set(shards.flat().map(inputOf));
    expect(heldOut.length).toBeGreaterThan(60);
    expect([heldOut.length + shards.flat().length, heldOut.filter((row) => trained.has(inputOf(row)))]).toEqual([
      900,
      [],
    ]);
  });

  it('records the independent rule for DP-SGD', async () => {
    expect((await prepareData(dpSgd, folderOf(rows))).preparation.split).toBe('independent');
  });
});

it('images give the same result in any order', async () => {
  const random = seededRandom(2);
  const images = range(90).map((i) => [i % 3, ...range(16).map(() => random.integer(256))]);
  const job = jobOf({ data: { images: 'images.idx', labels: 'labels.idx' }, model: { architecture: 'mlp' } });
  const idx = (sizes: readonly number[], values: readonly number[]): Uint8Array =>
    Uint8Array.from([0, 0, 8, sizes.length, ...sizes.flatMap((size) => [0, 0, 0, size]), ...values]);
  await expectOrderFree(images, (some) => {
    const [labels, pixels] = [some.map(([label]) => label!), some.flatMap((image) => image.slice(1))];
    return examplesOf(job, folderWith({ 'images.idx': idx([90, 4, 4], pixels), 'labels.idx': idx([90], labels) }));
  });
});

describe('records', () => {
  const linesOf = (records: readonly object[]): string => records.map((record) => JSON.stringify(record)).join('\n');
  const turns = (i: number) => [
    { role: 'user', content: `Größe ${i}?` },
    { role: 'assistant', content: `${i % 7}` },
  ];
  const textsOf = (passages: Passages): string[] => Array.from(passages.documents(), ({ text }) => text);

  it.each<[string, (i: number) => object, object]>([
    ['texts', (i) => ({ text: `Größe ${i % 50} is a text of a few words.` }), {}],
    ['completions', (i) => ({ prompt: `Question ${i}:`, completion: ` answer ${i % 7}` }), {}],
    [
      'preference pairs',
      (i) => ({ prompt: `Question ${i % 30}:`, chosen: ' yes', rejected: ` no ${i}` }),
      { dpo: { beta: 0.1 } },
    ],
  ])('give the same tokens in any order, across files: %s', (_, recordOf, more) => {
    const job = { ...jobOf({ data: { paths: ['a.jsonl', 'b.jsonl'], packing: false }, context: 32 }), ...more };
    return expectOrderFree(range(60).map(recordOf), async (some) => {
      const folder = folderWith({ 'a.jsonl': linesOf(some.slice(0, 25)), 'b.jsonl': JSON.stringify(some.slice(25)) });
      const { preparation } = await prepareData(job, folder);
      if (preparation.kind !== 'text') throw new Error('expected text');
      const text = await openRunText(job, preparation, trustedFiles(job, folder), { cache: folder, onProgress() {} });
      const parts = [text.heldOut(), ...SHARDS.map((shard) => text.training(shard))];
      expect(parts.map(({ documents }) => documents.length / (job.dpo ? 2 : 1))).toEqual([6, 18, 18, 18]);
      return [withoutFileHash(preparation), parts.map(({ tokens }) => [...tokens.read(0, tokens.length)])];
    });
  });

  it("give the same conversations in any order, also as a site's own data", () =>
    expectOrderFree(
      range(40).map((i) => ({ messages: turns(i) })),
      async (some) => {
        const files = [path.join(folderWith({ 'a.jsonl': `\ufeff${linesOf(some)}\r\n\r\n` }), 'a.jsonl')];
        const options = { split: 'stratified', hasChatTemplate: true } as const;
        const { validation, shard } = openFiles(files, 0.1, undefined, options);
        const parts = [validation, ...SHARDS.map(({ index }) => shard(index, 3))].map(textsOf);
        const own = textsOf(openWhole(files, undefined, options));
        expect(new Set(own).size).toBe(40);
        expect(parts.flat().sort()).toEqual(own.toSorted());
        return [parts, own];
      },
    ));

  it.each([
    ['sorted', (i: number) => i < 1000],
    ['periodic', (i: number) => i % 3 === 0],
  ])('that are too many to index give equally mixed shards when %s', (_, isMarked) => {
    const records = range(3000).map((i) => ({ text: `${isMarked(i) ? 'marked' : 'plain'} ${i}` }));
    const files = [path.join(folderWith({ 'a.jsonl': linesOf(records) }), 'a.jsonl')];
    const { validation, shard } = openFiles(files, 0.1, undefined, { split: 'stratified', maxIndexedBytes: 0 });
    const parts = [validation, ...SHARDS.map(({ index }) => shard(index, 3))].map(textsOf);
    expect(parts.flat().sort()).toEqual(records.map(({ text }) => text).sort());
    // Three standard deviations of a share of 1/3 among 900 records are 0.047.
    for (const part of parts)
      expect(Math.abs(part.filter((text) => text.startsWith('marked')).length / part.length - 1 / 3)).toBeLessThan(
        0.047,
      );
  });

  it('give the same RL prompts in any order', () => {
    const job = jobOf({ data: 'a.jsonl', context: 64, rl: { reward: { kind: 'numeric' }, maxTokens: 8 } });
    const prompts = range(40).map((i) => ({ prompt: `${i} + 1 =`, answer: String(i + 1) }));
    return expectOrderFree(prompts, async (some) => {
      const dataFolder = folderWith({ 'a.jsonl': linesOf(some) });
      const { preparation } = await prepareData(job, dataFolder);
      if (preparation.kind !== 'text') throw new Error('expected text');
      const task = (await openRlTask({ job, dataFolder, preparation, tokenizer: tokenizerOf(preparation) }, () => {}))!;
      await task.close();
      return [task.heldOut.map(({ text }) => text), range(50).map((position) => task.trainingPrompt(position)!.text)];
    });
  });
});

describe('the split rules', () => {
  const keysOf = (values: readonly number[]): Float64Array => keysOfTexts(values.length, (i) => String(values[i]));

  it('stay as they are, because a resumed run derives its split again', () => {
    const keys = keysOf(range(30));
    const { validation, training } = splitByContent(keys, { share: 0.2, rule: 'stratified' }, (row) => row % 2);
    expect([validation, shardOfRows(training, 0, 4)].join(' ')).toMatchInlineSnapshot(
      `"16,7,10,29,8,5 28,9,0,19,6,17"`,
    );
    expect(splitByContent(keys, { share: 0.2, rule: 'independent' }).validation.join()).toMatchInlineSnapshot(
      `"9,28,0,6,22,19"`,
    );
  });

  const trained = (values: readonly number[]): number[] =>
    Array.from(splitByContent(keysOf(values), { share: 0.1, rule: 'independent' }).training, (row) => values[row]!);

  it.each([
    [[28, 28], 0],
    [[1], 2],
  ])('for DP-SGD can replace a single training row, as in %j', (values, added) => {
    expect([trained(values), trained([added, ...values])]).toEqual([[values[0]], [added]]);
  });

  it('for DP-SGD add at most one row to a training set of two or more when a row is added', async () => {
    // Many of these values hash into validation, so the fallbacks for empty splits are reached.
    const value = fc.oneof(fc.nat(60), fc.constantFrom(9, 28));
    const rows = fc.oneof(...[6, 200].map((maxLength) => fc.array(value, { minLength: 3, maxLength, size: 'max' })));
    await fc.assert(
      fc.property(rows, (values) => {
        const [smaller, larger] = [trained(values.slice(1)), trained(values)];
        fc.pre(smaller.length > 1);
        const copies = (some: number[], value: number): number => some.filter((each) => each === value).length;
        const changes = range(61).map((value) => Math.abs(copies(larger, value) - copies(smaller, value)));
        expect(changes.reduce((a, b) => a + b)).toBeLessThanOrEqual(1);
      }),
    );
  });
});
