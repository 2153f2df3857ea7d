import { expect, it } from 'vitest';
import { lastKnown } from '../../../../src/coordinator/run/views/memoize.ts';

const away = () => new Promise<never>(() => {});
const broken = async (): Promise<never> => {
  throw new Error('the connection is lost');
};

it.each([
  ['does not answer', away],
  ['fails', broken],
])('returns the last known value without waiting when the store %s', async (_, ask) => {
  const run = {};
  expect(await lastKnown(run, 'losses', 0, [0], ask)).toEqual([0]);
  expect(await lastKnown(run, 'losses', 0, [0], async () => [3, 2])).toEqual([3, 2]);
  expect(await lastKnown(run, 'losses', 0, [0], ask)).toEqual([3, 2]);
});
