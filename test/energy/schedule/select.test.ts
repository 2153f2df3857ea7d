import { describe, expect, it } from 'vitest';
import { kthLargest, marginalPriceBracket, planGreedy } from '../../../src/energy/schedule/greedy.ts';
import type { PlanIsland, PlanJob, Planned } from '../../../src/energy/schedule/types.ts';
import { HOUR_MS } from '../../../src/energy/series.ts';
import { islandOf, randomIslands, reachOf, seeded } from './islands.ts';

/** Hard inputs for selection: spread out, many duplicates, all equal, and one extreme outlier. */
const KINDS: Record<string, (random: () => number, k: number) => number> = {
  spread: (random) => random() * 700 - 50,
  few: (random) => Math.floor(random() * 4),
  same: () => 3,
  outlier: (random, k) => (k === 0 ? 1e15 : random()),
};

describe.each(Object.entries(KINDS))('values: %s', (_, value) => {
  it('the k-th largest is that of the sorted values', () => {
    const random = seeded(3);
    for (const count of [1, 2, 3, 17, 500]) {
      const values = Float64Array.from({ length: count }, (_, k) => value(random, k));
      const sorted = values.toSorted((a, b) => b - a);
      for (const k of new Set([1, Math.ceil(count / 3), count]))
        expect(kthLargest(values.slice(), k)).toBe(sorted[k - 1]);
    }
  });

  it('the price bracket contains the marginal price, and is narrow', () => {
    const random = seeded(4);
    for (const count of [1, 10, 3000]) {
      const price = Float64Array.from({ length: count }, (_, k) => value(random, k));
      const amount = Float64Array.from({ length: count }, () => random());
      const order = [...price.keys()].sort((a, b) => price[a]! - price[b]!);
      const all = amount.reduce((a, b) => a + b, 0);
      for (const share of [0.001, 0.3, 0.999]) {
        let left = share * all;
        const edge = order.find((k) => {
          left -= amount[k]!;
          return left <= 0;
        })!;
        const { below, upTo } = marginalPriceBracket(price, amount, share * all);
        expect([below <= price[edge]!, price[edge]! <= upTo]).toEqual([true, true]);
        // The caller sorts the slots inside. No bracket can separate slots of equal price.
        const others = price.filter((its) => below <= its && its <= upTo && its !== price[edge]);
        // Otherwise the search ends after four rounds, each of which keeps two of 4,096 buckets.
        const minWidth = (Math.max(...price) - Math.min(...price)) / 2048 ** 4;
        if (others.length > 256) expect(upTo - below).toBeLessThanOrEqual(minWidth);
      }
    }
  });
});

/** The cost of the cheapest slots overall, which a plan without limits must match. */
function cheapest(islands: readonly PlanIsland[], tokens: number): number {
  const slots = islands.flatMap(({ availableW, intensityGPerKWh, tokensPerWh, minW, maxW }) =>
    [...availableW.mid.values].flatMap((w, t) =>
      w < minW ? [] : [{ made: Math.min(w, maxW) * tokensPerWh, grams: intensityGPerKWh[t]! / 1000 / tokensPerWh }],
    ),
  );
  let [left, total] = [tokens, 0];
  for (const { made, grams } of slots.sort((a, b) => a.grams - b.grams)) {
    total += Math.min(left, made) * grams;
    left -= Math.min(left, made);
  }
  return total;
}

it('without participation limits, a plan costs exactly as much as the cheapest slots', () => {
  for (let seed = 1; seed <= 20; seed++) {
    const islands = [
      ...randomIslands(seed * 20, 24, seed),
      // One island with a flat price, and one far more expensive than all others.
      islandOf('flat', Array(24).fill(300), Array(24).fill(100)),
      islandOf('dear', Array(24).fill(300), Array(24).fill(1e9)),
    ];
    for (const share of [0.01, 0.5, 0.97]) {
      const tokens = reachOf(islands) * share;
      const job: PlanJob = { tokens, deadlineMs: 24 * HOUR_MS, objective: 'carbon' };
      const plan = planGreedy(islands, job) as Planned;
      const due = cheapest(islands, tokens);
      expect(Math.abs(plan.total / due - 1)).toBeLessThan(1e-9);
      expect(Math.abs(plan.tokens / tokens - 1)).toBeLessThan(1e-9);
    }
  }
});
