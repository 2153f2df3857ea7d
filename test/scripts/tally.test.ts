import { spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { EXPECTED_SKIPS, unexpectedSkips } from '../../scripts/test/expected-skips.ts';
import { pytestResults, summarize, vitestResults } from '../../scripts/test/tally.ts';
import { PYTHON } from '../pytorch/python.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');

/** Runs a real test runner on the given files, and returns the report that it writes. */
function reportOf(files: Readonly<Record<string, string>>, program: string, args: readonly string[]): string {
  const cwd = mkdtempSync(path.join(tmpdir(), 'heliotrope-tally-'));
  onTestFinished(() => rmSync(cwd, { recursive: true }));
  for (const [name, text] of Object.entries(files)) writeFileSync(path.join(cwd, name), text);
  spawnSync(program, args, { cwd });
  return readFileSync(path.join(cwd, 'report'), 'utf8');
}

it('finds every kind of skip in a report of vitest, and the time of imports and hooks', () => {
  const source = `
    it('passes', () => {});
    it('fails', () => expect(1).toBe(2));
    it('gives up', ({ skip }) => skip());
    it.todo('is planned');
    describe.skipIf(true)('a suite', () => it('is left out', () => {}));`;
  const slow = `
    const pause = () => new Promise((resolve) => setTimeout(resolve, 110));
    await pause();
    beforeAll(pause);
    it('passes', () => {});`;
  const vitest = path.join(ROOT, 'node_modules/vitest/vitest.mjs');
  const reporter = path.join(ROOT, 'scripts/test/vitest-reporter.ts');
  const args = [vitest, 'run', '--globals', `--reporter=${reporter}`, '--outputFile=report'];
  const { skipped, seconds, ...counts } = vitestResults(
    reportOf({ 'a.test.js': source, 'b.test.js': slow }, process.execPath, args),
  );
  expect(counts).toEqual({ passed: 2, failed: 1 });
  expect(skipped.map(({ name }) => name)).toEqual(['gives up', 'is planned', 'a suite is left out']);
  expect(skipped[0].file).toBe('a.test.js');
  // The file that fails has no duration.
  expect(seconds).toEqual([['b.test.js', expect.toSatisfy((value) => value > 0.2)]]);
});

it.skipIf(PYTHON === undefined)('finds skipped tests and modules in a report of pytest', () => {
  const files = {
    'test_a.py':
      'import pytest, time\ndef test_passes(): time.sleep(0.11)\ndef test_fails(): assert time.sleep(0.11)\ndef test_skips(): pytest.skip()\n',
    'test_b.py': 'import pytest\npytest.importorskip("not_installed")\n',
  };
  const args = ['-m', 'pytest', '--junitxml=report', '-o', 'junit_family=xunit1'];
  const { seconds, ...results } = pytestResults(reportOf(files, PYTHON!, args));
  expect(new Map(seconds).get('python/test_a.py')).toBeGreaterThan(0.2);
  expect(results).toEqual({
    passed: 1,
    failed: 1,
    skipped: [
      { file: 'python/test_b.py', name: 'test_b' },
      { file: 'python/test_a.py', name: 'test_skips' },
    ],
  });
});

it('expects a skip only where file, name and condition all agree', () => {
  const rule = { file: 'a.ts', name: /GPU/, reason: 'no GPU' };
  const skips = [
    { file: 'a.ts', name: 'on a GPU' },
    { file: 'a.ts', name: 'on a CPU' },
    { file: 'b.ts', name: 'on a GPU' },
  ];
  expect(unexpectedSkips(skips, [rule])).toEqual(skips.slice(1));
  expect(unexpectedSkips(skips, [{ ...rule, when: false }])).toEqual(skips);
});

it('counts an undeclared skip as a failure in CI only', () => {
  const skipped = [
    { file: 'test/e2e/real-base.test.ts', name: 'needs the Hub' },
    { file: 'test/pytorch/engine.test.ts', name: 'trains' },
  ];
  const results = [{ passed: 3, failed: 0, skipped }];
  expect(summarize(results, false)).toEqual({ isOk: true, text: '\n3 passed, 0 failed, 2 skipped\n' });
  expect(summarize(results, true)).toEqual({
    isOk: false,
    text: expect.stringMatching(
      /skipped: test\/pytorch\/engine.test.ts: trains\n.*\n3 passed, 1 failed, 1 skipped\n$/s,
    ),
  });
});

it('declares skips only for files that exist', () => {
  expect(EXPECTED_SKIPS.filter(({ file = '.' }) => !existsSync(path.join(ROOT, file)))).toEqual([]);
});
