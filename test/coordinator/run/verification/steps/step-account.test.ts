import { expect, it } from 'vitest';
import {
  forfeitOf,
  stepChallengeChance,
} from '../../../../../src/coordinator/run/verification/steps/challenge-rate.ts';
import {
  addChallenge,
  addMerged,
  ensurePeriod,
  forfeitedOf,
  isEvading,
  newAccount,
  type Outcome,
  release,
  settle,
} from '../../../../../src/coordinator/run/verification/steps/step-account.ts';

function island() {
  const account = newAccount(0);
  let drawn = 0;
  /** Each challenge comes with a merge of 1,000 tokens. @param outcome undefined leaves the challenges open */
  const work = (challenges: number, outcome?: Outcome) => {
    for (let i = 0; i < challenges; i++) {
      const id = String(drawn++);
      ensurePeriod(account);
      addChallenge(account, { id, island: 'attic', forfeitTokens: 2_000, isStep: true });
      addMerged(account, 1_000);
      if (outcome !== undefined) settle(account, id, outcome);
    }
  };
  return { account, work };
}

it('pays a period after 32 passed checks and four later ones, and the rest at the end', () => {
  const { account, work } = island();
  work(35, 'passed');
  expect([release(account, false), account.payableTokens]).toEqual([[], 0]);
  work(1, 'passed');
  expect([release(account, false), account.payableTokens]).toEqual([[0], 32_000]);
  expect([release(account, true), account.payableTokens]).toEqual([[1], 36_000]);
});

it('holds all payment while a challenge is open, and pays in full once it has passed', () => {
  const { account, work } = island();
  work(1);
  work(40, 'passed');
  expect([release(account, false), release(account, true), account.payableTokens]).toEqual([[], [], 0]);
  settle(account, '0', 'passed');
  release(account, true);
  expect(account.payableTokens).toBe(41_000);
});

it.each([
  // Each pass excuses a 24th of the 2,000 tokens that a lost check costs.
  { outcome: 'lost', count: 1, payable: 4_000 + 5 * 83 },
  { outcome: 'lost', count: 9, payable: 0 },
  { outcome: 'inconclusive', count: 5, payable: 10_000 },
  { outcome: 'inconclusive', count: 6, payable: 0 },
  { outcome: 'skipped', count: 6, payable: 11_000 },
] as const)(
  'pays $payable tokens after five passed checks and $count that are $outcome',
  ({ outcome, count, payable }) => {
    const { account, work } = island();
    work(5, 'passed');
    work(count, outcome);
    release(account, true);
    expect([account.payableTokens, forfeitedOf(account)]).toEqual([payable, 1_000 * (5 + count) - payable]);
  },
);

it.each([
  { distance: 0.2, forfeited: 40 },
  { distance: Number.POSITIVE_INFINITY, forfeited: 1_000 },
])('takes back the work that a gradient at a distance of $distance may have skipped', ({ distance, forfeited }) => {
  const { account, work } = island();
  work(5, 'passed');
  work(1);
  settle(account, '5', 'inconclusive', distance);
  release(account, true);
  expect(account.payableTokens).toBe(6_000 - forfeited);
});

it.each([
  { passes: 6, forfeited: 0 },
  { passes: 3, forfeited: 200 },
  { passes: 0, forfeited: 400 },
])(
  'charges $forfeited tokens for two mismatches like rounding if $passes later checks pass',
  ({ passes, forfeited }) => {
    const { account, work } = island();
    work(2);
    for (const id of ['0', '1']) settle(account, id, 'inconclusive', 1, 0.2);
    expect(forfeitedOf(account)).toBe(0);
    work(passes, 'passed');
    release(account, true);
    expect(account.payableTokens).toBe(1_000 * (2 + passes) - forfeited);
  },
);

it('keeps the pay of an unanswered check pending, and pays it once enough later checks have passed', () => {
  const { account, work } = island();
  work(2, 'lost');
  work(34, 'passed');
  release(account, false);
  expect([account.payableTokens, forfeitedOf(account)]).toEqual([32_000 - (4_000 - 34 * 83), 0]);
  work(15, 'passed');
  release(account, true);
  expect([account.payableTokens, forfeitedOf(account)]).toEqual([51_000, 0]);
});

it('lets passed checks excuse only once', () => {
  const { account, work } = island();
  work(3, 'passed');
  const forfeited = ['3', '4'].map((id) => {
    work(1);
    settle(account, id, 'inconclusive', 1, 0.2);
    release(account, true);
    return forfeitedOf(account);
  });
  expect(forfeited).toEqual([0, 200]);
});

it('does not forfeit the last period of a long job for its only check', () => {
  const { account, work } = island();
  work(32, 'passed');
  work(1, 'inconclusive');
  release(account, true);
  expect(account.payableTokens).toBe(33_000);
});

it('challenges an island like a new one when it returns after its last work was paid', () => {
  const { account, work } = island();
  work(40, 'passed');
  account.steps = 10_000;
  release(account, false);
  expect(account.steps).toBe(10_000);
  release(account, true);
  expect(account.steps).toBe(0);
});

it('stops merging an island that never answers, until it has passed checks again', () => {
  const { account, work } = island();
  work(8, 'lost');
  expect(isEvading(account)).toBe(true);
  work(1, 'passed');
  expect(isEvading(account)).toBe(false);
});

it('challenges an 8 B job of three days about 36 times a day, after a more frequent start', () => {
  const terms = { stepS: 8, runSteps: 32_400, answerBytes: 168e6, providerChance: 0.4 / 3 };
  const onDay = (day: number) =>
    [...Array(10_800).keys()].reduce((sum, i) => sum + stepChallengeChance({ ...terms, steps: day * 10_800 + i }), 0);
  expect(onDay(1)).toBeCloseTo(36, 0);
  expect(onDay(0)).toBeGreaterThan(45);
  expect(onDay(0)).toBeLessThan(55);
  // Crashing at each challenge saves 300 steps of 100 tokens in between.
  expect(forfeitOf(1 / 300, 100)).toBe(2 * 300 * 100);
});
