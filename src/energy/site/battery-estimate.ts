/** Estimates a battery that no meter reports, with the solar, household and dispatch models of the forecast. */
import { MAX_POWER_W } from '../home/check.ts';
import { balanceInto, emptyFlows, emptyStep, type FlowsBuffer, type Home } from '../home/index.ts';
import type { EstimatedBattery } from '../policy/site-now.ts';
import { HOUR_MS } from '../series.ts';
import { homeOf, modelledLoadW } from './home.ts';
import type { Site } from './site-schema.ts';
import { SpareSun } from './spare-sun.ts';

/** The estimate starts this long ago with a half-full battery, so that the initial charge matters little. */
const WARM_UP_MS = 48 * HOUR_MS;
const STEP_MS = 5 * 60_000;

/** The home's powers, measured or modelled, W. */
export interface HomePowers {
  readonly pvW: number;
  readonly loadW: number;
  /** 0 while the machine does not train. */
  readonly computeW: number;
  readonly isPvMeasured?: boolean;
}

/** Stores nothing on disk: after a restart or a sleep, the models replay the time that was missed. */
export class BatteryEstimate {
  readonly #site: Site;
  readonly #home: Home;
  readonly #pvW: (atMs: number) => number | undefined;
  readonly #spare: SpareSun;
  #energyWh = 0;
  #untilMs = Number.NEGATIVE_INFINITY;

  /** @param pvW modelled solar power at any time. Where it is unknown, the battery gets no charge. */
  constructor(site: Site, pvW: (atMs: number) => number | undefined) {
    this.#site = site;
    this.#home = homeOf(site);
    this.#pvW = pvW;
    this.#spare = new SpareSun(site, pvW);
  }

  /** @param measuredPercent the state of charge, if a meter reports it but not the battery's power */
  at(nowMs: number, powers: HomePowers, measuredPercent?: number): EstimatedBattery {
    const { capacityWh } = this.#home.battery;
    if (nowMs - this.#untilMs > WARM_UP_MS || this.#untilMs - nowMs > STEP_MS) {
      this.#untilMs = nowMs - WARM_UP_MS;
      this.#energyWh = capacityWh / 2;
    }
    for (; nowMs - this.#untilMs > STEP_MS; this.#untilMs += STEP_MS) {
      const atMs = this.#untilMs + STEP_MS / 2;
      const missed = { pvW: this.#pvW(atMs) ?? 0, loadW: modelledLoadW(this.#site, atMs), computeW: 0 };
      this.#energyWh = this.#flows(missed, STEP_MS).energyWh;
    }
    this.#energyWh =
      measuredPercent === undefined
        ? this.#flows(powers, Math.max(0, nowMs - this.#untilMs)).energyWh
        : Math.min(1, Math.max(0, measuredPercent / 100)) * capacityWh;
    this.#untilMs = nowMs;
    const next = this.#flows(powers, 1_000);
    const spare =
      measuredPercent === undefined && powers.isPvMeasured !== true ? this.#spare.periods(nowMs) : undefined;
    return {
      percent: (100 * this.#energyWh) / capacityWh,
      powerW: 3_600 * (next.batteryToLoadWh + next.batteryToComputeWh - next.pvToBatteryWh),
      spare,
      mayNeedSun: spare !== undefined && nowMs >= spare[0]!.untilMs,
    };
  }

  #flows({ pvW, loadW, computeW }: HomePowers, durationMs: number): FlowsBuffer {
    // A meter may read slightly below zero.
    const bounded = (powerW: number): number => Math.min(MAX_POWER_W, Math.max(0, powerW));
    const step = emptyStep(durationMs / HOUR_MS);
    step.pvW = bounded(pvW);
    step.loadW = bounded(loadW);
    step.computeW = bounded(computeW);
    const flows = emptyFlows(this.#energyWh);
    balanceInto(this.#home, step, flows);
    return flows;
  }
}
