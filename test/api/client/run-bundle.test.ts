import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { expect, it } from 'vitest';
import { parse } from 'yaml';
import { bundleRun } from '../../../src/api/client/run-bundle.ts';
import { submittedJob } from '../../../src/coordinator/config/submitted-run.ts';
import { DataFolders } from '../../../src/host/new-run/data-folders.ts';
import { folderWith, grayPng, pattern } from '../../fixtures/images/files.ts';
import { newRuns } from '../../host/api/fixtures.ts';
import { CONVERSATIONS, writeTinyBase } from '../../host/new-run/fixtures.ts';

async function bundleIn(folder: string, text: string) {
  mkdirSync(path.join(folder, 'work'), { recursive: true });
  writeFileSync(path.join(folder, 'work/my run.yaml'), text);
  const bundle = await bundleRun(path.join(folder, 'work/my run.yaml'));
  return { ...bundle, local: bundle.files.map(({ file }) => path.relative(folder, file)) };
}

/** Stores a bundle in an empty upload folder, and reads its run file as the host does. */
async function jobOf({ text, files }: Awaited<ReturnType<typeof bundleRun>>) {
  const data = new DataFolders([], newRuns());
  for (const { name, file, bytes } of files) await data.upload(name, bytes, [readFileSync(file)]);
  return submittedJob({ file: text, name: 'sun' }, data.roots);
}

it('uploads what the run reads and nothing else, under paths that the host accepts', async () => {
  const folder = folderWith(newRuns(), {
    'work/chats [1] (ü).jsonl': CONVERSATIONS,
    'more/a/1.jsonl': CONVERSATIONS,
    'more/a/diary.txt': 'private',
    'all/2.jsonl': CONVERSATIONS,
    'all/.env': 'private',
    'tiny/run.admin': 'private',
    'tasks/even.yaml':
      'task: even\ndataset_path: json\ndataset_kwargs: { data_files: { test: ../items/even.jsonl } }\ntest_split: test\noutput_type: generate_until\ndoc_to_text: q\ndoc_to_target: a\n',
    'items/even.jsonl': '{"q": "Is 2 even?", "a": "Yes"}\n',
  });
  writeTinyBase(path.join(folder, 'tiny'));
  const paths = ['chats [1] (ü).jsonl', '../more/*/*.jsonl', path.join(folder, 'all')];
  const bundle = await bundleIn(
    folder,
    JSON.stringify({ model: '../tiny', data: { paths }, tasks: ['../tasks/even.yaml'] }),
  );
  expect(bundle.local.filter((file) => !file.startsWith('tiny'))).toEqual([
    'work/chats [1] (ü).jsonl',
    'more/a/1.jsonl',
    'all/2.jsonl',
    'tasks/even.yaml',
    'items/even.jsonl',
  ]);
  expect(bundle.local).toContain('tiny/model.safetensors');
  expect(bundle.local).not.toContain('tiny/run.admin');
  expect(bundle.text).not.toContain(folder);
  expect((await jobOf(bundle)).model.lora).toBeDefined();
});

it.each([
  'chats [v1.2].jsonl',
  '.chats.jsonl',
  '{a}{b}.jsonl',
  ...(process.platform === 'win32' ? [] : ['10:00?.jsonl']),
])('uploads the data file %s under a name that the host reads', async (name) => {
  const bundle = await bundleIn(folderWith(newRuns(), { [`work/${name}`]: CONVERSATIONS }), `data: '${name}'`);
  const { paths } = (await jobOf(bundle)).data as { readonly paths: readonly string[] };
  expect(paths.map((file) => readFileSync(file, 'utf8'))).toEqual([CONVERSATIONS]);
});

it('recognizes a folder of images, which the host must not probe itself', async () => {
  const images = { 'work/pets/cat/1.png': grayPng(pattern(1, 8)), 'work/pets/dog/1.png': grayPng(pattern(2, 8)) };
  const bundle = await bundleIn(folderWith(newRuns(), images), 'data: pets');
  expect(bundle.local).toEqual(Object.keys(images));
  expect((await jobOf(bundle)).data).toHaveProperty('images');
});

it('gives changed data a new name, and leaves Hub names and files of the server alone', async () => {
  const folder = folderWith(newRuns(), { 'work/a.jsonl': CONVERSATIONS });
  const text = 'model: owner/name\ndata: { paths: [a.jsonl, shared.jsonl] }';
  const first = await bundleIn(folder, text);
  expect(parse(first.text)).toEqual({
    model: 'owner/name',
    data: { paths: [`./${first.files[0]!.name}`, 'shared.jsonl'] },
  });
  expect(first.notices).toEqual(['shared.jsonl is not on this machine, so the server looks for it in its own files.']);
  expect((await bundleIn(folder, text)).text).toBe(first.text);
  writeFileSync(path.join(folder, 'work/a.jsonl'), CONVERSATIONS.replace('Yes', 'Yep'));
  expect((await bundleIn(folder, text)).files[0]!.name).not.toBe(first.files[0]!.name);
});

it.each([
  ['data: { paths: a.jsonl, private: true }', 'sets data.private, so its data must not leave this machine'],
  ['data: ./b.jsonl', 'data is ./b.jsonl, where there is no file to upload'],
  ['data: a.jsonl\nstop: { setps: 3 }', 'my run.yaml:2:'],
])('refuses %j before any upload', async (text, message) => {
  await expect(bundleIn(folderWith(newRuns(), { 'work/a.jsonl': CONVERSATIONS }), text)).rejects.toThrow(message);
});
