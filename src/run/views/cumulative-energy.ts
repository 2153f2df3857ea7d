import { type EnergyInterval, totalOf } from '../../energy/accounting/index.ts';

/** The energy series of a run. Each is cumulative. */
export const ENERGY_SERIES = [
  'energyWh',
  'sunWh',
  'batteryWh',
  'gridWh',
  'unallocatedWh',
  'attributionalG',
  'counterfactualG',
] as const;
export type EnergySums = Readonly<Record<(typeof ENERGY_SERIES)[number], number>>;

const sumsOf = ({ computeWh, attributionalG, counterfactual }: EnergyInterval): EnergySums => ({
  energyWh: totalOf(computeWh),
  sunWh: computeWh.pv,
  batteryWh: computeWh.battery,
  gridWh: computeWh.grid,
  unallocatedWh: computeWh.unallocated,
  attributionalG: totalOf(attributionalG),
  counterfactualG: counterfactual.averageG,
});

/**
 * Cumulative energy and emissions at each time, interpolated linearly within an interval.
 * @param intervals one home's energy log, oldest first
 * @param momentsMs times in ascending order
 */
export function cumulativeEnergy(
  intervals: readonly EnergyInterval[],
  momentsMs: readonly number[],
): readonly EnergySums[] {
  const before: Record<string, number> = Object.fromEntries(ENERGY_SERIES.map((name) => [name, 0]));
  let next = 0;
  return momentsMs.map((atMs) => {
    for (; next < intervals.length && intervals[next]!.endMs <= atMs; next++) {
      const own = sumsOf(intervals[next]!);
      for (const name of ENERGY_SERIES) before[name]! += own[name];
    }
    const open = intervals[next];
    const share = open === undefined ? 0 : Math.max(0, (atMs - open.startMs) / (open.endMs - open.startMs));
    const part = open === undefined || share === 0 ? undefined : sumsOf(open);
    return Object.fromEntries(
      ENERGY_SERIES.map((name) => [name, before[name]! + share * (part?.[name] ?? 0)]),
    ) as unknown as EnergySums;
  });
}
