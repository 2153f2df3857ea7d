/** `export --push` through the real @huggingface/hub client, against a mock of the Hub. */
import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { afterAll, beforeAll, beforeEach, expect, it, vi } from 'vitest';
import { exportModel } from '../../src/cli/commands/export.ts';
import { train } from '../../src/cli/commands/train.ts';
import { resolveRunFile, writeRunFile } from '../../src/coordinator/config/run-file.ts';
import { modelCard } from '../../src/coordinator/report/model-card.ts';
import { savePreparation, saveTrained } from '../../src/coordinator/run/checkpoints/save-model.ts';
import { initialParameters } from '../../src/coordinator/run/prepare/parameters.ts';
import { prepareRun } from '../../src/coordinator/run/prepare/prepare-run.ts';
import { storageNotice } from '../../src/coordinator/run/publish/hub-pusher.ts';
import { uploadTarget, uploadToHub } from '../../src/data/hub/upload.ts';
import { copyExternal, writeModel } from '../../src/ml/artifacts/model/export-model.ts';
import { pushModel } from '../../src/ml/artifacts/model/push-model.ts';
import { duration } from '../../src/util/format.ts';
import { endpoint, hub, ROUTES, resetHub, server } from '../data/hub/upload-hub.ts';

const scratch = mkdtempSync(path.join(tmpdir(), 'heliotrope-push-'));
const folder = mkdtempSync(path.join(scratch, 'run-'));

beforeAll(async () => {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  vi.stubEnv('HELIOTROPE_HOME', path.join(scratch, 'home'));
  const data = path.join(scratch, 'diary.txt');
  writeFileSync(data, 'The sun rose over the roof, and the panels woke.\n\n'.repeat(400));
  const source = { model: { layers: 1, width: 32, heads: 2 }, context: 16, data, stop: { steps: 10 } };
  const prepared = await prepareRun(resolveRunFile(JSON.stringify(source), 'tiny.yaml', scratch), scratch);
  savePreparation(folder, prepared);
  saveTrained(folder, prepared, initialParameters(prepared));
  writeFileSync(path.join(folder, 'run.yaml'), writeRunFile(prepared.job));
  const counts = ['steps', 'tokens', 'wallS', 'gCO2e', 'energyWh', 'islands', 'parameters', 'trainedParameters'];
  const summary = {
    ...Object.fromEntries([...counts, 'bytesPerIsland', 'bytesPerIslandDataParallel'].map((key) => [key, 1])),
    ...{
      name: 'tiny',
      validationLoss: { before: 5, after: 4 },
      perplexity: { before: 148, after: 55 },
      accuracy: null,
      unit: 'tokens',
    },
  };
  writeFileSync(path.join(folder, 'README.md'), modelCard(prepared.job, prepared.model, summary));
});
beforeEach(() => {
  resetHub();
  for (const stream of [process.stdout, process.stderr]) vi.spyOn(stream, 'write').mockReturnValue(true);
  return () => vi.restoreAllMocks();
});
afterAll(() => {
  server.close();
  rmSync(scratch, { recursive: true, force: true });
});

const push = (options = {}, environment = {}) =>
  exportModel(
    folder,
    { format: 'transformers', type: 'f16', push: 'ada/tiny', ...options },
    { runs: scratch, environment: { HF_ENDPOINT: endpoint(), HF_TOKEN: 'hf_right', HF_HOME: scratch, ...environment } },
  );

it('uploads the model and its card to a new private repository, and nothing else of the folder', async () => {
  const out = mkdtempSync(path.join(scratch, 'out-'));
  writeFileSync(path.join(out, 'notes.txt'), 'not for the Hub');
  await push({ out });
  expect(hub.visibility).toBe('private');
  expect([...hub.files.keys()]).toEqual(expect.arrayContaining(['README.md', 'config.json', 'tokenizer.json']));
  expect(hub.files.has('notes.txt')).toBe(false);
  expect(hub.files.get('model.safetensors').equals(readFileSync(path.join(out, 'model.safetensors')))).toBe(true);
  const card = String(hub.files.get('README.md'));
  expect(card).toContain('from_pretrained("ada/tiny")');
  expect(card).toContain('`diary.txt`');
  expect(card).not.toContain(scratch);
});

function folderWith(files: Readonly<Record<string, string>>): string {
  const made = mkdtempSync(path.join(scratch, 'out-'));
  for (const [name, text] of Object.entries(files)) writeFileSync(path.join(made, name), text);
  return made;
}

const SAVERS = {
  converted: (run: string, out: string) =>
    writeModel(run, { format: 'transformers', type: 'f16', out }, scratch, () => {}),
  copied: copyExternal,
};

it.each(Object.entries(SAVERS))('a %s model leaves no file of an earlier one that a loader prefers', (_, save) => {
  const earlier = [
    ...['adapter_config.json', 'adapter_model.safetensors', 'chat_template.jinja'],
    ...['model.safetensors.index.json', 'model-00001-of-00002.safetensors'],
  ];
  const names = [...earlier, 'modeling_own.py', 'notes.txt'];
  const out = save(folder, folderWith(Object.fromEntries(names.map((name) => [name, '{}']))));
  expect(names.filter((name) => existsSync(path.join(out, name)))).toEqual(['modeling_own.py', 'notes.txt']);
});

it.each(Object.entries(SAVERS))('a %s model overwrites no run, base or unrelated configuration', (_, save) => {
  const run = folderWith({});
  cpSync(folder, run, { recursive: true });
  const base = folderWith({ 'config.json': '{"model_type":"llama"}', 'model.safetensors': 'kept' });
  mkdirSync(path.join(run, 'adapter'));
  writeFileSync(path.join(run, 'adapter/adapter_config.json'), JSON.stringify({ base_model_name_or_path: base }));
  expect(() => save(run, base)).toThrow("the base of the run's adapter");
  expect(readFileSync(path.join(base, 'model.safetensors'), 'utf8')).toBe('kept');
  expect(() => save(run, folderWith({ 'run.id': '0123abcd' }))).toThrow('the model of another run');
  expect(() => save(run, folderWith({ 'config.json': '{"port":80}' }))).toThrow("a config.json that is not a model's");
  // An earlier export, and a project's folder with its run file.
  for (const out of [save(run, folderWith({})), folderWith({ 'run.yaml': '' })]) expect(save(run, out)).toBe(out);
});

it('announces the whole size of a file above 4 GiB', async () => {
  const file = path.join(scratch, 'sparse.gguf');
  writeFileSync(file, '');
  truncateSync(file, 5e9);
  // The refusal ends the upload before the client hashes five gigabytes.
  const preupload = vi.spyOn(ROUTES, 'POST /api/models/ada/tiny/preupload/main').mockReturnValue(403);
  const target = { repo: 'ada/tiny', hubUrl: endpoint(), accessToken: 'hf_right' };
  const upload = { files: [{ name: 'a.gguf', file }], title: 'a', isPublic: false, supersedes: () => false, say() {} };
  await expect(uploadToHub(target, upload)).rejects.toThrow(/status 403/);
  expect(JSON.parse(preupload.mock.calls[0][0]).files[0].size).toBe(5e9);
});

it('tells a full quota from a missing permission', async () => {
  // The Hub's message in huggingface/huggingface_hub#3048.
  const error = 'Private repository storage limit reached, please upgrade your plan';
  vi.spyOn(ROUTES, 'POST /ada/tiny.git/info/lfs/objects/batch').mockReturnValue({ status: 403, error });
  await expect(push()).rejects.toMatchObject({ remedy: expect.stringMatching(/^The account's storage is full/) });
  await expect(push({ push: 'bob/tiny' })).rejects.toMatchObject({ remedy: expect.stringMatching(/^Log in/) });
});

it('says when regular pushes fill a free account', () => {
  const settings = { repo: 'ada/tiny', everyMinutes: 360, public: false };
  // 16 pushes of 6 GB, four a day.
  expect(storageNotice(settings, 6e9)).toContain(`in ${duration(4 * 86_400)},`);
  expect([storageNotice(settings, 2e7), storageNotice({ ...settings, public: true }, 6e9)]).toEqual([
    undefined,
    undefined,
  ]);
});

it('describes a GGUF upload as one', async () => {
  await push({ format: 'gguf', public: true, push: 'https://huggingface.co/ada/tiny/', out: `${scratch}/tiny.gguf` });
  expect([hub.visibility, ...hub.files.keys()]).toEqual(['public', 'tiny.gguf', 'Modelfile', 'README.md']);
  expect(String(hub.files.get('README.md'))).toMatch(/^library_name: gguf$.*llama-cli -hf ada\/tiny/ms);
});

it('replaces the shards of an earlier upload, and keeps other files', async () => {
  hub.visibility = 'public';
  const shards = ['model-00001-of-00002.safetensors', 'model.safetensors.index.json'];
  for (const name of [...shards, 'LICENSE']) hub.files.set(name, Buffer.of(1));
  await push();
  expect([...shards, 'LICENSE', 'model.safetensors'].map((name) => hub.files.has(name))).toEqual([
    false,
    false,
    true,
    true,
  ]);
});

it('reports a failed upload without its signed URL, and does not send the weights twice', async () => {
  hub.fails = /lfs$/;
  const failure = await push().catch((error) => error);
  expect([failure.code, failure.what]).toEqual(['HELIO-3008', 'The upload to ada/tiny failed: status 503.']);
  hub.fails = /commit/;
  await expect(push()).rejects.toThrow(/again later/);
  hub.fails = undefined;
  await push();
  expect([hub.puts, hub.files.has('model.safetensors')]).toEqual([1, true]);
});

it.each([
  [{ push: 'tiny' }, {}, /"tiny" is not the name of a Hub repository/],
  [{ push: 'ada/my model' }, {}, /Give OWNER\/NAME/],
  [{ push: 'grace/tiny' }, {}, /Check that you may write to grace/],
  [{ push: undefined, public: true }, {}, /--public is given without --push/],
  [{}, { HF_TOKEN: '' }, /No Hub token was found/],
  [{}, { HF_TOKEN: 'hf_wrong' }, /status 401.*hf auth login/],
  [{}, { HF_ENDPOINT: 'http://hub.invalid' }, /is not an https:\/\/ URL/],
  [{}, { HF_HUB_OFFLINE: '1' }, /offline mode/],
])('refuses %j with %j', async (options, environment, message) => {
  await expect(push(options, environment)).rejects.toThrow(message);
  expect(hub.files.size).toBe(0);
});

it.each([
  [path.join(scratch, 'my-base'), 'my-base'],
  ['HuggingFaceTB/SmolLM2-135M', 'HuggingFaceTB/SmolLM2-135M'],
])("uploads no local path as an adapter's base (%#)", async (base, uploaded) => {
  const out = mkdtempSync(path.join(scratch, 'adapter-'));
  writeFileSync(path.join(out, 'adapter_config.json'), JSON.stringify({ r: 2, base_model_name_or_path: base }));
  const target = uploadTarget('ada/tiny', { HF_ENDPOINT: endpoint(), HF_TOKEN: 'hf_right', HF_HOME: scratch });
  await pushModel(target, { folder, format: 'peft', out, isPublic: false, say: () => {} });
  expect(JSON.parse(hub.files.get('adapter_config.json'))).toEqual({ r: 2, base_model_name_or_path: uploaded });
});

it.each([
  ['run.id', '', 'that would overwrite the model of another run'],
  ['config.json', '', "that would overwrite a config.json that is not a model's"],
  ['notes.txt', 'notes.txt/model', 'notes.txt is not a folder'],
])('train refuses an output_dir with %s before it starts a run', async (file, below, why) => {
  const [out, runs] = [mkdtempSync(path.join(scratch, 'out-')), path.join(scratch, 'no-runs')];
  writeFileSync(path.join(out, file), '{}');
  const context = { json: true, runs, environment: {} } as Parameters<typeof train>[2];
  const runFile = path.join(scratch, 'again.yaml');
  cpSync(path.join(folder, 'run.yaml'), runFile);
  for (const option of ['outputDir', 'checkOutputDir'])
    await expect(train(runFile, { [option]: path.join(out, below) }, context)).rejects.toThrow(why);
  expect(existsSync(runs)).toBe(false);
});

it.each(['onnx', 'gguf'] as const)('a %s export replaces an earlier one or an empty file, and no other', (format) => {
  const out = mkdtempSync(path.join(scratch, 'out-'));
  const write = (file: string): string => writeModel(folder, { format, type: 'f16', out: file }, scratch, () => {});
  for (const file of [path.join(scratch, 'diary.txt'), path.join(folder, 'model.safetensors')]) {
    const before = readFileSync(file);
    expect(() => write(file)).toThrow(`would overwrite a file that is not in ${format.toUpperCase()} format`);
    expect(readFileSync(file).equals(before)).toBe(true);
  }
  writeFileSync(path.join(out, 'temporary'), '');
  writeFileSync(path.join(out, `damaged.${format}`), 'x');
  const files = ['temporary', 'temporary', `damaged.${format}`].map((name) =>
    readFileSync(write(path.join(out, name))),
  );
  expect(files.map((file) => file.length > 1_000 && file.equals(files[0]!))).toEqual([true, true, true]);
});
