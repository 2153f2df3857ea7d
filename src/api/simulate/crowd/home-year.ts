import type { StoredCarbon } from '../../../energy/accounting/index.ts';
import { balanceInto, emptyFlows, emptyStep, type FlowsBuffer, householdShare } from '../../../energy/home/index.ts';
import { HOUR_MS } from '../../../energy/series.ts';
import { type FleetZone, YEAR_HOURS } from '../../../energy/simulate/fleet.ts';
import {
  addHomeHour,
  emptyFleetTotals,
  type FleetTotals,
  initialStoredCarbon,
} from '../../../energy/simulate/fleet-totals.ts';
import { decidedW, type Hour, type HourlyHome } from '../../../energy/simulate/hourly-decision.ts';
import { homeOf } from '../../../energy/site/home.ts';
import { minTrainPowerW } from '../../../energy/site/site-file.ts';
import { modelledPvW, plantOf } from '../../../energy/site/solar.ts';
import type { SimulatedSite } from '../homes/homes-file.ts';
import { surroundingsOf } from '../homes/surroundings.ts';

/** Initial state of charge. */
const START_SHARE = 0.5;

/**
 * The hourly baseline of a home over one year without training. Homes with the same configuration and weather share
 * one, so idle homes cost nothing to simulate.
 */
export class HomeYear implements HourlyHome {
  readonly home: HourlyHome['home'];
  readonly pvW: Float64Array;
  readonly loadW: Float64Array;
  readonly leastW: number;
  readonly machineW: number;
  readonly zone: FleetZone;
  /** Power that the policy allows the machine in each hour. */
  readonly allowedW = new Float64Array(YEAR_HOURS);
  readonly #site: SimulatedSite;
  readonly #startMs: number;
  readonly #storedWh = new Float64Array(YEAR_HOURS);
  readonly #storedG = new Float64Array(YEAR_HOURS);
  readonly #step = emptyStep();
  readonly #idle = emptyFlows();

  /** @param wallClock local time (0 to 24) at the middle of each hour */
  constructor(site: SimulatedSite, startMs: number, wallClock: (timeZone: string) => Float64Array) {
    this.#site = site;
    this.#startMs = startMs;
    const { machine, household, location, policy, grid } = site;
    const around = surroundingsOf(site);
    const plant = plantOf(site);
    const hourly = (of: (atMs: number) => number): Float64Array =>
      new Float64Array(YEAR_HOURS).map((_, hour) => of(startMs + (hour + 0.5) * HOUR_MS));
    this.home = homeOf(site);
    this.leastW = minTrainPowerW(machine);
    this.machineW = machine.trainW;
    this.pvW = hourly((atMs) => (plant === undefined ? 0 : (modelledPvW(plant, around.weatherAt, atMs) ?? 0)));
    this.loadW = wallClock(location.timeZone).map((hour) => household.averageW * householdShare(hour));
    this.zone = {
      name: grid.zone ?? 'unnamed',
      averageG: hourly((atMs) => around.intensityGPerKWh(atMs)),
      marginalG: undefined,
      pricePerKWh: hourly((atMs) => around.pricePerKWh?.(atMs) ?? Number.NaN),
    };
    this.#step.computeMayUse = { pv: true, battery: policy.mode === 'sun-and-battery', grid: true };
    this.#step.pvOrder = policy.batteryFirst && policy.mode === 'sun' ? 'battery-first' : 'compute-first';
    this.#simulateBaseline();
  }

  #simulateBaseline(): void {
    const flows = emptyFlows(START_SHARE * this.home.battery.capacityWh);
    const totals = emptyFleetTotals();
    let stored = initialStoredCarbon(this, flows.energyWh);
    let isOn = false;
    for (let hour = 0; hour < YEAR_HOURS; hour++) {
      this.#storedWh[hour] = flows.energyWh;
      this.#storedG[hour] = stored.grams;
      this.allowedW[hour] = this.allowedAt(hour, flows.energyWh, isOn);
      isOn = this.allowedW[hour]! > 0;
      this.pass(hour, 0, flows);
      stored = addHomeHour(totals, this, hour, stored, flows, flows);
    }
  }

  /** The battery's contents at the start of an hour, in the same home without training. */
  restingAt(hour: number): StoredCarbon {
    return { energyWh: this.#storedWh[hour % YEAR_HOURS]!, grams: this.#storedG[hour % YEAR_HOURS]! };
  }

  /**
   * Power that the policy allows at a different battery level. @param isOn whether the machine trained in the previous
   * hour, in which case the lower stop threshold applies
   */
  allowedAt(hour: number, heldWh: number, isOn: boolean): number {
    const ofYear = hour % YEAR_HOURS;
    const now: Hour = { hour, ofYear, fleet: { startMs: this.#startMs } };
    const { policy, location } = this.#site;
    const goesOn = { ...policy, batteryStartPercent: policy.batteryStopPercent };
    return decidedW(this, now, heldWh, isOn ? goesOn : policy, {
      intensityGPerKWh: this.zone.averageG[ofYear],
      pricePerKWh: this.zone.pricePerKWh[ofYear],
      timeZone: location.timeZone,
    });
  }

  /** Simulates one hour of one home. @param flows in: the battery's energy; out: the hour's energy flows */
  pass(hour: number, computeW: number, flows: FlowsBuffer): void {
    const step = this.#step;
    step.pvW = this.pvW[hour % YEAR_HOURS]!;
    step.loadW = this.loadW[hour % YEAR_HOURS]!;
    step.computeW = computeW;
    balanceInto(this.home, step, flows);
  }

  /** Adds the hour to the ledger, with the baseline as counterfactual. @returns the battery's contents */
  book(totals: FleetTotals, hour: number, stored: StoredCarbon, flows: FlowsBuffer): StoredCarbon {
    this.#idle.energyWh = this.restingAt(hour).energyWh;
    this.pass(hour, 0, this.#idle);
    return addHomeHour(totals, this, hour % YEAR_HOURS, stored, flows, this.#idle);
  }
}
