import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { resolveRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { prepareRun } from '../../../../src/coordinator/run/prepare/prepare-run.ts';
import { findingsIn, writeFindings } from '../../../../src/coordinator/run/verification/findings-file.ts';
import { basisOf, startVerification } from '../../../../src/coordinator/run/verification/start-verification.ts';
import { whyUnverifiable } from '../../../../src/coordinator/run/verification/verifiable.ts';
import { recordInvitation } from '../../../../src/coordinator/run-folder/invitations-file.ts';

let folder: string;
const said: string[] = [];
beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-checks-'));
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  writeFileSync(path.join(folder, 'text.txt'), 'to be or not to be. '.repeat(200));
  said.length = 0;
});

const jobOf = (more: object = {}) => resolveRunFile(JSON.stringify({ data: 'text.txt', ...more }), 'run.yaml', folder);
const begin = async (more: object = {}) => {
  const prepared = await prepareRun(jobOf({ model: { layers: 1, width: 16, heads: 2 }, context: 4, ...more }), folder);
  const begun = startVerification({
    run: 'run',
    prepared,
    folder,
    data: {} as never,
    say: (sentence) => said.push(sentence),
  });
  onTestFinished(() => begun?.close(false));
  return { prepared, checks: begun?.checks };
};

it('verifies islands whose invitation requires it, including invitations created later', async () => {
  const { checks } = await begin();
  const terms = { uses: 1, expiresAt: 2e9, by: 'invite' } as const;
  recordInvitation(folder, { ...terms, id: 'friend' });
  expect(checks!.isChecked('friend')).toBe(false);
  recordInvitation(folder, { ...terms, id: 'rented', checked: 0.1 });
  expect([checks!.isChecked('friend'), checks!.isChecked('rented')]).toEqual([false, true]);
});

it('stops verifying after a change of the run file or the data only if the tenant allows that', async () => {
  writeFindings(folder, { ...findingsIn(folder), basis: basisOf((await begin()).prepared) });
  const market = { allowUnverified: true };
  expect((await begin()).checks).toBeDefined();
  await expect(begin({ stop: { steps: 900 } })).rejects.toThrow(/can no longer be checked/);
  expect((await begin({ stop: { steps: 900 }, market })).checks).toBeUndefined();
  writeFileSync(path.join(folder, 'text.txt'), 'that is the question. '.repeat(200));
  expect((await begin({ market })).checks).toBeUndefined();
  expect(said).toEqual(Array(2).fill(expect.stringContaining('has changed')));
});

it.each([
  [{ outer: { strategy: 'streaming' } }, 'outer.fragments is 4'],
  [{ outer: { strategy: 'async' } }, 'outer.pull is due'],
  [{ data: { paths: ['text.txt'], private: true } }, 'the data are private'],
])('explains why a run cannot be verified: %j', (more, why) => {
  expect(whyUnverifiable(jobOf(more), 1_000)).toContain(why);
});

it.each([{ inner: { precision: 'float16' } }, { outer: { overlapSteps: 2 } }])('verifies steps with %j', (more) => {
  expect(whyUnverifiable(jobOf(more), 1_000)).toBeUndefined();
});

it('can verify the common strategies, up to a size limit', () => {
  for (const strategy of ['auto', 'fedavg', 'diloco', 'muloco', 'sparseloco'])
    expect(whyUnverifiable(jobOf({ outer: { strategy } }), 1_000)).toBeUndefined();
  expect(whyUnverifiable(jobOf(), 1e9)).toMatch(/more than 150 million/);
});
