import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { disableUntrustedSettings } from '../../../../src/coordinator/config/imported-run.ts';
import { resolveRunFile, storedJobOf } from '../../../../src/coordinator/config/run-file.ts';
import { sharedJob } from '../../../../src/coordinator/run/prepare/shared-job.ts';
import { trackedSettings } from '../../../../src/coordinator/run/trackers/settings.ts';
import { checkTrackers } from '../../../../src/coordinator/run/trackers/trackers.ts';

const jobOf = (lines: string, data = 'a.txt') => resolveRunFile(`data: ${data}\n${lines}`, 'run.yaml', '/');

it.each([
  ['tensorboard', ['tensorboard']],
  ['[mlflow, tensorboard, mlflow]', ['tensorboard', 'mlflow']],
  ...['none', '[none]', '[]', 'null'].map((none): [string, string[]] => [none, []]),
])("reads reportTo: %s as transformers' report_to", (given, names) => {
  expect(jobOf(`reportTo: ${given}`).reportTo).toEqual(names);
});

it.each([
  ['reportTo: wandb', /run\.yaml:2:\d+: .*W&B's TensorBoard sync/],
  ['reportTo: [tensorboard, wandb]', "W&B's TensorBoard sync"],
  ['reportTo: all', 'use tensorboard, mlflow or none'],
  ['reportTo: http://127.0.0.1:1', 'use tensorboard, mlflow or none'],
  ['report_to: tensorboard', 'reportTo'],
  ['logging_dir: logs', 'runs/NAME/tensorboard'],
])('explains %s', (line, message) => {
  expect(() => jobOf(line)).toThrow(message);
});

it.each([
  [{}, 'MLFLOW_TRACKING_URI is not set'],
  [{ MLFLOW_TRACKING_URI: 'sqlite:///mlflow.db' }, 'not an http or https URL'],
  [{ MLFLOW_TRACKING_URI: 'http://127.0.0.1:1', MLFLOW_TAGS: 'team=nlp' }, 'MLFLOW_TAGS'],
])('refuses to start a run for MLflow with %j', (environment, message) => {
  expect(() => checkTrackers(jobOf('reportTo: mlflow'), environment)).toThrow(message);
});

it('does not tell islands about trackers', () => {
  expect(sharedJob(jobOf('reportTo: mlflow'))).not.toHaveProperty('reportTo');
});

it("lists the settings by their documented keys, without the host's folders or a URL's secrets", () => {
  const data = '{ paths: [/srv/secret/a.txt, "https://example.org/b.txt?signature=secret"] }';
  const more = 'tasks: [{ file: /srv/secret/t.yaml, dataRoots: [/srv/secret] }]\ninner: { learningRate: 0.002 }';
  const settings = trackedSettings(jobOf(more, data));
  expect(settings).toMatchObject({ 'data.paths': 'a.txt, https://example.org/b.txt', 'inner.learningRate': '0.002' });
  expect(JSON.stringify(settings)).not.toContain('secret');
});

it('leaves out the sample prompt, which may be a record', () => {
  const settings = trackedSettings(jobOf('sample: { prompt: Jane Roe has diabetes., tokens: 7 }'));
  expect(settings['sample.tokens']).toBe('7');
  expect(JSON.stringify(settings)).not.toContain('Jane Roe');
});

it('turns MLflow off in an imported run, and says so', () => {
  const folder = mkdtempSync(path.join(tmpdir(), 'imported-'));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  disableUntrustedSettings(jobOf('reportTo: [tensorboard, mlflow]'), path.join(folder, 'run.yaml'));
  expect(storedJobOf(folder).reportTo).toEqual(['tensorboard']);
  expect(readFileSync(path.join(folder, 'run.yaml'), 'utf8')).toContain('add mlflow to reportTo');
});
