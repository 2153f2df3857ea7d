import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, describe, expect, it, vi } from 'vitest';
import { openBase, openModel } from '../../../../src/coordinator/config/model-chain.ts';
import { saveTrained, savingTrained } from '../../../../src/coordinator/run/checkpoints/save-model.ts';
import {
  type OpenedRun,
  openRun,
  type RunOrigin,
  releaseRun,
} from '../../../../src/coordinator/run/lifecycle/open-run.ts';
import { inputsOf, requireSameInputs } from '../../../../src/coordinator/run/lifecycle/run-inputs.ts';
import { initialParameters } from '../../../../src/coordinator/run/prepare/parameters.ts';
import { sharedJob } from '../../../../src/coordinator/run/prepare/shared-job.ts';
import { promptRenderer } from '../../../../src/data/chat/encode-chat.ts';
import { namedData } from '../../../../src/data/loading/data-access.ts';
import { writeModel } from '../../../../src/ml/artifacts/model/export-model.ts';
import { saveWeights } from '../../../../src/ml/models/hugging-face.ts';
import { type LanguageConfig, parametersOf } from '../../../../src/ml/models/model.ts';
import { loadFolderTokenizer } from '../../../../src/ml/models/tokenizer-files.ts';
import { initializeParameters } from '../../../../src/ml/tensor/parameters.ts';
import { writeNow } from '../../../../src/util/files.ts';

const root = mkdtempSync(path.join(tmpdir(), 'heliotrope-inputs-'));
vi.stubEnv('HELIOTROPE_HOME', path.join(root, 'home'));
const opened: OpenedRun[] = [];
afterAll(() => {
  for (const each of opened) each.prepared.close?.();
  vi.unstubAllEnvs();
  rmSync(root, { recursive: true });
});

const TOKENIZER = path.resolve(import.meta.dirname, '../../../fixtures/tokenizers/qwen');
const TEMPLATE = '{% for m in messages %}<|im_start|>{{ m.content }}<|im_end|>{% endfor %}';
const MODEL: LanguageConfig = {
  ...{ architecture: 'llama', vocabularySize: loadFolderTokenizer(TOKENIZER).tokenizer.vocabularySize, width: 8 },
  ...{ contextLength: 256, layers: 1, heads: 1, keyValueHeads: 1, hiddenWidth: 8, tied: true },
  ...{ ropeTheta: 10_000, normEpsilon: 1e-5 },
};
const writeWeights = (folder: string, seed: number): void =>
  saveWeights(folder, { model: MODEL, parameters: initializeParameters(parametersOf(MODEL), seed) });
const edit = (file: string, from: string | RegExp, to: string): void =>
  writeFileSync(file, readFileSync(file, 'utf8').replace(from, to));

async function open(origin: RunOrigin): Promise<OpenedRun> {
  const run = (await openRun(origin)) as OpenedRun;
  releaseRun({ ...run, prepared: undefined });
  opened.push(run);
  return run;
}

async function begun(prepareBase: (base: string) => void = () => {}) {
  const home = mkdtempSync(path.join(root, 'project-'));
  const [base, file] = [path.join(home, 'base'), path.join(home, 'r.yaml')];
  cpSync(TOKENIZER, base, { recursive: true });
  writeFileSync(path.join(base, 'chat_template.jinja'), TEMPLATE);
  writeWeights(base, 1);
  prepareBase(base);
  const chat = (i: number) => ({ messages: ['user', 'assistant'].map((role) => ({ role, content: `${role} ${i}` })) });
  writeFileSync(path.join(home, 'a.jsonl'), Array.from({ length: 20 }, (_, i) => JSON.stringify(chat(i))).join('\n'));
  writeFileSync(file, JSON.stringify({ model: './base', data: { paths: 'a.jsonl', validationFraction: 0.1 } }));
  const { folder, prepared } = await open({ kind: 'file', file, runs: path.join(home, 'runs') });
  const at = (name: string): string => path.join(folder, name);
  return { base, folder, prepared, at, resume: () => open({ kind: 'resume', folder }) };
}

const CHANGED = /The base model \S+ has changed/;

describe('a LoRA run whose base', () => {
  it.each<[string, (base: string) => void]>([
    ['has other weights', (base) => writeWeights(base, 2)],
    ['has another configuration', (base) => edit(path.join(base, 'config.json'), '10000', '500')],
  ])('%s is not resumed, merged, exported or compared with it', async (_, change) => {
    const { base, folder, prepared, at, resume } = await begun();
    saveTrained(folder, prepared, initialParameters(prepared));
    const exported = writeModel(folder, { format: 'peft', type: 'f32', out: at('out') }, root, () => {});
    change(base);
    await expect(resume()).rejects.toThrow(CHANGED);
    expect(() => saveTrained(folder, prepared, initialParameters(prepared))).toThrow(CHANGED);
    expect(() => openBase(prepared.job, prepared.dataFolder)).toThrow(CHANGED);
    expect(() => writeModel(folder, { format: 'peft', type: 'f32' }, root, () => {})).toThrow(CHANGED);
    for (const adapter of [at('adapter'), exported]) expect(() => openModel(adapter)).toThrow(CHANGED);
    // The merged model does not depend on the base.
    openModel(folder).close();
  });

  it('is overwritten during the merge leaves no merged model', async () => {
    const { base, folder, prepared, at } = await begun();
    const writing = savingTrained(folder, prepared, initialParameters(prepared));
    writing.next();
    const file = path.join(base, 'model.safetensors');
    writeFileSync(file, readFileSync(file).fill(0, readFileSync(file).length - 4));
    expect(() => writeNow(writing)).toThrow(CHANGED);
    expect(existsSync(at('model.safetensors'))).toBe(false);
  });

  it('has moved or was saved again resumes, and so does a run that recorded no checksum', async () => {
    const { base, prepared, at, resume } = await begun();
    expect(sharedJob(prepared.job).model).not.toHaveProperty('baseSha256');
    const config = path.join(base, 'config.json');
    const reversed = Object.entries(JSON.parse(readFileSync(config, 'utf8'))).toReversed();
    writeFileSync(config, JSON.stringify({ ...Object.fromEntries(reversed), transformers_version: '5.1.0' }));
    writeWeights(path.join(base, '../again'), 1);
    cpSync(path.join(base, '../again/model.safetensors'), path.join(base, 'model.safetensors'));
    renameSync(base, `${base}-moved`);
    edit(at('run.yaml'), '/base', '/base-moved');
    await resume();
    edit(at('run.yaml'), /^ *baseSha256:\s+\S+\n/m, '');
    writeWeights(`${base}-moved`, 2);
    expect((await resume()).prepared.job.model.baseSha256).not.toBe(prepared.job.model.baseSha256);
  });
});

it('a resume refuses another split, adapter scale, tokenizer or template', async () => {
  const { prepared, at, resume } = await begun();
  const before = JSON.parse(JSON.stringify(await inputsOf(prepared)));
  const check = async () => requireSameInputs(before, await inputsOf((await resume()).prepared));
  await check();
  const changes: readonly [string, string | RegExp, string, string][] = [
    ['run.yaml', 'heldOut: 0.1', 'heldOut: 0.4', 'data.validationFraction is 0.4, but it was 0.1'],
    ['run.yaml', /^data:\n/m, '$&  validation: ../../a.jsonl\n', 'or validation data than this run was started with'],
    ['run.yaml', /^data:\n/m, '$&  field: messages\n', 'data.field is messages, but it was not set'],
    ['run.yaml', /alpha: \d+/, 'alpha: 3', 'model.lora.alpha is 3'],
    ['run.yaml', /^tokenizer:.*(\n .*)*/m, 'tokenizer: { chatTemplate: other.jinja }', 'keeps the chat template'],
    ['chat_template.jinja', '{{', '> {{', 'The chat template in the folder of this run has changed'],
    ['tokenizer.json', '"<|im_start|>"', '"<|turn|>"', 'The tokenizer in the folder of this run has changed'],
  ];
  for (const [name, from, to, message] of changes) {
    const original = readFileSync(at(name));
    edit(at(name), from, to);
    await expect(check(), to).rejects.toThrow(message);
    writeFileSync(at(name), original);
  }
  expect(() => requireSameInputs(undefined, before)).not.toThrow();
});

it('a resume refuses other URLs and prompts', async () => {
  const { prepared } = await begun();
  const changed = (keys: object) => inputsOf({ ...prepared, job: { ...prepared.job, ...keys } });
  const from = (...paths: string[]) => changed({ data: { ...prepared.job.data, paths } });
  const [url, otherUrl] = [await from('https://example.invalid/a'), await from('https://example.invalid/b')];
  expect(() => requireSameInputs(url, otherUrl)).toThrow('names other URLs');
  requireSameInputs(await from('a.jsonl'), await from('moved/a.jsonl'));

  const rl = { rl: { heldOutPrompts: 4 } };
  const before = await changed(rl);
  requireSameInputs(before, await changed(rl));
  edit(path.resolve(prepared.dataFolder, namedData(prepared.job)[0]!), 'user 1', 'user one');
  const after = await changed(rl);
  expect(() => requireSameInputs(before, after)).toThrow('The files of prompts have changed');
});

it('an external run resumes with moved weights, but not with other ones', async () => {
  const home = mkdtempSync(path.join(root, 'external-'));
  const [weights, file] = [path.join(home, 'initial'), path.join(home, 'r.yaml')];
  mkdirSync(weights);
  writeWeights(weights, 1);
  writeFileSync(file, 'model: { architecture: external, weights: ./initial }');
  const { folder, prepared } = await open({ kind: 'file', file, runs: path.join(home, 'runs') });
  const before = await inputsOf(prepared);
  const check = async () =>
    requireSameInputs(before, await inputsOf((await open({ kind: 'resume', folder })).prepared));
  cpSync(weights, `${weights}-copy`, { recursive: true });
  writeWeights(weights, 2);
  await expect(check()).rejects.toThrow('The files of model.weights have changed');
  edit(path.join(folder, 'run.yaml'), '/initial', '/initial-copy');
  await check();
});

it('a fine-tuned model keeps the named templates of its base, and uses tool_use with tools', async () => {
  const { folder, prepared, at } = await begun((base) => {
    mkdirSync(path.join(base, 'additional_chat_templates'));
    writeFileSync(path.join(base, 'additional_chat_templates/tool_use.jinja'), `{{ tools[0].name }}${TEMPLATE}`);
  });
  saveTrained(folder, prepared, initialParameters(prepared));
  writeModel(folder, { format: 'transformers', type: 'f32' }, root, () => {});
  const render = promptRenderer(loadFolderTokenizer(at('transformers')).tokenizer);
  const messages = [{ role: 'user', content: 'Hi' }];
  expect([undefined, [{ name: 'pump' }]].map((tools) => render({ messages, tools }, 'a'))).toEqual([
    '<|im_start|>Hi<|im_end|>',
    'pump<|im_start|>Hi<|im_end|>',
  ]);
});
