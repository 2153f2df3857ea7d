import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { beforeEach, expect, it, onTestFinished } from 'vitest';
import { openRun } from '../../../../src/coordinator/run/lifecycle/open-run.ts';
import { refutedIn, verificationLines } from '../../../../src/coordinator/run/market/verification-summary.ts';
import { findingsIn } from '../../../../src/coordinator/run/verification/findings-file.ts';

const KEY = 'A'.repeat(43);
/** The format of the first releases. */
const RELEASED = JSON.stringify({
  handedInTokens: 900,
  repeatedTokens: 100,
  islands: { [KEY]: { island: 'cheat', stood: 0, tokens: 0, refuted: 'False work' } },
});

let [folder, file] = ['', ''];
beforeEach(() => {
  folder = mkdtempSync(path.join(tmpdir(), 'heliotrope-findings-'));
  file = path.join(folder, 'checks.json');
  onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
  writeFileSync(path.join(folder, 'run.yaml'), 'data: text.txt');
});

it('has no findings without a file, and reads those of an earlier release', () => {
  expect(findingsIn(folder).islands).toEqual({});
  writeFileSync(file, RELEASED);
  expect([...refutedIn(folder)]).toEqual([[KEY, 'False work']]);
});

it.each([
  ['', 'it is empty'],
  [RELEASED.slice(0, -9), 'it is not JSON'],
  ['[]', 'its content has the wrong form'],
  [RELEASED.replace('"stood":0', '"stood":null'), `islands.${KEY}.stood is missing or invalid`],
])('neither resumes nor pays with a damaged file, and says so in the status (%#)', async (text, fault) => {
  writeFileSync(file, text);
  const error = { code: 'HELIO-3001', what: expect.stringContaining(`is damaged: ${fault}`) };
  await expect(openRun({ kind: 'resume', folder })).rejects.toMatchObject(error);
  expect(() => refutedIn(folder)).toThrow(file);
  expect([...verificationLines(folder)]).toEqual([expect.stringContaining('checks.json is damaged')]);
  expect(readFileSync(file, 'utf8')).toBe(text);
});
