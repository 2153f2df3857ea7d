import { expect, it } from 'vitest';
import { examplePrivacyNotices } from '../../../src/coordinator/config/checks/example-privacy-checks.ts';
import { checkOuter } from '../../../src/coordinator/config/checks/outer-checks.ts';
import { parseRunFile, resolveJob } from '../../../src/coordinator/config/run-file.ts';

const jobOf = (rest: string, inner = '') =>
  resolveJob(parseRunFile(`{ ${rest}, inner: { differentialPrivacy: { epsilon: 4 }${inner} } }`, 'test.yaml'), 'test');

it.each([
  ['model: { architecture: external }', '', /islands run their own training loops/],
  ['model: { architecture: llama }, data: texts', '', /concatenates documents, so a row is not one example/],
  ['model: { architecture: mlp }, data: { table: t.csv, target: y }', ', precision: float16', /float16 is too coarse/],
])('%s%s conflicts with example-level privacy', (run, inner, message) => {
  expect(() => checkOuter(jobOf(run, inner))).toThrow(message);
});

it('states the guarantee before the run starts', () => {
  const job = jobOf('model: { architecture: llama }, data: { paths: texts, packing: false }');
  expect(() => checkOuter(job)).not.toThrow();
  const guarantee = expect.stringMatching(/at most ε 4 at δ 0.00001/);
  expect(examplePrivacyNotices(job)).toEqual([guarantee, expect.stringMatching(/but not their preparation/)]);
  expect(examplePrivacyNotices(jobOf('data: { table: t.csv, target: y, private: true }'))).toEqual([guarantee]);
});

it("warns if AdamW's epsilon looks like a privacy budget", () => {
  const noticesFor = (epsilon: number) =>
    examplePrivacyNotices(resolveJob(parseRunFile(`{ data: texts, inner: { epsilon: ${epsilon} } }`, 'a.yaml'), 'a'));
  expect(noticesFor(3)).toEqual([expect.stringContaining('gives no privacy')]);
  expect(noticesFor(0.001)).toEqual([]);
});
