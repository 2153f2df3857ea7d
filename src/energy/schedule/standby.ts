import type { GridPlan } from '../../exchange/protocol/forecast.ts';

/** When the run's plan next needs an island that it pauses in this hour, even on solar power; otherwise undefined. */
export function standbyEndMs(plan: GridPlan | undefined, nowMs: number): number | undefined {
  if (plan?.standby === undefined) return undefined;
  const { startS, standby } = plan;
  const hour = Math.floor((nowMs / 1000 - startS) / 3600);
  if (standby[hour] !== true) return undefined;
  const next = standby.indexOf(false, hour);
  return 1000 * (startS + 3600 * (next < 0 ? standby.length : next));
}
