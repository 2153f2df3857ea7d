import { cpSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { describe, expect, it } from 'vitest';
import { displayPath } from '../../../../src/cli/commands/export.ts';
import { readRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { requireWeights } from '../../../../src/coordinator/run/checkpoints/trained-model.ts';
import { initialParameters } from '../../../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { sharedJob } from '../../../../src/coordinator/run/prepare/shared-job.ts';
import { lockRun } from '../../../../src/coordinator/run-folder/run-lock.ts';
import { trainBpe } from '../../../../src/data/bpe-training.ts';
import { saveWeights } from '../../../../src/ml/models/hugging-face.ts';
import { parametersOf } from '../../../../src/ml/models/model.ts';
import { initializeParameters } from '../../../../src/ml/tensor/parameters.ts';

const NOVEL = readFileSync(path.resolve(import.meta.dirname, '../../../../data/austen/persuasion.txt'), 'utf8');
const scratch = (): string => mkdtempSync(path.join(tmpdir(), 'heliotrope-prepare-'));

function prepare(folder: string, text: string, more: object = {}) {
  writeFileSync(path.join(folder, 'text.txt'), text);
  const file = path.join(folder, 'run.yaml');
  const small = { layers: 1, width: 16, heads: 2 };
  writeFileSync(file, JSON.stringify({ data: 'text.txt', model: small, context: 16, batch: 2, ...more }));
  const { job } = readRunFile(file);
  return prepareRun(job, folder);
}

it.each([
  [
    {},
    ['rooms has 12 different numbers, which are taken as classes: to predict a number, set model.task: regression.'],
  ],
  [{ task: 'regression' }, []],
  [{ task: 'classification' }, []],
])('warns when a numeric target is treated as classes, unless the task is explicit: %o', async (task, notices) => {
  const folder = scratch();
  const rows = Array.from({ length: 120 }, (_, i) => `${i},${1 + (i % 12)}`);
  writeFileSync(path.join(folder, 'homes.csv'), ['size,rooms', ...rows].join('\n'));
  const file = path.join(folder, 'run.yaml');
  const job = { data: { table: 'homes.csv', target: 'rooms' }, model: { architecture: 'mlp', hidden: [4], ...task } };
  writeFileSync(file, JSON.stringify(job));
  expect((await prepareRun(readRunFile(file).job, folder)).notices).toEqual(notices);
});

describe('a newly trained tokenizer', () => {
  it('shrinks to the vocabulary that a short text supports, with a notice', async () => {
    const { tokenizer, notices } = await prepare(scratch(), NOVEL.slice(0, 6_000));
    expect(tokenizer!.vocabularySize).toBeGreaterThan(400);
    expect(tokenizer!.vocabularySize).toBeLessThan(1_024);
    expect(notices).toEqual([
      `The text supports a vocabulary of ${tokenizer!.vocabularySize} tokens, fewer than the usual 1024.`,
    ]);
  });

  it('has the default size for a long enough text, without a notice', async () => {
    const { tokenizer, notices } = await prepare(scratch(), NOVEL);
    expect([tokenizer!.vocabularySize, notices]).toEqual([1_024, []]);
  });

  it('is skipped if the run file names a tokenizer file or folder', async () => {
    const qwen = path.resolve(import.meta.dirname, '../../../fixtures/tokenizers/qwen');
    for (const place of [qwen, path.join(qwen, 'tokenizer.json')]) {
      const { tokenizer } = await prepare(scratch(), NOVEL.slice(0, 6_000), { tokenizer: { path: place } });
      expect([tokenizer!.endOfText, tokenizer!.chatTemplate !== undefined]).toEqual(['<|im_end|>', true]);
    }
  });

  it('is rejected if the requested vocabulary is larger than the text supports', async () => {
    const more = { tokenizer: { vocabularySize: 1_024 } };
    await expect(prepare(scratch(), NOVEL.slice(0, 6_000), more)).rejects.toThrow(/vocabularySize 1024 is more/);
  });
});

describe('the target tokens per step, used for time estimates', () => {
  it('are the whole batch for plain text', async () => {
    const { targets, trainingTokens } = await prepare(scratch(), NOVEL);
    expect(targets).toEqual({ perStep: 2 * 16, perEpoch: trainingTokens });
  });

  it.each([
    ['separate rows, regardless of padding', false],
    ['packed rows', true],
  ])('are only the completions for prompts in %s', async (_, packing) => {
    const folder = scratch();
    // Character tokens: eight for the prompt, three for the completion, and the end-of-text token.
    const line = JSON.stringify({ prompt: 'abcdefgh', completion: 'xyz' });
    writeFileSync(path.join(folder, 'asked.jsonl'), `${line}\n`.repeat(200));
    const more = { data: { paths: 'asked.jsonl', packing }, tokenizer: { vocabularySize: 257 }, context: 48 };
    const { targets } = await prepare(folder, 'unused', more);
    expect(targets.perEpoch).toBe(180 * 4);
    expect(targets.perStep).toBeCloseTo(packing ? (2 * 48 * 4) / 12 : 2 * 4);
  });
});

it('rejects a vocabulary size when the base model has its own', async () => {
  const base = scratch();
  cpSync(path.resolve(import.meta.dirname, '../../../fixtures/transformers-llama'), base, { recursive: true });
  await expect(prepare(scratch(), NOVEL, { model: { base } })).rejects.toThrow(
    /it has no tokenizer\.json.*Save the tokenizer beside the weights/,
  );
  cpSync(path.resolve(import.meta.dirname, '../../../fixtures/tokenizers/qwen'), base, { recursive: true });
  await expect(prepare(scratch(), NOVEL, { model: { base }, tokenizer: { vocabularySize: 300 } })).rejects.toThrow(
    /tokenizer\.vocabularySize is set, but the base model .* has its own tokenizer.*Remove tokenizer\.vocabularySize/,
  );
});

describe('the prompt of the report', () => {
  it('defaults to the first words of the held-out text, and is not sent to islands', async () => {
    const { job } = await prepare(scratch(), NOVEL);
    const words = NOVEL.split(/\s+/u).join(' ');
    const { prompt } = job.sample;
    expect(prompt!.split(' ')).toHaveLength(4);
    // A tenth is held out, at the end.
    expect(words.indexOf(prompt!) / words.length).toBeGreaterThan(0.85);
    expect(sharedJob(job).sample).toEqual({ tokens: 100, temperature: 0.8 });
  });

  it('can be set in the run file', async () => {
    const { job } = await prepare(scratch(), NOVEL, { sample: { prompt: 'Anne' } });
    expect(job.sample.prompt).toBe('Anne');
  });
});

describe('a base', () => {
  it('replaces random initialization', async () => {
    const folder = scratch();
    const { model } = await prepare(scratch(), NOVEL, { tokenizer: { vocabularySize: 300 } });
    saveWeights(path.join(folder, 'base'), { model, parameters: initializeParameters(parametersOf(model), 5) });
    writeFileSync(path.join(folder, 'base/tokenizer.json'), JSON.stringify(trainBpe([NOVEL], 300)));
    const prepared = await prepare(folder, NOVEL, { model: { base: 'base' } });
    const initial = initialParameters(prepared) as NonNullable<typeof prepared.base>;
    for (const { name } of parametersOf(prepared.model))
      expect(initial.sources.get(name)).toBe(prepared.base!.sources.get(name));
  });
});

describe('a run without a model', () => {
  it('is reported as in progress, or with the command that resumes it', () => {
    const folder = scratch();
    expect(() => requireWeights(folder)).toThrow(`heliotrope serve --resume ${folder}`);
    const unlock = lockRun(folder);
    expect(() => requireWeights(folder)).toThrow(/the run is still in progress.*heliotrope status/s);
    unlock();
  });

  it('is detected when config.json was written but the weights were not', () => {
    const folder = scratch();
    for (const name of ['run.yaml', 'config.json']) writeFileSync(path.join(folder, name), '');
    expect(() => requireWeights(folder)).toThrow('has no model yet: its run has not ended');
    writeFileSync(path.join(folder, 'model.safetensors'), '');
    expect(() => requireWeights(folder)).not.toThrow();
  });
});

it('shows an export path as the user gave it', () => {
  expect(displayPath('/elsewhere/model.gguf', '/elsewhere/model.gguf')).toBe('/elsewhere/model.gguf');
  expect(displayPath(path.resolve('runs/a.gguf'), undefined)).toBe(path.join('runs', 'a.gguf'));
});
