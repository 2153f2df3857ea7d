/** Reads the reports of vitest and pytest, and counts the results of a test run. */
import path from 'node:path';
import type { JsonTestResults } from 'vitest/node';
import { type SkippedTest, unexpectedSkips } from './expected-skips.ts';

const ROOT = path.resolve(import.meta.dirname, '../..');

export interface Results {
  readonly passed: number;
  readonly failed: number;
  readonly skipped: readonly SkippedTest[];
}

/** @param json the output of `vitest --reporter=json` */
export function vitestResults(json: string): Results {
  const report = JSON.parse(json) as JsonTestResults;
  const skipped = report.testResults.flatMap(({ name: file, assertionResults }) =>
    assertionResults
      .filter(({ status }) => status !== 'passed' && status !== 'failed')
      .map(({ fullName }) => ({ file: path.relative(ROOT, file).replaceAll(path.sep, '/'), name: fullName })),
  );
  return { passed: report.numPassedTests, failed: report.numFailedTests, skipped };
}

/** @param xml the output of `pytest --junitxml -o junit_family=xunit1`, run in `python/` */
export function pytestResults(xml: string): Results {
  const cases = xml.split('<testcase ').slice(1);
  const failed = cases.filter((each) => /<(failure|error)\b/.test(each)).length;
  const skipped = cases
    .filter((each) => each.includes('<skipped'))
    .map((each) => {
      const attribute = (name: string): string => new RegExp(`\\b${name}="([^"]*)"`).exec(each)?.[1] ?? '';
      return { file: `python/${attribute('file')}`, name: attribute('name') };
    });
  return { passed: cases.length - failed - skipped.length, failed, skipped };
}

/** @param failsOnSkips whether an unexpected skip counts as a failure */
export function summarize(all: readonly Results[], failsOnSkips: boolean): { text: string; isOk: boolean } {
  const skips = all.flatMap(({ skipped }) => skipped);
  const unexpected = failsOnSkips ? unexpectedSkips(skips) : [];
  const passed = all.reduce((sum, each) => sum + each.passed, 0);
  const failed = all.reduce((sum, each) => sum + each.failed, unexpected.length);
  const skipped = skips.length - unexpected.length;
  const lines = unexpected.map(({ file, name }) => `FAILED, because it was skipped: ${file}: ${name}`);
  if (lines.length > 0)
    lines.push('Install what these tests need, or declare the skip in scripts/test/expected-skips.ts.', '');
  lines.push(`${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ''}`);
  return { text: `\n${lines.join('\n')}\n`, isOk: failed === 0 };
}
