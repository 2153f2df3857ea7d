import { NO_TOTALS, type StoredCarbon } from '../../energy/accounting/index.ts';
import { emptyFlows, type FlowsBuffer } from '../../energy/home/index.ts';
import { HOUR_MS } from '../../energy/series.ts';
import { emptyFleetTotals, type FleetTotals } from '../../energy/simulate/fleet-totals.ts';
import type { EnergyTotals } from '../../protocol/energy.ts';
import { type ExplainedStatus, explainedStatus } from '../../protocol/status.ts';
import type { IslandHome } from '../world/living-home.ts';
import type { HomeYear } from './home-year.ts';

/** Below it, a battery holds what it would without training. */
const SETTLED_WH = 1;
/** A battery that would be fuller without training causes import after it: so long at most. */
const AFTER_HOURS = 60 * 24;

const NO_SUN = explainedStatus('away', 'no-sun', 'Its home has no energy to spare.');
const HAD_ITS_TURN = explainedStatus('away', 'rests-between-starts', 'It has taken part; others have their turn.');

/** One home of many. Its own hours are counted from when it is asked to train until its battery holds again what it would hold anyway. */
export class CrowdHome implements IslandHome {
  readonly #year: HomeYear;
  readonly #startMs: number;
  readonly #books: FleetTotals = emptyFleetTotals();
  /** Of its own; undefined while it is as any other of its kind. */
  #flows: FlowsBuffer | undefined;
  #stored: StoredCarbon = { energyWh: 0, grams: 0 };
  /** The hour that begins. */
  #hour = 0;
  #computedMs = 0;
  #allowedW = 0;
  /** Whether it is asked to train. */
  isAsked = false;

  constructor(year: HomeYear, startMs: number) {
    this.#year = year;
    this.#startMs = startMs;
  }

  live(nowMs: number, computedMs: number): void {
    const hour = Math.floor((nowMs - this.#startMs) / HOUR_MS);
    const busyMs = computedMs - this.#computedMs;
    this.#computedMs = computedMs;
    if (busyMs > 0) this.#train(hour, busyMs);
    this.#passUntil(hour);
    this.#allowedW =
      this.#flows === undefined ? this.#year.allowedW[hour % this.#year.allowedW.length]! : this.#own(hour);
  }

  #own(hour: number): number {
    return this.#year.allowedAt(hour, this.#flows!.energyWh, this.#allowedW > 0);
  }

  /** The time in steps is spread over the hours since the last look, at the power that was allowed then. */
  #train(untilHour: number, busyMs: number): void {
    const hours = Math.max(1, untilHour - this.#hour);
    const computeW = (this.#allowedW * busyMs) / (hours * HOUR_MS);
    for (let i = 0; i < hours; i++) this.#pass(computeW);
  }

  /** Without training: nothing is to be computed any more once its battery is as in all the others. */
  #passUntil(hour: number): void {
    while (this.#flows !== undefined && this.#hour < hour) {
      this.#pass(0);
      if (Math.abs(this.#flows.energyWh - this.#year.restingAt(this.#hour).energyWh) < SETTLED_WH)
        this.#flows = undefined;
    }
    this.#hour = Math.max(this.#hour, hour);
  }

  #pass(computeW: number): void {
    if (this.#flows === undefined) {
      this.#stored = this.#year.restingAt(this.#hour);
      this.#flows = emptyFlows(this.#stored.energyWh);
    }
    this.#year.pass(this.#hour, computeW, this.#flows);
    this.#stored = this.#year.book(this.#books, this.#hour, this.#stored, this.#flows);
    this.#hour++;
  }

  get rest(): ExplainedStatus | null {
    if (!this.isAsked) return HAD_ITS_TURN;
    return this.#allowedW > 0 ? null : NO_SUN;
  }

  get speedShare(): number {
    return Math.min(1, this.#allowedW / this.#year.machineW);
  }

  /** With what its battery lacks for some days after. */
  get totals(): EnergyTotals {
    this.#passUntil(this.#hour + AFTER_HOURS);
    const { pvWh, batteryWh, gridWh, attributionalG, extraImportWh, lostExportWh, counterfactualG } = this.#books;
    const wh = pvWh + batteryWh + gridWh;
    return {
      ...NO_TOTALS,
      computeWh: { pv: pvWh, battery: batteryWh, grid: gridWh, unallocated: 0 },
      qualityWh: { ...NO_TOTALS.qualityWh, modelled: wh },
      attributionalG,
      counterfactual: {
        ...NO_TOTALS.counterfactual,
        extraImportWh,
        lostExportWh,
        // What neither the grid gave nor lacks.
        usedSpillWh: wh - extraImportWh - lostExportWh,
        averageG: counterfactualG,
      },
    };
  }
}
