import { describe, expect, it } from 'vitest';
import { scoresOf } from '../../../src/api/plan/choose.ts';
import { findPlan, groupOf, MEASURED_NUMBERS_PER_S, type Question } from '../../../src/api/plan/index.ts';
import { seededRandom } from '../../../src/util/random.ts';

interface Fleet {
  readonly parameters: number;
  readonly count: number;
  readonly uplinkMbitPerS: number;
  readonly deadlineS: number | undefined;
}

/** Tolerance for rounding errors. */
const EPSILON = 1e-9;

describe.each(['time', 'cost', 'carbon'] as const)('minimizing %s', (goal) => {
  const ask = ({ parameters, count, uplinkMbitPerS, deadlineS }: Fleet) => {
    const question: Question = {
      model: { parameters },
      until: { tokens: 20 * parameters },
      groups: [groupOf({ count, uplinkMbitPerS }, {}, 0)],
      host: { bitsPerS: 1e10, numbersPerS: MEASURED_NUMBERS_PER_S },
      goal,
      deadlineS,
    };
    const plan = findPlan(question)!;
    const [impossible, late, amount] = scoresOf(question, plan);
    return { plan, works: impossible + late === 0, amount };
  };

  it.each([1, 2, 3, 4])('more islands, a later deadline and a faster link never make it worse: fleet %d', (seed) => {
    const random = seededRandom(seed);
    const between = (low: number, high: number): number => low * (high / low) ** random.uniform();
    const fleet: Fleet = {
      parameters: between(1e8, 2e11),
      count: Math.ceil(between(2, 40)),
      uplinkMbitPerS: between(5, 5_000),
      deadlineS: undefined,
    };
    const deadlineS = ask(fleet).plan.calendarS * between(0.3, 1.2);
    const within = { ...fleet, deadlineS };
    const before = ask(within);
    for (const better of [
      { ...within, count: Math.ceil(within.count * between(1, 3)) },
      { ...within, deadlineS: 1.5 * deadlineS },
      { ...within, uplinkMbitPerS: 2 * within.uplinkMbitPerS },
    ]) {
      const after = ask(better);
      expect(Number(after.works)).toBeGreaterThanOrEqual(Number(before.works));
      if (after.works === before.works) expect(after.amount).toBeLessThanOrEqual(before.amount * (1 + EPSILON));
    }
  });
});
