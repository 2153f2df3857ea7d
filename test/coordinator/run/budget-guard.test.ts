import { expect, it } from 'vitest';
import { BudgetGuard } from '../../../src/coordinator/run/market/budget-guard.ts';
import type { LeaseView } from '../../../src/market/server/schema.ts';

/** A token costs one micro-credit at the promised speed, and at most two. The job has 10 rounds of 1,000 tokens. */
const TERMS = {
  provider: 'home',
  tokensPerS: 100,
  price: { perMTokensMicro: 2e6, perHourMicro: 0, maxPerHourMicro: 360_000 },
};

/** Trains until the guard stops the job. The provider bills only the first round before the end. */
async function train(budgetMicro: number, microPerToken = 1) {
  const warnings: string[] = [];
  let merges = 0;
  const now = () => ({ runStep: 10 * merges, nextMergeStep: 10 * merges + 10, tokensPerS: 100, merges });
  const guard = new BudgetGuard({ tokens: 10_000, steps: 100 }, { now }, (sentence) => warnings.push(sentence));
  guard.leftMicro = budgetMicro;
  for (const isAccepted = guard.canAfford(TERMS); isAccepted && merges < 10; merges++) {
    const tokens = 1_000 * Math.min(1, merges);
    const lease = { ...TERMS, tokens, billedMicro: microPerToken * tokens, standing: { state: 'active' } } as LeaseView;
    const settlement = { countReceipts: async () => true, unbilledTokens: () => 1_000 * merges - tokens };
    if (await guard.isExhausted(budgetMicro - lease.billedMicro, [lease], settlement, ['home'])) break;
  }
  return { merges, warnings };
}

it('a budget 10 % above the quote trains a job of under five minutes, without a warning', async () => {
  expect(await train(11_000)).toEqual({ merges: 10, warnings: [] });
});

it('twice the quote suffices on a machine of half the promised speed', async () => {
  expect(await train(20_000, 2)).toEqual({ merges: 10, warnings: [] });
});

it('a ninth of the quote is warned of once, and trains what it pays for', async () => {
  expect(await train(1_111)).toEqual({
    merges: 1,
    warnings: [expect.stringContaining('about 11 %'), expect.stringContaining('do not pay for the next round')],
  });
});

it.each([
  [999, 1, 0],
  [4_500, 1, 4],
  [11_000, 2, 5],
])(
  'a budget of %i at %i per token stops after %i rounds, although they are billed later',
  async (budgetMicro, microPerToken, merges) => {
    expect(await train(budgetMicro, microPerToken)).toMatchObject({ merges });
  },
);

it('frees its machines as soon as a round is too expensive on each of them', async () => {
  const now = () => ({ runStep: 0, nextMergeStep: 10, tokensPerS: 100, merges: 0 });
  const guard = new BudgetGuard({ tokens: 10_000, steps: 100 }, { now }, () => {});
  guard.leftMicro = 999;
  const isExhausted = (leftMicro: number) => guard.isExhausted(leftMicro, [], undefined, ['home', 'lab']);
  guard.canAfford(TERMS);
  expect(await isExhausted(999)).toBe(false);
  guard.canAfford({ ...TERMS, provider: 'lab' });
  expect(await isExhausted(999)).toBe(true);
  expect(await isExhausted(1_000)).toBe(false);
});
