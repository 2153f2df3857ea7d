import { expect, it } from 'vitest';
import { z } from 'zod';
import { shareOf } from '../../../src/energy/policy/plan-forecast.ts';
import { policySchema } from '../../../src/energy/policy/policy-schema.ts';
import { planRun } from '../../../src/energy/schedule/run-plan.ts';
import { HOUR_MS, seriesOf } from '../../../src/energy/series.ts';
import { islandForecastSchema } from '../../../src/exchange/protocol/forecast.ts';

it('prices in dong reach the plan, in a message that a released coordinator accepts', () => {
  const nowMs = Date.UTC(2026, 5, 16, 10);
  const share = shareOf(
    {
      power: { computeW: 40, loadW: 100, gridW: 140 },
      reservePercent: 0,
      isGridConnected: true,
      machine: { idleW: 40, leastW: 150, mostW: 200 },
      dataThisMonthBytes: 0,
      signals: [],
      override: null,
    },
    { pricePerKWh: seriesOf(nowMs, HOUR_MS, [3_100, 1_800, 2_500], { quality: 'assumed', method: 'test' }) },
    { policy: policySchema.parse({ mode: 'always' }), timeZone: 'Asia/Ho_Chi_Minh' },
    nowMs,
  );
  const forecast = islandForecastSchema.parse({ ...share, tokensPerWh: 100 });
  const released = z.array(z.number().min(-1_000).max(1_000).nullable());
  expect(released.safeParse(forecast.pricePerKWh).success).toBe(true);
  const goal = { tokensLeft: 20_000, deadlineMs: nowMs + 3 * HOUR_MS, objective: 'cost', trust: 'mid' } as const;
  const plan = planRun(goal, [{ island: 'a', forecast, tokensPerWh: 100 }], nowMs);
  expect(plan.islands[0]!.gridWh.map(Math.round)).toEqual([0, 200, 0]);
});
