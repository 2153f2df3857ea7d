import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { bundleRun } from '../../../src/api/client/run-bundle.ts';
import { atSettingLine } from '../../../src/coordinator/config/checks/setting-lines.ts';
import { parseRunFile, resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { readSweep } from '../../../src/coordinator/config/sweep.ts';
import { SettingError } from '../../../src/util/setting-error.ts';

const BASE = 'model: org/base\ndata: chats.jsonl\ninner: { rate: 0.5, warmupSteps: 7 }\n';
const read = (parameters: string, more = '') =>
  readSweep(`${BASE}sweep:\n  parameters: { ${parameters} }\n${more}`, 'grid.yaml')!;

it('makes a trial of every combination, through shorthands and both names of a key', () => {
  const { trials } = read('inner.learningRate: [1e-4, 3e-4], model.lora.rank: [4, 16]');
  expect(trials.map(({ parsed: { inner, model } }) => [inner.rate, model.lora!.rank])).toEqual([
    [1e-4, 4],
    [1e-4, 16],
    [3e-4, 4],
    [3e-4, 16],
  ]);
  expect(trials[1]!.values).toEqual({ 'inner.learningRate': 1e-4, 'model.lora.rank': 16 });
  expect(parseRunFile(trials[3]!.text, 'run')).toMatchObject({
    model: { base: 'org/base' },
    inner: { warmUpSteps: 7 },
  });
});

it('takes a list of lists for a key whose value is a list, and leaves lists outside the sweep alone', () => {
  const { trials } = read('model.lora.targets: [[q_proj, v_proj], [o_proj]]', 'tasks: [a.yaml, b.yaml]');
  expect(trials.map(({ parsed }) => [parsed.model.lora!.targets, parsed.tasks!.length])).toEqual([
    [['q_proj', 'v_proj'], 2],
    [['o_proj'], 2],
  ]);
  expect(readSweep(BASE, 'grid.yaml')).toBeUndefined();
});

it.each([
  ['seed: [1]', /no key with several values/],
  ['seed: 1', /grid.yaml:5:\d+: sweep.parameters.seed is 1: expected array/],
  ['seed: [1, 2, 3, 4, 5], batch: [1, 2, 3, 4], outer.innerSteps: [1, 2, 3, 4]', /80 combinations/],
  ['seed: [1, 1]', /lists 1 twice/],
  ['name: [a, b]', /not a key that can be swept/],
  ['inner.rate: [1, 2], inner.learningRate: [3]', /overlap/],
  ['inner.learningRat: [1, 2]', /trial 1 \(inner.learningRat: 1\): unknown key inner.learningRat/],
  ['batchSize: [2, -1]', /grid.yaml, trial 2 \(batchSize: -1\): batchSize is -1/],
  ['__proto__.x: [1, 2]', /unknown key __proto__/],
  ['data.field: [a, b]', /data is not written as a section/],
  ['model.base: [org/a, org/b]', /cannot rank the trials, because they differ in model.base/],
  ['stop.minutes: [1, 2]', /neither stop.steps nor stop.epochs/],
])('refuses the parameters %s', (parameters, message) => {
  expect(() => read(parameters)).toThrow(message);
});

it("names no line of a trial's own file when its settings conflict", () => {
  const error = new SettingError(['seed'], 'The settings conflict.', 'Change one.');
  expect(atSettingLine(error, 'run.yaml', read('seed: [1, 2]').trials[0]!.text)).toBe(error);
});

it('is refused wherever one run is expected, and is suggested for a list in place of a number', () => {
  const file = `${BASE}sweep: { parameters: { seed: [1, 2] } }`;
  expect(() => resolveRunFile(file, 'grid.yaml', '/')).toThrow(/grid.yaml has a sweep/);
  expect(() => parseRunFile(`${BASE}batchSize: [2, 4]`, 'run')).toThrow(
    expect.objectContaining({ remedy: expect.stringContaining('sweep.parameters') }),
  );
});

it('uploads the files that swept keys name, and ranks no trials on different data', async () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-sweep-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  for (const name of ['a.txt', 'b.txt']) writeFileSync(path.join(folder, name), name);
  const file = path.join(folder, 'grid.yaml');
  writeFileSync(file, 'sweep: { earlyStopping: false, parameters: { data: [a.txt, b.txt] } }');
  const { text, files } = await bundleRun(file);
  const { trials, incomparable } = readSweep(text, 'run')!;
  expect(trials.map(({ values }) => values.data)).toEqual(files.map(({ name }) => `./${name}`));
  expect([files.length, incomparable]).toEqual([2, expect.stringContaining('differ in data')]);
});

it('adds up the ε of its trials, by basic composition', () => {
  const base = 'data: { table: t.csv, target: y }\nstop: { steps: 10 }\n';
  const epsilonOf = (parameters: string) =>
    readSweep(`${base}sweep: { parameters: { ${parameters} } }`, 'grid.yaml')!.epsilon;
  expect(epsilonOf('inner.differentialPrivacy.epsilon: [1, 2], seed: [1, 2]')).toBe(6);
  expect(epsilonOf('seed: [1, 2]')).toBeNull();
});
