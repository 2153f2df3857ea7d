import { expect, it } from 'vitest';
import { MergedSteps, stepScaleOf } from '../../../src/api/schemas/progress.ts';
import { overfittingNotice } from '../../../src/coordinator/report/model-quality.ts';

it.each([
  ['one island', { runStep: 50, steps: 400, progress: { steps: 57, totalSteps: 400 } }, [10, 50], [10, 50]],
  [
    'a shared total',
    { runStep: 200, steps: 200, progress: { steps: 400, totalSteps: 400 } },
    [0, 8, 200],
    [0, 16, 400],
  ],
  ['an odd total', { runStep: 101, steps: 101, progress: { steps: 401, totalSteps: 401 } }, [100, 101], [400, 401]],
  ['one of four missing', { runStep: 40, steps: 100, progress: { steps: 120, totalSteps: 400 } }, [10, 40], [30, 120]],
  ['no limit', { runStep: 10, steps: 1e9, progress: { steps: 30, totalSteps: null } }, [5], [15]],
])('shows merged steps for %s', (_, run, runSteps, shown) => {
  expect(runSteps.map(stepScaleOf(run))).toEqual(shown);
});

it('a log uses the exact count of each merge', () => {
  const merged = new MergedSteps();
  merged.observe({ kind: 'merge', runStep: 4, mergedSteps: 16 });
  merged.observe({ kind: 'merge', runStep: 8, mergedSteps: 22 });
  expect([0, 2, 4, 8].map(merged.at)).toEqual([0, 8, 16, 22]);
});

it("the summary names the step of the lowest loss in the log's count", () => {
  const summary = { validationLoss: { before: 6, after: 3 }, lowestLoss: { loss: 2, step: 4 }, steps: 6 };
  expect(overfittingNotice({ ...summary, work: { steps: 24 } as never })).toContain('lowest at step 16,');
});
