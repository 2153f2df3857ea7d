/** A run keeps its base when `latest` moves, and when the base's name is given to a new run. */
import { cpSync, linkSync, mkdtempSync, readFileSync, realpathSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { setTimeout } from 'node:timers/promises';
import { afterEach, beforeEach, expect, it, onTestFinished } from 'vitest';
import { openModel, requireSameBase } from '../../../src/coordinator/config/model-chain.ts';
import { storedJobOf } from '../../../src/coordinator/config/run-file.ts';
import { type OpenedRun, openRun, releaseRun } from '../../../src/coordinator/run/lifecycle/open-run.ts';
import { lastingPathOf } from '../../../src/coordinator/run-folder/base-links.ts';
import { newestRuns } from '../../../src/coordinator/run-folder/run-folder.ts';
import { runIdentity } from '../../../src/coordinator/run-folder/run-identity.ts';
import { lockRun } from '../../../src/coordinator/run-folder/run-lock.ts';
import { replaceRunFolder } from '../../../src/coordinator/run-folder/run-references.ts';
import { writeLanguageRuns } from '../../host/inference/models.ts';

let [root, runs] = ['', ''];
const inRuns = (...names: string[]): string => path.join(runs, ...names);
const baseOfAdapter = (): string =>
  JSON.parse(readFileSync(inRuns('chat/adapter/adapter_config.json'), 'utf8')).base_model_name_or_path;

/** The run `chat` is a fine-tune of the run `text`. */
beforeEach(async () => {
  root = realpathSync(mkdtempSync(path.join(tmpdir(), 'heliotrope-references-')));
  runs = mkdtempSync(path.join(root, 'runs-'));
  await writeLanguageRuns(runs);
});
afterEach(() => rmSync(root, { recursive: true }));

it('a run follows its base to the new name, however often the old one is used again', () => {
  const before = storedJobOf(inRuns('chat'));
  for (const _ of [1, 2]) {
    replaceRunFolder(runs, 'text').unlock();
    cpSync(inRuns('text-1/run.yaml'), inRuns('text/run.yaml'));
    const job = storedJobOf(inRuns('chat'));
    expect(job).toEqual({ ...before, model: { ...before.model, base: '../text-1' } });
    expect(requireSameBase(job, inRuns('chat'))).toBe(before.model.baseSha256);
    expect(baseOfAdapter()).toBe(inRuns('text-1'));
    openModel(inRuns('chat/adapter')).close();
  }
  cpSync(inRuns('chat/model.safetensors'), inRuns('text-1/model.safetensors'));
  expect(() => openModel(inRuns('chat/adapter'))).toThrow('has changed since the adapter');
});

it('the path that an exported adapter names keeps its run, when a new run takes the name', () => {
  runIdentity('text', inRuns('text'));
  const lasting = lastingPathOf(inRuns('text'));
  expect(realpathSync(lasting)).toBe(inRuns('text'));
  replaceRunFolder(runs, 'text').unlock();
  expect(realpathSync(lasting)).toBe(inRuns('text-1'));
});

it('a run file is replaced as a whole, so that a crash cannot damage it, and its run keeps its age', async () => {
  runIdentity('chat', inRuns('chat'));
  const [earlier, text] = [path.join(root, 'earlier.yaml'), readFileSync(inRuns('chat/run.yaml'), 'utf8')];
  linkSync(inRuns('chat/run.yaml'), earlier);
  // File times advance in ticks of several milliseconds.
  await setTimeout(20);
  cpSync(inRuns('text'), inRuns('later'), { recursive: true });
  await setTimeout(20);
  replaceRunFolder(runs, 'text').unlock();
  expect([storedJobOf(inRuns('chat')).model.base, readFileSync(earlier, 'utf8')]).toEqual(['../text-1', text]);
  expect(newestRuns(runs)[0]).toBe('later');
});

it('the base of a run that is being trained is not renamed, but other runs are', () => {
  cpSync(inRuns('text'), inRuns('tex'), { recursive: true });
  onTestFinished(lockRun(inRuns('chat')));
  expect(() => replaceRunFolder(runs, 'text')).toThrow('the run chat builds on it');
  replaceRunFolder(runs, 'tex').unlock();
  expect(baseOfAdapter()).toBe(inRuns('text'));
});

it.each([
  ['second', 'latest', '../chat'],
  ['second', 'latest/adapter', '../chat/adapter'],
  ['chat', 'latest', '../chat-1'],
])('the new run %s on %s stores the base %s', async (name, base, stored) => {
  symlinkSync('chat', inRuns('latest'), 'junction');
  const file = path.join(root, 'new.yaml');
  writeFileSync(path.join(root, 'a.txt'), 'The sun rose and the island trained until it set.\n'.repeat(600));
  writeFileSync(file, JSON.stringify({ name, model: inRuns(base), data: 'a.txt', evaluation: { tokens: 128 } }));
  const opened = (await openRun({ kind: 'file', file, runs })) as OpenedRun;
  releaseRun(opened);
  expect(storedJobOf(opened.folder).model.base).toBe(stored);
  // Saving the model repeats this check, after `latest` has moved.
  requireSameBase(opened.prepared.job, opened.prepared.dataFolder);
});
