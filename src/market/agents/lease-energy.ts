import type { IslandShare } from '../../coordinator/features/energy/run-energy.ts';
import { sourceShares } from '../../coordinator/report/energy-text.ts';
import { gramsCO2e, watthours } from '../../util/format.ts';
import type { LeaseEnergy } from '../core/model/terms.ts';

/** An island's energy use and emissions, for the receipt of its lease. */

interface IslandEnergy {
  readonly island: string;
  readonly energy?: IslandShare | undefined;
}

export const energyByIsland = (islands: readonly IslandEnergy[]): ReadonlyMap<string, LeaseEnergy> =>
  new Map(
    islands.flatMap(({ island, energy }) =>
      energy === undefined ? [] : [[island, { computeWh: energy.computeWh, gCO2e: energy.attributionalG }] as const],
    ),
  );

export const sumOfEnergy = (a: LeaseEnergy, b: LeaseEnergy): LeaseEnergy => ({
  computeWh: {
    pv: a.computeWh.pv + b.computeWh.pv,
    battery: a.computeWh.battery + b.computeWh.battery,
    grid: a.computeWh.grid + b.computeWh.grid,
    unallocated: a.computeWh.unallocated + b.computeWh.unallocated,
  },
  gCO2e: a.gCO2e + b.gCO2e,
});

const totalWh = ({ computeWh }: LeaseEnergy): number => Object.values(computeWh).reduce((sum, wh) => sum + wh, 0);

/** Formats the energy suffix of a receipt line: `  1.2 kWh (sun 80 %, grid 20 %)  34 gCO2e location-based`. */
export const describeLeaseEnergy = (energy: LeaseEnergy | null): string =>
  energy === null
    ? ''
    : `  ${watthours(totalWh(energy))} (${sourceShares({ ...energy, totalWh: totalWh(energy) })})  ${gramsCO2e(energy.gCO2e)} location-based`;
