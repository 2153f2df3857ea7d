/**
 * A vitest reporter that writes the `Results` of tally.ts to `--outputFile`. Vitest's own JSON report has no time
 * for imports and `beforeAll`, where many end-to-end tests do their training.
 */
import { writeFileSync } from 'node:fs';
import type { Reporter, TestCase, TestModule, TestSuite, Vitest } from 'vitest/node';
import type { Results } from './tally.ts';

const titlesOf = ({ parent, name }: TestCase | TestSuite): string[] => [
  ...(parent.type === 'module' ? [] : titlesOf(parent)),
  name,
];

export default class ResultsReporter implements Reporter {
  #file = '';

  onInit({ config }: Vitest): void {
    this.#file = String(config.outputFile);
  }

  onTestRunEnd(modules: readonly TestModule[]): void {
    const tests = modules.flatMap((module) => [...module.children.allTests()]);
    const count = (state: string): number => tests.filter((test) => test.result().state === state).length;
    const results: Results = {
      passed: count('passed'),
      failed: count('failed'),
      skipped: tests
        .filter((test) => !['passed', 'failed'].includes(test.result().state))
        .map((test) => ({ file: test.module.relativeModuleId, name: titlesOf(test).join(' ') })),
      // A file that fails may have ended early.
      seconds: modules
        .filter((module) => module.ok())
        .map((module) => {
          const { collectDuration, duration } = module.diagnostic();
          return [module.relativeModuleId, (collectDuration + duration) / 1000];
        }),
    };
    writeFileSync(this.#file, JSON.stringify(results));
  }
}
