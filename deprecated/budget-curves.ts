import type { PlanIsland, Planned } from '../src/energy/schedule/types.ts';
import { HOUR_MS, type Series, seriesOf } from '../src/energy/series.ts';

/** Each island's planned energy for the next `hours` hours, in Wh per hour. NaN outside the plan. */
export function budgetCurves(
  islands: readonly PlanIsland[],
  plan: Planned,
  fromMs: number,
  hours = 24,
): readonly Series[] {
  return islands.map((island, i) => {
    const { startMs, stepMs, origin } = island.availableW.mid;
    const energyWh = plan.energyWh[i]!;
    const endMs = startMs + energyWh.length * stepMs;
    const values = new Float64Array(hours).map((_, hour) => {
      const beginMs = fromMs + hour * HOUR_MS;
      if (beginMs < startMs || beginMs + HOUR_MS > endMs) return Number.NaN;
      let sum = 0;
      for (let t = Math.floor((beginMs - startMs) / stepMs); startMs + t * stepMs < beginMs + HOUR_MS; t++) {
        const overlapMs =
          Math.min(beginMs + HOUR_MS, startMs + (t + 1) * stepMs) - Math.max(beginMs, startMs + t * stepMs);
        sum += (energyWh[t]! * overlapMs) / stepMs;
      }
      return sum;
    });
    return seriesOf(fromMs, HOUR_MS, values, { quality: origin.quality, method: `plan on ${origin.method}` });
  });
}
