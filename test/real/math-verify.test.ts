import { expect, it } from 'vitest';
import { builtinReward } from '../../src/coordinator/rl/rewards.ts';
import { AGREED, DIFFERENT } from '../data/numeric-cases.ts';
import { hasPackage, reference } from './records-reference.ts';

it.skipIf(!hasPackage('math_verify'))(
  'the numeric reward differs from math-verify only as listed',
  () => {
    const cases = [...AGREED, ...DIFFERENT];
    const theirs = reference<number[]>(
      'rewards',
      cases.map(([completion, answer]) => [completion, answer]),
    );
    const differing = cases.filter(
      ([completion, answer], i) =>
        builtinReward({ kind: 'numeric', tolerance: 0 }, { prompt: '', completion, answer, record: {} }) !== theirs[i],
    );
    expect(differing.map(String)).toEqual(DIFFERENT.map(String));
  },
  900_000,
);
