import { spawnSync } from 'node:child_process';
import { expect, it } from 'vitest';
import { writtenBytesOf } from '../../bench/utilization/cluster.ts';
import { sharesOf } from '../../bench/utilization/shares.ts';

/** Three rounds of 1,000 ms: eight steps of 100 ms, a copy of 50 ms, and a wait. */
const spans = [0, 1_000, 2_000].flatMap((startMs) => [
  ...Array.from({ length: 8 }, (_, i) => ({ name: 'step', beganMs: startMs + 100 * i, tookMs: 100 })),
  { name: 'copy', beganMs: startMs + 800, tookMs: 50 },
  { name: 'wait', beganMs: startMs + 850, tookMs: 150 },
]);
const mergesOf = (...steps: readonly (number | undefined)[]) =>
  steps.map((count, i) => ({
    atMs: 1_000 * i + 950,
    work: [count === undefined ? undefined : { steps: count, tokens: 90 * count }],
  }));

it('counts only merged steps, over whole rounds', () => {
  expect(sharesOf(0, mergesOf(8, 8, 8), spans, undefined)).toMatchObject({ seconds: 2, merged: 0.8 });
  const { merged, activities } = sharesOf(0, mergesOf(8, undefined, 6), spans, undefined);
  expect([merged, activities.get('step'), activities.get('wait')]).toEqual([0.3, 0.8, 0.15]);
  expect(() => sharesOf(0, mergesOf(8, undefined), spans, undefined)).toThrow(/Only 1 of island 1's updates/);
});

it('does not count an island’s overhead in a step as time of an emulated device', () => {
  expect(sharesOf(0, mergesOf(8, 8, 8), spans, 1_000).merged).toBe(0.72);
});

it('does not take the disk writes of a process that has exited for zero', () => {
  expect(writtenBytesOf(spawnSync('true'))).toBeNaN();
  expect(writtenBytesOf(process)).toBeGreaterThanOrEqual(0);
});
