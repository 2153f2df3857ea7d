import { expect, it } from 'vitest';
import { checkpointsIn } from '../../../../src/coordinator/run/checkpoints/live-checkpoints.ts';
import { placeValidations, throughputOf } from '../../../../src/coordinator/run/views/curve.ts';
import { reportedActivities } from '../../../../src/coordinator/run/views/timeline.ts';
import { plottedRows } from '../../../../web/src/charts/curves.ts';

const ones = (length: number): number[] => Array.from({ length }, () => 1);

it('spreads a step of 30 tokens over the three seconds that it took', () => {
  expect(throughputOf([0, 0, 30, 0, 0, 30, 0], ones(7), ones(7))).toEqual([10, 10, 10, 10, 10, 10, null]);
});

it('does not spread the first step of a morning over the night', () => {
  expect(throughputOf([20, 0, 0, 0, 40], [1, 3_600, 3_600, 1, 1], [1, 0, 0, 1, 1])).toEqual([20, 0, 0, 20, 20]);
});

it('draws a validation at its own step, however late its result arrives', () => {
  const [steps, tokens] = [
    [0, 0, 0, 9, 9, 16, 16],
    [0, 0, 40, 90, 120, 160, 160],
  ];
  const validations = [0, 8, 16].map((step) => ({ step, loss: 20 - step }));
  expect(placeValidations(steps, tokens, validations)).toEqual({
    step: [0, 0, 0, 8, 9, 16, 16],
    loss: [null, 20, null, 12, null, 4, null],
  });
});

it('plots one point for a step that takes many rows', () => {
  const tokens = [0, 0, 30, 30, 30, 60, 60, 60];
  const curve = { tokens, validationLoss: tokens.map(() => null), tokensPerS: tokens.map(() => 10) };
  expect(plottedRows(curve, tokens)).toEqual([0, 2, 5, 7]);
});

it.each([
  [60, 0],
  [45, 15],
])('draws steps of %d s of computing and %d s of waiting with those shares', (computeS, waitS) => {
  // The counters grow once a minute, and a heartbeat repeats them every ten seconds.
  const points = Array.from({ length: 61 }, (_, i) => i).flatMap((i) =>
    Object.entries({ computeS, waitS }).map(([name, each]) => {
      const last = each * Math.floor(i / 6);
      return { island: 'a', name, atS: 10 * i, count: 1, min: last, max: last, sum: last, last };
    }),
  );
  const spans = reportedActivities(points, 10, true);
  const drawnS = (activity: string): number =>
    spans.reduce((sum, span) => sum + (span.activity === activity ? span.toS - span.fromS : 0), 0);
  // Ten steps, to within one bucket.
  expect(Math.abs(drawnS('train') - 10 * computeS)).toBeLessThanOrEqual(10);
  expect(Math.abs(drawnS('wait') - 10 * waitS)).toBeLessThanOrEqual(10);
});

it("lists a checkpoint with its own step's validation, or says which step was validated", async () => {
  const records = [
    { kind: 'evaluation', runStep: 0, loss: 7 },
    { kind: 'checkpoint', checkpoint: '1', runStep: 30 },
    { kind: 'evaluation', runStep: 30, loss: 5 },
    { kind: 'checkpoint', checkpoint: '2', runStep: 50 },
  ].map((record, atS) => ({ atS, record }));
  expect(await checkpointsIn({ records: async () => records as never }, () => [])).toMatchObject([
    { runStep: 50, validationLoss: 5, validatedStep: 30 },
    { runStep: 30, validationLoss: 5, validatedStep: 30 },
  ]);
});
