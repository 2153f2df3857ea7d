import { z } from 'zod';

/**
 * An island's energy report: cumulative totals since it joined the run, so duplicate or lost messages are harmless. For
 * privacy it contains no timestamps, meter readings or household consumption.
 */

const amount = z.number().min(0).max(1e12);
const change = z.number().min(-1e12).max(1e12);

/** Totals of one energy account of one island. Energy is in Wh, emissions in gCO2e. */
export const energyTotalsSchema = z.object({
  /** Seconds covered by accounting, and the part of them in which the machine drew power. */
  coveredS: amount,
  drawingS: amount,
  /** Tokens or examples trained in that time. */
  tokens: z.int().min(0),
  /** The machine's consumption by physical source; `unallocated` has no known source. */
  computeWh: z.object({ pv: amount, battery: amount, grid: amount, unallocated: amount }),
  /** The same energy by data quality. Each interval counts with the quality of its worst input. */
  qualityWh: z.object({ measured: amount, modelled: amount, assumed: amount }),
  /** Location-based emissions, using the grid's average carbon intensity. */
  attributionalG: amount,
  /** Differences from the same home without training. The first five add up to the machine's consumption. */
  counterfactual: z.object({
    extraImportWh: change,
    lostExportWh: change,
    usedSpillWh: change,
    fromBatteryWh: change,
    fromHouseholdWh: change,
    /** Extra grid import × the grid's average carbon intensity. */
    averageG: change,
    /** How much less charge the home's battery has now because of training; not cumulative. */
    storedDebtWh: change,
  }),
  /** Marginal emissions, for intervals with a known marginal intensity. Never added to the average figures. */
  marginal: z.object({ extraImportWh: change, g: change, lostExportG: change }),
  /**
   * The consumption with a known marginal rate, its emissions at that rate, and the part of them that curtailed solar
   * power avoids. Absent without that signal, and in reports of earlier versions.
   */
  atMarginal: z.object({ wh: amount, grossG: amount, curtailedG: change }).exactOptional(),
  /** Market-based emissions, for energy covered by a supply contract. */
  market: z.object({ wh: amount, g: amount }),
  /** Cost of grid energy by currency (ISO 4217). Prices may be negative. */
  cost: z.array(z.object({ currency: z.string().regex(/^[A-Z]{3}$/), wh: amount, amount: change })).max(4),
  /** Embodied emissions, prorated over the time the machine drew power; null if the owner has not configured them. */
  embodiedG: amount.nullable(),
});
export type EnergyTotals = z.output<typeof energyTotalsSchema>;

const share = z.number().min(0).max(1);
const rate = z.number().min(0).max(5_000);

/** The expected sources and rates of energy that an island has logged but not yet reported. */
export const unreportedEnergySchema = z.object({
  pvShare: share,
  batteryShare: share,
  gridShare: share,
  /** Location-based. */
  gPerKWh: rate,
  /** The share with a known marginal rate, and that rate. */
  marginalShare: share,
  marginalGPerKWh: rate,
});
export type UnreportedEnergy = z.output<typeof unreportedEnergySchema>;

export const energyReportSchema = z.object({
  /** A random id of the island's energy log. An island that loses its state files starts a new log. */
  account: z.string().regex(/^[a-z0-9]{8,32}$/),
  totals: energyTotalsSchema,
});
export type EnergyReportMessage = z.output<typeof energyReportSchema>;
