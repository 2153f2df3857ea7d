import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it } from 'vitest';
import { stringify } from 'yaml';
import { findData } from '../../../src/coordinator/config/draft/find-data.ts';
import { resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { submittedJob } from '../../../src/coordinator/config/submitted-run.ts';
import { savePreparation } from '../../../src/coordinator/run/checkpoints/save-model.ts';
import { folderPreparation, prepareRun } from '../../../src/coordinator/run/prepare/prepare-run.ts';
import { sharedJob } from '../../../src/coordinator/run/prepare/shared-job.ts';
import { documentBatchesOf } from '../../../src/data/batches.ts';
import { trustedFiles } from '../../../src/data/loading/data-files.ts';
import { openJobCorpus } from '../../../src/data/loading/job-data.ts';
import { runReadOptions, type TextPreparation } from '../../../src/data/loading/preparation.ts';
import { countRows } from '../../../src/data/preparation/epoch-size.ts';
import { mixedSplitNotices } from '../../../src/data/preparation/folder-data.ts';
import { openFiles } from '../../../src/data/text/corpus.ts';
import { splitsOfFolder } from '../../../src/data/text/folder-splits.ts';
import { onDemandBatches, padded } from '../../../src/data/text/record-rows.ts';
import { countRecords, tokenize } from '../../../src/data/text/tokenized-text.ts';
import { folderWith } from '../../fixtures/images/files.ts';
import { writeTinyBase } from '../../host/new-run/fixtures.ts';

const lines = (count: number, record: (i: number) => object): string =>
  Array.from({ length: count }, (_, i) => `${JSON.stringify(record(i))}\n`).join('');
const days = (count: number, first = 0, words = 2): string =>
  lines(count, (i) => ({ prompt: `Day ${first + i}:`, completion: ' the sun'.repeat(words) }));
const folder = folderWith(mkdtempSync(path.join(tmpdir(), 'heliotrope-split-')), {
  'once.jsonl': days(40),
  'again.jsonl': days(40).repeat(4),
  'long.jsonl': days(2_000, 0, 200),
  'hundreds.jsonl': days(500),
  'dozens.jsonl': days(125),
  'pair/train.jsonl': days(80),
  'pair/test.jsonl': days(15, 200),
  'held/valid.jsonl': days(12, 100),
  'held/test.jsonl': days(15, 200),
  'plain/a.jsonl': days(12, 100),
  'plain/b.jsonl': days(15, 200),
  'set/train.jsonl': days(80),
  'set/val.jsonl': days(12, 77),
  'set/test.jsonl': days(80, 200),
});
afterAll(() => rmSync(folder, { recursive: true, force: true }));
const base = writeTinyBase(path.join(folder, 'base'));
const config = path.join(base, 'config.json');
writeFileSync(config, JSON.stringify({ ...JSON.parse(readFileSync(config, 'utf8')), max_position_embeddings: 4096 }));

const prepare = (data: unknown, more: object = {}) =>
  prepareRun(resolveRunFile(stringify({ model: base, islands: 1, data, ...more }), 'run.yaml', folder), folder);

describe('a validation file', () => {
  it('must be unchanged when the run resumes', async () => {
    writeFileSync(path.join(folder, 'changing.jsonl'), days(12, 100));
    const prepared = await prepare({ paths: 'once.jsonl', validation: 'changing.jsonl' });
    const run = mkdtempSync(path.join(folder, 'run-'));
    savePreparation(run, prepared);
    const resume = () => prepareRun(prepared.job, folder, folderPreparation(run));
    expect((await resume()).preparation).toEqual(prepared.preparation);
    writeFileSync(path.join(folder, 'changing.jsonl'), days(12, 300));
    await expect(resume()).rejects.toThrow('data.validation have changed');
  });

  it('gets a warning if its layout is not that of the training data', async () => {
    writeFileSync(path.join(folder, 'plain.txt'), 'The sun rises over the barn. '.repeat(100));
    const { notices } = await prepare({ paths: 'once.jsonl', validation: 'plain.txt' });
    expect(notices).toContainEqual(expect.stringContaining('has text, but the training data have prompts'));
  });
});

describe('the validation split', () => {
  it('keeps the copies of a record on one side, across files', async () => {
    const { job, preparation, tokenizer, notices } = await prepare({
      paths: ['once.jsonl', 'again.jsonl'],
      validationFraction: 0.1,
    });
    const options = runReadOptions(preparation as TextPreparation, tokenizer);
    const { training, validation } = await openJobCorpus(job, trustedFiles(job, folder), options);
    const [trained, held] = [training, validation].map((part) => Array.from(part.documents(), ({ prompt }) => prompt));
    expect([trained!.length, held!.length, held!.filter((each) => trained!.includes(each))]).toEqual([180, 20, []]);
    expect(notices).toContainEqual(expect.stringContaining('Copies of other records: 160'));
  });

  it('holds out 128 long records of 2,000, and validates on all of them', async () => {
    const { job, records } = await prepare('long.jsonl');
    expect([records!.count, records!.heldOutCount, job.evaluation.tokens / job.context]).toEqual([1_872, 128, 128]);
  });

  it.each([
    ['hundreds.jsonl', 35],
    ['dozens.jsonl', 10],
    ['once.jsonl', 4],
  ])('holds out 7 percent of a smaller data set, but ten records up to a tenth (%s)', async (file, count) => {
    for (const written of [{}, { evaluation: { tokens: 32_768 } }])
      expect((await prepare(file, written)).records!.heldOutCount).toBe(count);
  });

  it('refuses settings that need a validation loss without one', async () => {
    const data = { paths: 'once.jsonl', validationFraction: 0 };
    await expect(prepare(data, { stop: { patience: 2 } })).rejects.toThrow('stop.patience needs a validation loss');
  });

  it('confines a submitted validation file, and hides it from islands', async () => {
    const submit = (validation: string) =>
      submittedJob({ file: stringify({ data: { paths: 'train.jsonl', validation } }), name: 'a' }, [`${folder}/set`]);
    await expect(submit('../once.jsonl')).rejects.toMatchObject({ code: 'HELIO-1007' });
    expect(sharedJob(await submit('val.jsonl')).data).not.toHaveProperty('validation');
  });
});

describe('a folder with splits', () => {
  it('trains on the training split, validates on the validation split, and reports their overlap', async () => {
    const { records, notices } = await prepare('set');
    expect(records).toMatchObject({ count: 80, heldOutCount: 12 });
    expect(notices.join('\n')).toMatch(/Not trained on.*test\.jsonl.*also have 3 of 12 validation records/s);
    const { sets } = await findData(path.join(folder, 'set'), 'runs');
    expect(sets).toMatchObject([{ files: [`${folder}/set/train.jsonl`], validation: [`${folder}/set/val.jsonl`] }]);
  });

  it.each([
    ['set', 'set', 12],
    ['once.jsonl', 'set', 12],
    ['pair', 'pair', 15],
    ['once.jsonl', 'held', 12],
    ['plain/a.jsonl', 'plain', 15],
    ['once.jsonl', 'plain', 27],
  ])('with data %s and validation %s, validates on %i records', async (paths, validation, count) => {
    const { records, notices } = await prepare({ paths, validation });
    expect(records!.heldOutCount).toBe(count);
    expect(notices.join().includes('Left out as a training or test split')).toBe(count < 27);
  });

  it('gets a notice from `eval`, which scores all of it', () => {
    expect(mixedSplitNotices(['pair', 'plain', 'once.jsonl'], folder)).toEqual([
      expect.stringContaining('pair has several splits (test, training)'),
    ]);
  });

  it.each([
    [['data/train-00000-of-00002.parquet', 'data/test-00000-of-00001.parquet'], 'test'],
    [['a.jsonl', 'test-00000-of-00001.parquet'], 'test'],
    [['train/a.txt', 'dev/a.txt'], 'validation'],
    [['a.txt', 'test-results.txt'], 'training'],
    [['train.txt', 'latest.txt'], 'training'],
  ])('reads %j', (names, second) => expect(splitsOfFolder(names)).toEqual(['training', second]));
});

it.each([
  ['keeps earlier turns', '{{ m.content }}'],
  ['rewrites earlier turns', "{% if loop.last and m.role == 'assistant' %}so {% endif %}{{ m.content }}"],
])('tokenizes on demand the batches of the tokenized corpus, with a template that %s', async (_, content) => {
  const chatTemplate = `{% for m in messages %}{{ m.role }}:${content}.{% endfor %}{% if add_generation_prompt %}assistant:{% endif %}`;
  const tokenizer = Object.create((await prepare('once.jsonl')).tokenizer!, { chatTemplate: { value: chatTemplate } });
  const turn = (i: number, k: number) => ({ role: k % 2 === 0 ? 'user' : 'assistant', content: `day ${i} ${k}` });
  const file = path.join(folder, 'chats.jsonl');
  writeFileSync(
    file,
    lines(30, (i) => ({ messages: Array.from({ length: 2 + 2 * (i % 3) }, (_, k) => turn(i, k)) })),
  );
  const corpus = openFiles([file], 0.1, undefined, { split: 'grouped', hasChatTemplate: true });
  // With this length, the shuffle has several blocks.
  const size = { count: countRows(tokenizer, corpus).count, paddedTokens: 2 ** 25 };
  expect(size.count).toBe(countRecords(tokenizer, corpus.training.documents()));
  expect(size.count > 27).toBe(content.includes('loop'));
  const { tokens, documents } = padded(tokenize(tokenizer, corpus.training.documents()), size, false);
  const eager = documentBatchesOf(tokens, documents, 4, 128, 7);
  const lazy = onDemandBatches(tokenizer, corpus.records!(), size, { batch: 4, context: 128, arePairs: false }, 7);
  for (let step = 0; step < 30; step++) {
    const [a, b] = [lazy(step), eager(step)];
    expect(a.weights).toEqual(b.weights);
    expect(a.targets.filter((_, i) => a.weights[i] === 1)).toEqual(b.targets.filter((_, i) => b.weights[i] === 1));
  }
});
