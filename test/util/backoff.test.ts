import { expect, it } from 'vitest';
import { backoffMs, withJitter } from '../../src/util/backoff.ts';

it('doubles the delay up to its limit, also after more attempts than a double can hold', () => {
  const delays = [0, 1, 2, 3, 4, 2_000].map((attempt) => backoffMs(attempt, 100, 1_000));
  expect(delays).toEqual([100, 200, 400, 800, 1_000, 1_000]);
});

it('jitters a delay between half and all of its length', () => {
  expect([0, 0.5, 1].map((random) => withJitter(1_000, random))).toEqual([500, 750, 1_000]);
});
