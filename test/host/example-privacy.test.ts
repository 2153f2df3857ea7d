import { expect, it } from 'vitest';
import { examplePrivacyNotices } from '../../src/config/checks/example-privacy.ts';
import { checkOuter } from '../../src/config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../src/config/run-file.ts';

const jobOf = (rest: string, inner = '') =>
  resolveJob(parseRunFile(`{ ${rest}, inner: { differentialPrivacy: { epsilon: 4 }${inner} } }`, 'test.yaml'), 'test');

it.each([
  ['model: { architecture: external }', '', /islands have training loops of their own/],
  ['model: { architecture: llama }, data: texts', '', /laid end to end: no row is one of them/],
  ['model: { architecture: mlp }, data: { table: t.csv, target: y }', ', precision: float16', /float16 is too coarse/],
])('%s%s is refused where each example is protected', (run, inner, message) => {
  expect(() => checkOuter(jobOf(run, inner))).toThrow(message);
});

it('says before the run starts what is promised', () => {
  const job = jobOf('model: { architecture: llama }, data: { paths: texts, packing: false }');
  expect(() => checkOuter(job)).not.toThrow();
  expect(examplePrivacyNotices(job)).toEqual([expect.stringMatching(/ε 4 at δ 0.00001 at most/)]);
});
