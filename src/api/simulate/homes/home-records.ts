import { z } from 'zod';
import { type BySource, type EnergyInterval, reportOf } from '../../../energy/accounting/index.ts';
import { importWh } from '../../../energy/home/index.ts';
import type { HomeSpan } from './home.ts';

/** One line of `day.jsonl`: 15 minutes of a simulated home. Powers are means. Emissions are in `energy.jsonl`. */

export const homeRecordSchema = z.object({
  fromMs: z.number(),
  toMs: z.number(),
  pvW: z.number(),
  loadW: z.number(),
  batteryPercent: z.number().nullable(),
  /** Training energy by source. */
  computeWh: z.object({ pv: z.number(), battery: z.number(), grid: z.number() }),
  importWh: z.number(),
  exportWh: z.number(),
  curtailedWh: z.number(),
  /** Mean grid carbon intensity; absent in records of earlier versions. */
  intensityGPerKWh: z.number().optional(),
  /** The status reason that applied for the longest time. */
  reason: z.string(),
  starts: z.int(),
});
export type HomeRecord = z.output<typeof homeRecordSchema>;

const QUARTER_MS = 15 * 60_000;

/** Aggregates a home's simulation steps into 15-minute records. */
export class HomeRecorder {
  readonly #emit: (record: HomeRecord) => void;
  #open: { record: HomeRecord; ms: number; reasons: Map<string, number> } | undefined;

  constructor(emit: (record: HomeRecord) => void) {
    this.#emit = emit;
  }

  add(
    { fromMs, toMs, pvW, loadW, flows }: HomeSpan,
    now: {
      readonly batteryPercent: number | undefined;
      readonly intensityGPerKWh: number;
      readonly reason: string;
      readonly started: boolean;
    },
  ): void {
    const quarter = Math.floor(fromMs / QUARTER_MS);
    if (this.#open !== undefined && Math.floor(this.#open.record.fromMs / QUARTER_MS) !== quarter) this.flush();
    this.#open ??= { record: emptyRecord(fromMs), ms: 0, reasons: new Map() };
    const { record, reasons } = this.#open;
    const ms = toMs - fromMs;
    const before = this.#open.ms;
    const mean = (old: number, value: number): number => (old * before + value * ms) / (before + ms);
    this.#open.ms += ms;
    reasons.set(now.reason, (reasons.get(now.reason) ?? 0) + ms);
    this.#open.record = {
      ...record,
      toMs,
      pvW: mean(record.pvW, pvW),
      loadW: mean(record.loadW, loadW),
      batteryPercent: now.batteryPercent ?? null,
      computeWh: {
        pv: record.computeWh.pv + flows.pvToComputeWh,
        battery: record.computeWh.battery + flows.batteryToComputeWh,
        grid: record.computeWh.grid + flows.gridToComputeWh,
      },
      importWh: record.importWh + importWh(flows),
      exportWh: record.exportWh + flows.pvToGridWh,
      curtailedWh: record.curtailedWh + flows.curtailedWh,
      intensityGPerKWh: mean(record.intensityGPerKWh ?? 0, now.intensityGPerKWh),
      reason: [...reasons].reduce((most, each) => (each[1] > most[1] ? each : most))[0],
      starts: record.starts + (now.started ? 1 : 0),
    };
  }

  flush(): void {
    if (this.#open !== undefined) this.#emit(this.#open.record);
    this.#open = undefined;
  }
}

const emptyRecord = (fromMs: number): HomeRecord => ({
  fromMs,
  toMs: fromMs,
  pvW: 0,
  loadW: 0,
  batteryPercent: null,
  computeWh: { pv: 0, battery: 0, grid: 0 },
  importWh: 0,
  exportWh: 0,
  curtailedWh: 0,
  reason: '',
  starts: 0,
});

/** A home's totals over a whole run. */
export interface HomeTotals {
  readonly home: string;
  readonly hours: number;
  readonly trainedHours: number;
  readonly starts: number;
  readonly computeWh: BySource;
  /** Attributional emissions: each Wh counts by its source, and battery energy by the source that charged it. */
  readonly attributionalG: number;
  /** Counterfactual emissions: those of the extra grid import that training caused. */
  readonly counterfactualG: number;
  readonly extraImportWh: number;
  /** How much less charge the battery has at the end than without training, which may cause later import. */
  readonly storedDebtWh: number;
  /** Energy that would otherwise have been curtailed. */
  readonly usedSpillWh: number;
}

/** @param intervals the home's energy log for the same period */
export function totalsOf(
  home: string,
  records: readonly HomeRecord[],
  intervals: readonly EnergyInterval[],
): HomeTotals {
  const sum = (of: (record: HomeRecord) => number): number => records.reduce((total, record) => total + of(record), 0);
  const used = (record: HomeRecord): number => record.computeWh.pv + record.computeWh.battery + record.computeWh.grid;
  const { computeWh, totalG, counterfactual } = reportOf(intervals);
  return {
    home,
    hours: sum(({ fromMs, toMs }) => toMs - fromMs) / 3_600_000,
    trainedHours: sum((r) => (used(r) > 0 ? r.toMs - r.fromMs : 0)) / 3_600_000,
    starts: sum(({ starts }) => starts),
    computeWh,
    attributionalG: totalG,
    counterfactualG: counterfactual.averageG,
    extraImportWh: counterfactual.extraImportWh,
    storedDebtWh: counterfactual.storedDebtWh,
    usedSpillWh: counterfactual.usedSpillWh,
  };
}
