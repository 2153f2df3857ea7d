/** Expected values are worked by hand, for two islands and an epoch of 100 steps of 10 tokens. */
import { expect, it } from 'vitest';
import type { IslandView } from '../../../../src/api/schemas/islands.ts';
import { contributionOf, progressOf, progressText } from '../../../../src/api/schemas/progress.ts';
import { coverageText, savedText, shortfallText, workText } from '../../../../src/api/schemas/work-text.ts';
import { resolveRunFile } from '../../../../src/coordinator/config/run-file.ts';
import { withBestModel } from '../../../../src/coordinator/run/checkpoints/best-summary.ts';
import { type MergedSoFar, withMergedWork, workOf } from '../../../../src/coordinator/run/views/work.ts';

/** Island i reads shard i. */
function workAfter(
  file: object,
  own: readonly number[],
  change: Partial<MergedSoFar> = {},
  status: 'finished' | 'interrupted' | null = 'finished',
) {
  const job = resolveRunFile(JSON.stringify({ data: 'a.txt', islands: 2, ...file }), 'run.yaml', '/');
  const steps = own.reduce((sum, each) => sum + each, 0);
  const islands = own.map((steps, i) => ({ name: String(i), steps, tokens: 10 * steps }));
  const merged = { steps, tokens: 10 * steps, islands, runStep: job.stop.steps, shardOf: Number, ...change };
  return workOf({ job, targets: { perEpoch: 1_000, perStep: 10 } }, merged, status ?? undefined)!;
}
const ONE_EPOCH = { stop: { steps: 50 } };

it('bounds the coverage of a shard whose island left', () => {
  const work = workAfter({ stop: { steps: 150 } }, [3, 150]);
  expect(work.isShort).toBe(true);
  expect(shortfallText(work)).toBe(
    'Training ended short: 153 of 300 planned steps (1.53 of 3 epochs), on at most 53 % of the data.',
  );
  expect(work.islands.map((own) => workText(work, own))).toEqual([
    '1.5 epochs, 1,500 tokens in 150 steps',
    '0.03 epochs, 30 tokens in 3 steps',
  ]);
});

it('is short with all its steps if they went to one shard', () => {
  expect(workAfter(ONE_EPOCH, [90, 10])).toMatchObject({ epochs: 1, isShort: true, coverage: { max: 0.6 } });
  expect(workAfter(ONE_EPOCH, [45, 10, 45]).coverage!.max).toBe(0.6);
  expect(workAfter(ONE_EPOCH, [50, 10, 0, 40])).toMatchObject({ isShort: false, coverage: { min: 0, max: 1 } });
});

it('assumes no repeats in steps whose island is unknown', () => {
  expect(workAfter(ONE_EPOCH, [5, 5], { steps: 100 })).toMatchObject({ isShort: false, coverage: { max: 1 } });
});

it('reports coverage with ranges only if some steps were not assigned', () => {
  const order = { completeSteps: 100, distinctSteps: 100, unassignedSteps: 0 };
  expect(workAfter(ONE_EPOCH, [90, 10], { order })).toMatchObject({ isShort: false, coverage: null });
  const mixed = workAfter(ONE_EPOCH, [90, 10], {
    order: { completeSteps: 70, distinctSteps: 90, unassignedSteps: 10 },
  });
  expect(coverageText(mixed)).toMatch(/^at least \d+ % of the data/);
  expect(mixed.coverage).toMatchObject({ min: 0.9, max: 1 });
});

it('is short when interrupted, but not while it trains or after a stop rule of its own', () => {
  const after = (status: 'finished' | 'interrupted' | null) => workAfter(ONE_EPOCH, [20, 20], { runStep: 20 }, status);
  expect([after('interrupted').isShort, after(null).isShort, after('finished').isShort]).toEqual([true, false, false]);
  expect(workAfter({ stop: { steps: 50, tokens: 500 } }, [50]).isShort).toBe(false);
  expect(workAfter({ stop: { steps: 'endless' } }, [5], {}, 'interrupted').isShort).toBe(false);
});

it('plans only the steps of sampled islands', () => {
  const file = { ...ONE_EPOCH, islands: 4, outer: { sampling: { sites: 2 } } };
  expect(workAfter(file, [40, 30, 20, 10])).toMatchObject({ plannedSteps: 100, isShort: false });
  expect(workAfter(file, [50]).isShort).toBe(true);
});

it('gives no epochs for private data', () => {
  const work = workAfter({ ...ONE_EPOCH, data: { paths: ['a.txt'], private: true } }, [50, 50]);
  expect([workText(work), work.coverage]).toEqual(['1,000 tokens in 100 steps', null]);
});

it('lists the 100 busiest islands, and counts all', () => {
  const { steps, islands } = workAfter(
    ONE_EPOCH,
    Array.from({ length: 200 }, (_, i) => i + 1),
  );
  expect([steps, islands.length, islands[0]!.steps]).toEqual([20_100, 100, 200]);
});

it('does not halve the coverage because the last batch reaches into the next epoch', () => {
  const order = { completeSteps: 0, distinctSteps: 52, unassignedSteps: 50 };
  const work = workAfter({ stop: { steps: 51 } }, [52, 50], { order });
  expect([work.coverage!.min, workText(work)]).toEqual([0.5, 'up to 1.02 epochs, 1,020 tokens in 102 steps']);
});

it('names the saved step only if it is not the last', () => {
  const summary = { steps: 50, work: workAfter(ONE_EPOCH, [50, 50]), validationLoss: {}, islandDetails: [] };
  const savedAt = (runStep: number) =>
    savedText(withBestModel(summary as never, { validated: { runStep } } as never).work!, (step) => step);
  expect([savedAt(20), savedAt(50)]).toEqual([expect.stringContaining('step 20'), null]);
});

it('counts the epochs of DP-SGD from the sampled examples, of which a step has at most its shard', () => {
  const file = { data: { table: 't.csv', target: 'y' }, inner: { differentialPrivacy: { epsilon: 1 } } };
  const job = resolveRunFile(JSON.stringify({ ...file, islands: 2, stop: { steps: 20 } }), 'run.yaml', '/');
  // Each shard has 5 examples. The second island's budget ended after 10 steps.
  const islands = [100, 50].map((tokens, i) => ({ name: String(i), steps: 20, tokens }));
  const merged = { steps: 40, tokens: 150, islands, runStep: 20, shardOf: Number };
  expect(workOf({ job, targets: { perEpoch: 10, perStep: 32 } }, merged, 'finished')).toMatchObject({
    plannedEpochs: 20,
    epochs: 15,
    islands: [{ epochs: 10 }, { epochs: 5 }],
  });
});

it.each([
  ['two islands', { runStep: 16, steps: 30, work: { steps: 32, plannedSteps: 60 } }, 'step 32 of 60'],
  [
    'a machine between merges',
    { runStep: 8, trainedStep: 13, steps: 22, work: { steps: 8, plannedSteps: 22 } },
    'step 13 of 22',
  ],
  ['a third island, past the plan', { runStep: 20, steps: 30, work: { steps: 60, plannedSteps: 60 } }, 'step 60 of 70'],
  ['an endless run', { runStep: 600, steps: 1e9, work: { steps: 1_200, plannedSteps: null } }, 'step 1,200'],
  ['reinforcement learning', { runStep: 4, steps: 10 }, 'step 4 of 10'],
])('shows one count for %s', (_, counts, text) => {
  expect(progressText(progressOf(counts))).toBe(text);
});

it('leaves lost work out of the shares', () => {
  const computed = [400, 260, 50].map(
    (tokens, i) => ({ island: String(i), tokens, share: tokens / 710 }) as IslandView,
  );
  const islands = withMergedWork(computed, workAfter({ stop: { steps: 30 } }, [40, 20]));
  expect(islands.map((each) => contributionOf(each).share)).toEqual([2 / 3, 1 / 3, 0]);
  expect(islands).toMatchObject(computed);
});
