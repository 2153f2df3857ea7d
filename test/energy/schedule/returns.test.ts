import { describe, expect, it } from 'vitest';
import { criticalIslands, speedupOf } from '../../../src/energy/schedule/returns.ts';
import { gridPlanOf, type IslandEnergyOutlook, planRun, type RunGoal } from '../../../src/energy/schedule/run-plan.ts';
import { standbyEndMs } from '../../../src/energy/schedule/standby.ts';
import { HOUR_MS } from '../../../src/energy/series.ts';
import { gridPlanSchema, type IslandForecast } from '../../../src/exchange/protocol/forecast.ts';

/** The progress of a run, in the tokens that one island needs for the same loss. */
function progressAfter(islands: number, steps: number, tokensPerStep: number, isLora = false): number {
  let reached = 0;
  for (let step = 0; step < steps; step++)
    reached += tokensPerStep * speedupOf(islands, criticalIslands(reached, tokensPerStep, isLora));
  return reached;
}

it.each([
  [2, 0.91],
  [4, 0.8],
  [8, 0.52],
])('predicts the efficiency of %i islands that `bench scaling` measures in pretraining', (islands, measured) => {
  expect(Math.abs(progressAfter(islands, 2_048 / islands, 256) / (2_048 * 256) - measured)).toBeLessThan(0.02);
});

it('predicts the long LoRA run of `bench scaling`, and promises no more than the short ones reached', () => {
  const efficiency = (islands: number, steps: number) =>
    progressAfter(islands, steps / islands, 256, true) / (steps * 256);
  expect(Math.abs(efficiency(4, 4_096) - 0.616)).toBeLessThan(0.02);
  for (const [i, measured] of [0.924, 0.81, 0.654].entries()) expect(efficiency(2 << i, 1_024)).toBeLessThan(measured);
});

const START_MS = Date.UTC(2027, 0);
/** Tokens of one island in one hour. */
const HOUR = 20_000;

/** An island with full solar power, or else grid power at the given intensity or price. */
function islandOf(hours: readonly (number | 'sun')[], change: Partial<IslandForecast> = {}): IslandEnergyOutlook {
  const sun = hours.map((hour) => (hour === 'sun' ? 200 : 0));
  const values = hours.map((hour) => (hour === 'sun' ? 400 : hour));
  const forecast = {
    ...{ startS: START_MS / 1000, sunW: { low: sun, mid: sun, high: sun }, gridW: sun.map((w) => 200 - w) },
    ...{ intensityGPerKWh: values, pricePerKWh: values, mostW: 200, tokensPerWh: 100, ...change },
  };
  return { island: 'island', forecast, tokensPerWh: 100 };
}
const many = (count: number, island: IslandEnergyOutlook) => Array.from({ length: count }, () => island);

function planOf(
  islands: readonly IslandEnergyOutlook[],
  work: number,
  critical: number,
  change: Partial<RunGoal> = {},
) {
  const deadlineMs = START_MS + islands[0]!.forecast.gridW.length * HOUR_MS;
  const returns = { criticalIslands: critical, minIslands: 0 };
  const goal = { tokensLeft: work * HOUR, deadlineMs, objective: 'carbon', trust: 'mid', returns, ...change } as const;
  return planRun(goal, islands, START_MS);
}
const countsOf = ({ islands }: ReturnType<typeof planRun>): readonly number[] =>
  islands[0]!.standby!.map((_, hour) => islands.filter(({ standby }) => !standby![hour]).length);

describe('a plan that knows diminishing returns', () => {
  const sunny = islandOf(['sun', 'sun', 'sun', 'sun']);

  it('spreads the work over the hours, and puts the other islands on standby despite their solar power', () => {
    const plan = planOf(many(8, sunny), 8, 2);
    expect([countsOf(plan), plan.sunTokens, plan.gridTokens]).toEqual([[2, 2, 2, 2], 8 * HOUR, 0]);
    expect(plan.message).toMatch(/^2 of 8 islands train in this hour/);
  });

  it('prefers a clean grid hour to a crowded solar hour, until the run can use the crowd', () => {
    const islands = many(6, islandOf(['sun', 50]));
    // With 41 g/kWh added, the grid costs 2.2 times as much. At a critical batch of one, a second island adds a third.
    expect(countsOf(planOf(islands, 3, 1))).toEqual([2, 1]);
    expect(countsOf(planOf(islands, 3, 100))).toEqual([3, 0]);
  });

  it('raises the number of islands with the critical batch size, if waiting costs idle power', () => {
    const islands = many(16, islandOf(['sun', 'sun', 'sun', 'sun'], { idleW: 20 }));
    const now = (critical: number): number =>
      countsOf(planOf(islands, 1000, critical, { deadlineMs: START_MS + 1000 * HOUR_MS }))[0]!;
    // (1.6 + n) (n + critical) / n, the energy per progress, is least at n = √(1.6 × critical).
    expect([2.5, 10, 40].map(now)).toEqual([2, 4, 8]);
  });

  it('keeps enough islands to train the tokens within the step limit', () => {
    const returns = { criticalIslands: 1, minIslands: 4 };
    expect(countsOf(planOf(many(8, sunny), 8, 1, { returns }))).toEqual([4, 4, 0, 0]);
  });

  it('meets the deadline even when more islands add no progress, and reports one that it cannot meet', () => {
    expect(countsOf(planOf(many(3, sunny), 12, 0))).toEqual([3, 3, 3, 3]);
    const late = planOf(many(3, sunny), 13, 0);
    expect([late.rule, gridPlanOf(late, late.islands[0]!, 'carbon')]).toEqual(['energy', null]);
  });

  it('takes the most negative price first', () => {
    expect(countsOf(planOf([islandOf([0.2, -0.01, -0.05, 'sun'])], 1, 5, { objective: 'cost' }))).toEqual([0, 0, 1, 0]);
  });

  it('tells an island on standby when it is needed again, and expires', () => {
    const plan = planOf([islandOf([500, 500, 100, 500])], 1, 5);
    const told = gridPlanSchema.parse(gridPlanOf(plan, plan.islands[0]!, 'carbon'));
    const until = [-1, 0, 2, 3, 4].map((hour) => standbyEndMs(told, START_MS + hour * HOUR_MS));
    expect(until).toEqual([undefined, START_MS + 2 * HOUR_MS, undefined, START_MS + 4 * HOUR_MS, undefined]);
  });
});
