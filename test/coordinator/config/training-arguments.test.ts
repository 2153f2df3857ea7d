import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { parseRunFile, resolveRunFile } from '../../../src/coordinator/config/run-file.ts';
import { CUSTOMARY_SETTINGS, FOREIGN_SETTINGS } from '../../../src/coordinator/config/training-arguments.ts';

const read = (file: string): string => readFileSync(new URL(`../../../${file}`, import.meta.url), 'utf8');

it.each([
  ['learning_rate: 2e-4', 'run.yaml:2:1: unknown key learning_rate. For learning_rate, use inner.learningRate.'],
  ['inner: { learning_rate: 2e-4 }', /Did you mean learningRate\? .*also selects AdamW/],
  ['inner: { warmup_steps: 0.1 }', 'Did you mean warmupSteps?'],
  ['outer: { learning_rate: 0.7 }', /Did you mean learningRate\?$/],
  ['inner: { lr: 2e-4 }', 'use inner.learningRate.'],
  ['outer: { lr: 0.7 }', 'use outer.learningRate.'],
  ['per_device_train_batch_size: 4', 'use batchSize.'],
  ['stop: { numTrainEpochs: 3 }', 'use stop.epochs.'],
  ['model: { base: a, lora: { r: 8 } }', 'use model.lora.rank.'],
  ['model: { lora_alpha: 8 }', 'use model.lora.alpha.'],
  ['beta: 0.1', 'use dpo.beta or rl.klWeight.'],
  ['rl: { beta: 0.1 }', 'use rl.klWeight.'],
  ['rl: { epsilon: 0.1 }', 'use rl.clip.'],
  ['epsilon: 1', 'There is a key epsilon under inner and under outer.'],
  [
    'differentialPrivacy: { epsilon: 1 }',
    'There is a key differentialPrivacy under analytics and under inner and under outer',
  ],
  ['grpo_config: { epsilon: 0.1 }', 'use rl.clip.'],
  ['stop: {steps:5}', 'Put a space after the colon.'],
  ['logging_steps: 1', 'logging_steps has no equivalent. Every merge is logged'],
  ['training_args: { max_length: 9, save_total_limit: 2 }', /use sequenceLength\. .* use checkpoints\.keep\./],
])('suggests the run-file key for %s', (line, message) => {
  expect(() => parseRunFile(`data: a\n${line}`, 'run.yaml')).toThrow(message);
});

it.each([
  ['evaluation: { everySteps: 50 }, checkpoints: { everySteps: 75 }', 50, 75],
  ['evaluation: { everySteps: 53 }, checkpoints: { everySteps: 106 }', 53, 106],
  ['evaluation: { everySteps: 0.1 }, checkpoints: { everySteps: 7 }', 100, 7],
])('one island with %s validates and saves at exactly those steps', (keys, validated, saved) => {
  const job = resolveRunFile(`{ data: a, islands: 1, stop: { steps: 1000 }, ${keys} }`, 'run.yaml', '.');
  const intervals = [job.evaluation, job.checkpoints].map(({ everyMerges }) => everyMerges * job.outer.innerSteps);
  expect(intervals).toEqual([validated, saved]);
  expect(job.outer.schedule).not.toBe('measured');
  // Islands of earlier releases refuse unknown keys.
  expect(JSON.stringify([job.evaluation, job.checkpoints])).not.toMatch(/everySteps|maxTimeShare/);
});

it('an interval in steps leaves the rounds of several islands as they are', () => {
  const [plain, given] = ['', 'evaluation: { everySteps: 53 }'].map((keys) =>
    resolveRunFile(`{ data: a, islands: 4, stop: { steps: 1000 }, ${keys} }`, 'run.yaml', '.'),
  );
  expect(given!.outer).toEqual(plain!.outer);
  expect(Math.abs(given!.evaluation.everyMerges - 53 / given!.outer.innerSteps)).toBeLessThanOrEqual(0.5);
});

it('suggests only keys that the run file reference has', () => {
  const reference = read('docs/reference/run-file.md');
  const settings = [...Object.values(FOREIGN_SETTINGS).flat(), ...CUSTOMARY_SETTINGS];
  const keys = settings.flatMap(({ key = [], note = '' }) => [
    key,
    note.match(/\b(inner|outer|stop|model|rl|evaluation)(\.\w+)+/g) ?? [],
  ]);
  expect(keys.flat().filter((key) => !reference.includes(`- \`${key}\` (`))).toEqual([]);
});
