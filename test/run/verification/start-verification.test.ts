import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { resolveRunFile } from '../../../src/config/run-file.ts';
import type { PreparedRun } from '../../../src/run/prepare/prepare-run.ts';
import { findingsIn, writeFindings } from '../../../src/run/verification/findings-file.ts';
import { basisOf, startVerification } from '../../../src/run/verification/start-verification.ts';
import { canRepeatRounds, whyUnverifiable } from '../../../src/run/verification/verifiable.ts';
import { recordInvitation } from '../../../src/run-folder/invitations-file.ts';

let folder: string;
const said: string[] = [];
beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-checks-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  writeFileSync(path.join(folder, 'text.txt'), 'to be or not to be');
  said.length = 0;
});

const jobOf = (more: object = {}) => resolveRunFile(JSON.stringify({ data: 'text.txt', ...more }), 'run.yaml', folder);
const begin = (more: object = {}) => {
  const prepared = { job: jobOf(more), dataFolder: folder, trainedCount: 1_000 } as unknown as PreparedRun;
  const begun = startVerification({ run: 'run', prepared, folder, say: (sentence) => said.push(sentence) });
  return { prepared, checks: begun?.checks };
};

it('verifies islands whose invitation requires it, including invitations created later', () => {
  const { checks } = begin();
  const terms = { uses: 1, expiresAt: 2e9, by: 'invite' } as const;
  recordInvitation(folder, { ...terms, id: 'friend' });
  expect(checks!.isChecked('friend')).toBe(false);
  recordInvitation(folder, { ...terms, id: 'rented', checked: 0.1 });
  expect([checks!.isChecked('friend'), checks!.isChecked('rented')]).toEqual([false, true]);
});

it('stops verifying after a change of the run file or the data only if the tenant allows that', () => {
  writeFindings(folder, { ...findingsIn(folder), basis: basisOf(begin().prepared) });
  const market = { allowUnverified: true };
  expect(begin().checks).toBeDefined();
  expect(() => begin({ stop: { steps: 900 } })).toThrow(/can no longer be checked/);
  expect(begin({ stop: { steps: 900 }, market }).checks).toBeUndefined();
  writeFileSync(path.join(folder, 'text.txt'), 'that is the question');
  expect(begin({ market }).checks).toBeUndefined();
  expect(said).toEqual(Array(2).fill(expect.stringContaining('has changed')));
});

it.each([
  [{ outer: { strategy: 'streaming' } }, 'outer.fragments is 4'],
  [{ outer: { strategy: 'async' } }, 'outer.pull is due'],
  [{ data: { paths: ['text.txt'], private: true } }, 'the data are private'],
])('explains why a run cannot be verified: %j', (more, why) => {
  expect(whyUnverifiable(jobOf(more), 1_000)).toContain(why);
});

it.each([{ inner: { precision: 'float16' } }, { outer: { overlapSteps: 2 } }])(
  'verifies only steps with %j',
  (more) => {
    expect([whyUnverifiable(jobOf(more), 1_000), canRepeatRounds(jobOf(more), 1_000)]).toEqual([undefined, false]);
    expect(canRepeatRounds(jobOf(), 1_000)).toBe(true);
  },
);

it('can verify the common strategies, up to a size limit', () => {
  for (const strategy of ['auto', 'fedavg', 'diloco', 'muloco', 'sparseloco'])
    expect(whyUnverifiable(jobOf({ outer: { strategy } }), 1_000)).toBeUndefined();
  expect(whyUnverifiable(jobOf(), 1e9)).toMatch(/more than 150 million/);
});
