import { z } from 'zod';
import { marginalTotalG } from '../../../energy/accounting/emissions.ts';
import {
  drawnWh,
  estimateEnergy,
  NO_TOTALS,
  networkEnergy,
  SUSTAINABLE_WEB_DESIGN,
  sumOfTotals,
} from '../../../energy/accounting/index.ts';
import type { EnergyTotals, UnreportedEnergy } from '../../../exchange/protocol/energy.ts';
import type { Progress } from '../../../exchange/protocol/messages.ts';
import { islandTotals } from '../../core/feature-state/energy-state.ts';
import { totalProgress } from '../../core/membership/membership.ts';
import type { Island } from '../../core/state.ts';

/**
 * A run's energy use and emissions. Figures come from the islands' energy logs, or else are estimated from CPU seconds
 * (`assumed`), and include the coordinator and the network. Average and marginal, location-based and market-based
 * emissions are reported separately and never added.
 */

const amount = z.number();
const bySource = z.object({ pv: amount, battery: amount, grid: amount, unallocated: amount });
const byQuality = z.object({ measured: amount, modelled: amount, assumed: amount });

/** In Wh and gCO2e. Each breakdown sums to `totalWh`; estimates count as `unallocated` and `assumed`. */
const shareFields = {
  totalWh: amount,
  /** The part of `totalWh` that no energy log covers. */
  estimatedWh: amount,
  /** The part of `estimatedWh` that islands have logged, but not yet reported by source. Absent if there is none. */
  unreportedWh: amount.optional(),
  computeWh: bySource,
  qualityWh: byQuality,
  /** Location-based emissions in gCO2e, at the grid's average carbon intensity. */
  attributionalG: amount,
  /** Marginal emissions of all the energy, if the machines have that signal. Read both with `emissionsOf`. */
  marginalG: amount.optional(),
  /** Emissions that the run caused, at average intensity. Excludes the network, whose share is unknown. */
  counterfactualG: amount,
  /** Marginal emissions of the changes at the grid connection, where a marginal intensity is known. */
  marginal: z.object({ extraImportWh: amount, g: amount, lostExportG: amount }),
  market: z.object({ wh: amount, g: amount }),
  cost: z.array(z.object({ currency: z.string(), wh: amount, amount })),
  /** Embodied emissions of the hardware, prorated over training time; null if no owner reports them. */
  embodiedG: amount.nullable(),
  /** Energy drawn from batteries that will cause grid import later. */
  storedDebtWh: amount,
};

export const islandShareSchema = z.object({
  ...shareFields,
  /** The time covered by the island's energy log; 0 without one. */
  coveredS: amount,
  /** Why the island's latest energy report was rejected. */
  refused: z.string().nullable(),
});
export type IslandShare = z.output<typeof islandShareSchema>;

export const runEnergySchema = z.object({
  ...shareFields,
  parts: z.object({ islandsWh: amount, coordinatorWh: amount, networkWh: amount }),
  /** Islands that have trained, those with an energy log, and those that report embodied emissions. */
  islands: z.int(),
  withBooks: z.int(),
  withEmbodied: z.int(),
});
export type RunEnergy = z.output<typeof runEnergySchema>;

/** Fallback factors from the run file's `energy` section. */
export interface EnergyFactors {
  readonly wattsPerCore: number;
  readonly intensityGPerKWh: number;
}

export interface RunUsage {
  readonly islands: Iterable<Worker>;
  readonly coordinatorCpuS: number;
  /** Excludes traffic between processes on one machine. */
  readonly networkBytes: number;
}

type Worker = Pick<Island, 'progress' | 'past' | 'energy'>;

/** An island's energy use: its energy log, plus an estimate from CPU seconds for work that the log does not cover. */
export function islandShare(island: Worker, factors: EnergyFactors): IslandShare {
  const logged = island.energy === undefined ? NO_TOTALS : islandTotals(island.energy);
  const { cpuS, unreportedWh, described } = outsideReports(island, logged);
  const estimated = outsideTotals(cpuS, unreportedWh, described, factors);
  return {
    ...shareOf(sumOfTotals(estimated, logged), factors),
    estimatedWh: drawnWh(estimated),
    ...(unreportedWh > 0 ? { unreportedWh } : {}),
    coveredS: logged.coveredS,
    refused: island.energy?.refused?.reason ?? null,
  };
}

/** Smaller differences between an island's running total and its report are rounding errors. */
const MIN_UNREPORTED_WH = 1e-6;
/** The power limit of a report from a process (`reports.ts`), and the time allowed beyond the island's counters. */
const MAX_W = 20_000;
const SLACK_S = 900;

/**
 * The energy that an island has used beyond its reports: by its own running total if it sends one, else as CPU seconds.
 */
function outsideReports(
  island: Worker,
  logged: EnergyTotals,
): { readonly cpuS: number; readonly unreportedWh: number; readonly described?: EnergyTotals } {
  const progress = totalProgress(island);
  if (progress?.loggedWh === undefined) return { cpuS: unloggedCpuS(progress, logged), unreportedWh: 0 };
  const { loggedWh, computeS, exchangeS, evaluateS, waitS } = progress;
  const maxWh = (MAX_W * (computeS + exchangeS + evaluateS + waitS + SLACK_S)) / 3_600;
  const unreportedWh = Math.min(loggedWh, maxWh) - drawnWh(island.energy?.accounts.at(-1)?.totals ?? NO_TOTALS);
  if (unreportedWh < MIN_UNREPORTED_WH) return { cpuS: 0, unreportedWh: 0 };
  return {
    cpuS: 0,
    unreportedWh,
    ...(progress.unreported && { described: asDescribed(unreportedWh, progress.unreported) }),
  };
}

/** Unreported energy by the sources and rates that its island expects, so that a lost report changes little. */
function asDescribed(wh: number, expected: UnreportedEnergy): EnergyTotals {
  const { pvShare, batteryShare, gridShare, gPerKWh, marginalShare, marginalGPerKWh } = expected;
  const unitWh = wh / Math.max(1, pvShare + batteryShare + gridShare);
  const [pv, battery, grid] = [pvShare * unitWh, batteryShare * unitWh, gridShare * unitWh];
  const restWh = wh - pv - battery - grid;
  const marginalWh = marginalShare * wh;
  return {
    ...assumedFromGrid(wh, (wh / 1000) * gPerKWh),
    computeWh: { pv, battery, grid, unallocated: restWh < MIN_UNREPORTED_WH ? 0 : restWh },
    atMarginal: { wh: marginalWh, grossG: (marginalWh / 1000) * marginalGPerKWh, curtailedG: 0 },
  };
}

/** @param described the part of `unreportedWh` that islands have described */
function outsideTotals(
  cpuS: number,
  unreportedWh: number,
  described: EnergyTotals | undefined,
  factors: EnergyFactors,
) {
  if (described === undefined) return estimateOf(cpuS, factors, unreportedWh);
  const restWh = unreportedWh - drawnWh(described);
  return sumOfTotals(estimateOf(cpuS, factors, restWh < MIN_UNREPORTED_WH ? 0 : restWh), described);
}

/** CPU seconds of the work that the energy log does not cover yet. */
function unloggedCpuS(progress: Progress | null, logged: EnergyTotals): number {
  if (progress === null) return 0;
  const { computeS, exchangeS, evaluateS, cpuS } = progress;
  const busyS = computeS + exchangeS + evaluateS;
  if (logged.drawingS === 0) return cpuS;
  return busyS > logged.drawingS ? cpuS * (1 - logged.drawingS / busyS) : 0;
}

/** Estimates energy from CPU seconds, adds `moreWh`, and assumes that all of it came from the grid. */
function estimateOf(cpuS: number, { wattsPerCore, intensityGPerKWh }: EnergyFactors, moreWh = 0): EnergyTotals {
  const { energyWh, gCO2e } = estimateEnergy(cpuS, wattsPerCore, intensityGPerKWh);
  return assumedFromGrid(energyWh + moreWh, gCO2e + (moreWh / 1000) * intensityGPerKWh);
}

export const assumedFromGrid = (energyWh: number, gCO2e: number): EnergyTotals =>
  assumed(energyWh, gCO2e, { ...NO_TOTALS.counterfactual, extraImportWh: energyWh, averageG: gCO2e });

const assumed = (wh: number, g: number, counterfactual: EnergyTotals['counterfactual']): EnergyTotals => ({
  ...NO_TOTALS,
  computeWh: { ...NO_TOTALS.computeWh, unallocated: wh },
  qualityWh: { ...NO_TOTALS.qualityWh, assumed: wh },
  attributionalG: g,
  counterfactual,
});

export function runEnergy(used: RunUsage, factors: EnergyFactors): RunEnergy {
  return withHost(islandsEnergy(used.islands), used, factors);
}

/** The islands' total, without the coordinator and the network. */
export interface IslandsEnergy {
  readonly books: EnergyTotals;
  /** CPU seconds that no energy log covers. */
  readonly outsideCpuS: number;
  readonly unreportedWh?: number;
  /** The part of `unreportedWh` that islands have described. */
  readonly described?: EnergyTotals | undefined;
  readonly storedDebtWh: number;
  readonly islands: number;
  readonly withBooks: number;
  readonly withEmbodied: number;
}

export function islandsEnergy(all: Iterable<Worker>): IslandsEnergy {
  let logged = NO_TOTALS;
  let described: EnergyTotals | undefined;
  let [outsideCpuS, unreportedWh, storedDebtWh, islands, withBooks, withEmbodied] = [0, 0, 0, 0, 0, 0];
  for (const island of all) {
    const progress = totalProgress(island);
    const own = island.energy === undefined ? NO_TOTALS : islandTotals(island.energy);
    const outside = outsideReports(island, own);
    outsideCpuS += outside.cpuS;
    unreportedWh += outside.unreportedWh;
    if (outside.described !== undefined) described = sumOfTotals(described ?? NO_TOTALS, outside.described);
    if (own !== NO_TOTALS) {
      logged = sumOfTotals(logged, own);
      storedDebtWh += own.counterfactual.storedDebtWh;
    }
    const drawn = drawnWh(own);
    if ((progress?.tokens ?? 0) === 0 && drawn === 0) continue;
    islands++;
    if (drawn > 0) withBooks++;
    if (own.embodiedG !== null) withEmbodied++;
  }
  return { books: logged, outsideCpuS, unreportedWh, described, storedDebtWh, islands, withBooks, withEmbodied };
}

export function withHost(
  { books: logged, outsideCpuS, unreportedWh = 0, described, storedDebtWh, ...counts }: IslandsEnergy,
  { coordinatorCpuS, networkBytes }: Omit<RunUsage, 'islands'>,
  factors: EnergyFactors,
): RunEnergy {
  const estimated = outsideTotals(outsideCpuS, unreportedWh, described, factors);
  const coordinator = estimateOf(coordinatorCpuS, factors);
  const { wh: networkWh } = networkEnergy(networkBytes, SUSTAINABLE_WEB_DESIGN);
  // Networks draw nearly the same power with or without this traffic, so its counterfactual share is zero.
  const network = assumed(networkWh, (networkWh / 1000) * factors.intensityGPerKWh, NO_TOTALS.counterfactual);
  const coordinatorWh = drawnWh(coordinator);
  return {
    ...shareOf([estimated, coordinator, network].reduce(sumOfTotals, logged), factors, coordinatorWh + networkWh),
    storedDebtWh,
    estimatedWh: drawnWh(estimated) + coordinatorWh + networkWh,
    ...(unreportedWh > 0 ? { unreportedWh } : {}),
    parts: { islandsWh: drawnWh(logged) + drawnWh(estimated), coordinatorWh, networkWh },
    ...counts,
  };
}

function shareOf(all: EnergyTotals, { intensityGPerKWh }: EnergyFactors, hostWh = 0) {
  const { computeWh, qualityWh, attributionalG, counterfactual, marginal, market, cost, embodiedG } = all;
  const totalWh = drawnWh(all);
  const marginalG = marginalTotalG(all.atMarginal, totalWh - hostWh, totalWh, intensityGPerKWh);
  return {
    totalWh,
    computeWh,
    qualityWh,
    attributionalG,
    ...(marginalG !== undefined && { marginalG }),
    counterfactualG: counterfactual.averageG,
    marginal,
    market,
    cost,
    embodiedG,
    storedDebtWh: counterfactual.storedDebtWh,
  };
}
