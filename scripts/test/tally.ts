/** Reads the reports of vitest and pytest, and counts the results of a test run. */
import { type SkippedTest, unexpectedSkips } from './expected-skips.ts';

export interface Results {
  readonly passed: number;
  readonly failed: number;
  readonly skipped: readonly SkippedTest[];
  /** The duration of each test file. */
  readonly seconds?: readonly (readonly [file: string, seconds: number])[];
}

/** @param json the output of vitest-reporter.ts */
export const vitestResults = (json: string): Results => JSON.parse(json);

/** @param xml the output of `pytest --junitxml -o junit_family=xunit1`, run in `python/` */
export function pytestResults(xml: string): Results {
  const cases = xml.split('<testcase ').slice(1);
  const failed = cases.filter((each) => /<(failure|error)\b/.test(each)).length;
  const attribute = (each: string, name: string): string => new RegExp(`\\b${name}="([^"]*)"`).exec(each)?.[1] ?? '';
  const fileOf = (each: string): string => `python/${attribute(each, 'file')}`;
  const skipped = cases
    .filter((each) => each.includes('<skipped'))
    .map((each) => ({ file: fileOf(each), name: attribute(each, 'name') }));
  const seconds = [...Map.groupBy(cases, fileOf)].map(
    ([file, own]) => [file, own.reduce((sum, each) => sum + Number(attribute(each, 'time')), 0)] as const,
  );
  return { passed: cases.length - failed - skipped.length, failed, skipped, seconds };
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
