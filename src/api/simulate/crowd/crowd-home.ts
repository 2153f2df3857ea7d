import { NO_TOTALS, type StoredCarbon } from '../../../energy/accounting/index.ts';
import { emptyFlows, type FlowsBuffer } from '../../../energy/home/index.ts';
import { HOUR_MS } from '../../../energy/series.ts';
import { emptyFleetTotals, type FleetTotals } from '../../../energy/simulate/fleet-totals.ts';
import type { EnergyTotals } from '../../../exchange/protocol/energy.ts';
import { type ExplainedStatus, explainedStatus } from '../../../exchange/protocol/status.ts';
import type { IslandHome } from '../world/island-home.ts';
import type { HomeYear } from './home-year.ts';

/** A battery within this margin of the no-training baseline counts as equal to it. */
const SETTLED_WH = 1;
/** A battery drained by training causes later grid import, which is tracked for at most this long. */
const AFTER_HOURS = 60 * 24;

const NO_SUN = explainedStatus('away', 'no-sun', 'The home has no surplus energy.');
const NOT_SELECTED = explainedStatus(
  'away',
  'rests-between-starts',
  'The home has taken part; other homes are selected next.',
);

/** One home of a crowd. It is simulated individually from its selection until its battery is back at the baseline. */
export class CrowdHome implements IslandHome {
  readonly #year: HomeYear;
  readonly #startMs: number;
  readonly #ledger: FleetTotals = emptyFleetTotals();
  /** This home's energy flows; undefined while they equal those of the home without training. */
  #flows: FlowsBuffer | undefined;
  #stored: StoredCarbon = { energyWh: 0, grams: 0 };
  /** The next hour to simulate. */
  #hour = 0;
  #computedMs = 0;
  #allowedW = 0;
  /** Whether the home is selected to train. */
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

  /** Simulates the hours since the last update, dividing `busyMs` of training evenly among them. */
  #train(untilHour: number, busyMs: number): void {
    const hours = Math.max(1, untilHour - this.#hour);
    const computeW = (this.#allowedW * busyMs) / (hours * HOUR_MS);
    for (let i = 0; i < hours; i++) this.#pass(computeW);
  }

  /** Advances without training, and stops simulating once the battery is back at the baseline. */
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
    this.#stored = this.#year.book(this.#ledger, this.#hour, this.#stored, this.#flows);
    this.#hour++;
  }

  get rest(): ExplainedStatus | null {
    if (!this.isAsked) return NOT_SELECTED;
    return this.#allowedW > 0 ? null : NO_SUN;
  }

  get speedShare(): number {
    return Math.min(1, this.#allowedW / this.#year.machineW);
  }

  /** The home's energy totals, including the later grid import that a drained battery causes. */
  get totals(): EnergyTotals {
    this.#passUntil(this.#hour + AFTER_HOURS);
    const { pvWh, batteryWh, gridWh, attributionalG, extraImportWh, lostExportWh, counterfactualG } = this.#ledger;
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
        // Energy that neither increased import nor reduced export, and would have been curtailed.
        usedSpillWh: wh - extraImportWh - lostExportWh,
        averageG: counterfactualG,
      },
    };
  }
}
