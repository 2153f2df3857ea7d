import { mkdirSync, mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { resolveRunFile } from '../../../../../src/coordinator/config/run-file.ts';
import { addSteps } from '../../../../../src/coordinator/run/lifecycle/add-steps.ts';
import { type OpenedRun, openRun, type RunOrigin } from '../../../../../src/coordinator/run/lifecycle/open-run.ts';
import {
  hashData,
  hashSettings,
  hasSameInputs,
} from '../../../../../src/coordinator/run/verification/steps/step-inputs.ts';
import { trustedFiles } from '../../../../../src/data/loading/data-files.ts';
import { writeTinyBase } from '../../../../ml/models/tiny-base.ts';

let folder: string;
beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-inputs-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
});

const RUN = { data: { paths: ['a.txt'] }, inner: { learningRate: 0.01 }, outer: { innerSteps: 5, upCodec: 'int4' } };
const jobOf = (more: object = {}) => resolveRunFile(JSON.stringify({ ...RUN, ...more }), 'run.yaml', folder);

const shared = (file: string): string => path.resolve(import.meta.dirname, '../../../../../data', file);

it.each([
  { data: { table: shared('iris/iris.csv'), target: 'species' } },
  {
    data: { images: shared('digits/images.idx.gz'), labels: shared('digits/labels.idx.gz') },
    model: { architecture: 'cnn' },
  },
  { data: 'answers.jsonl', model: './base' },
])('is the same in a run that is resumed with more steps (%#)', async (runFile) => {
  const answers = Array.from({ length: 40 }, (_, i) => JSON.stringify({ prompt: `${i}?`, completion: ` ${i + 1}` }));
  writeFileSync(path.join(folder, 'answers.jsonl'), answers.join('\n'));
  writeTinyBase('llama', path.join(folder, 'base'));
  const file = path.join(folder, 'tiny.yaml');
  writeFileSync(file, JSON.stringify(runFile));
  const open = async (origin: RunOrigin) => {
    const { prepared, folder: runFolder, unlock } = (await openRun(origin)) as OpenedRun;
    unlock();
    return { runFolder, hash: hashSettings(prepared.job, trustedFiles(prepared.job, prepared.dataFolder)) };
  };
  const first = await open({ kind: 'file', file, runs: path.join(folder, 'runs') });
  addSteps(first.runFolder, 500);
  expect(await open({ kind: 'resume', folder: first.runFolder })).toEqual(first);
});

it.each([
  { data: { paths: ['a.txt'], validationFraction: 0.3 } },
  { outer: { innerSteps: 5, upCodec: 'int2' } },
  { outer: { ...RUN.outer, errorFeedback: false } },
  { inner: { ...RUN.inner, dropout: 0.1 } },
])('differs with %j, which would make honest work look false', (more) => {
  expect(hasSameInputs({ settings: hashSettings(jobOf(), []) }, jobOf(more), [])).toBe(false);
});

it.each(['images/cat/1.png', 'images'])('tells an edit of the same size from a copy of %s', async (named) => {
  mkdirSync(path.join(folder, 'images/cat'), { recursive: true });
  const [job, files] = [jobOf(), [path.join(folder, named)]];
  const write = (content: string, atS: number): void => {
    writeFileSync(path.join(folder, 'images/cat/1.png'), content);
    utimesSync(path.join(folder, 'images/cat/1.png'), atS, atS);
  };
  write('first', 1_000);
  const inputs = { settings: hashSettings(job, files), data: await hashData(files, new AbortController().signal) };
  write('first', 2_000);
  expect(hasSameInputs(inputs, job, files)).toBe(true);
  write('other', 3_000);
  expect(hasSameInputs(inputs, job, files)).toBe(false);
});
