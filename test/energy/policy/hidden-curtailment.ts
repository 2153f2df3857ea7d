import { uniform } from '../../../src/api/simulate/core/random.ts';
import { balanceInto, emptyFlows, emptyStep, householdShare, importWh } from '../../../src/energy/home/index.ts';
import { type Decision, decide, newMemory, type SiteNow } from '../../../src/energy/policy/index.ts';
import { homeOf } from '../../../src/energy/site/home.ts';
import { minTrainPowerW } from '../../../src/energy/site/site-file.ts';
import type { Site } from '../../../src/energy/site/site-schema.ts';

/**
 * A home in steps of two seconds whose meters hide curtailed power. The policy sees only what the inverter delivers,
 * polled every ten seconds with noise. An identical home without training gives the true curtailment.
 */
const STEP_MS = 2_000;
const POLL_MS = 10_000;
const HOURS = STEP_MS / 3_600_000;
/** Assumed: the inverter cuts its output at once, and raises it with this time constant. */
const RAMP_MS = 4_000;
const METER_NOISE_W = 15;

export interface Scenario {
  readonly site: Site;
  readonly fromMs: number;
  readonly toMs: number;
  /** Power that the panels could produce. */
  readonly sunW: (atMs: number) => number;
  /** Household load, including the machine's idle power. */
  readonly loadW: (atMs: number) => number;
  readonly batteryShare?: number;
  readonly onDecision?: (atMs: number, decision: Decision, site: SiteNow) => void;
}

/** Energies in Wh. Training energy is counted above the machine's idle power. */
export interface Outcome {
  /** Curtailed without training, and the part of it that fits between the machine's minimum and maximum power. */
  readonly wastedWh: number;
  readonly usableWh: number;
  /** The reduction in curtailment. */
  readonly capturedWh: number;
  readonly trainedWh: number;
  readonly extraImportWh: number;
  readonly lostExportWh: number;
  /** How much less the battery holds at the end. */
  readonly batteryDebtWh: number;
}

class Twin {
  readonly flows;
  readonly total = { curtailedWh: 0, importWh: 0, exportWh: 0 };
  readonly #home;
  readonly #step = emptyStep(HOURS);
  outputW = 0;
  /** Power that could be used beyond the current demand. */
  spareW = 0;

  constructor({ site, batteryShare = 0.5 }: Scenario) {
    this.#home = homeOf(site);
    this.flows = emptyFlows(batteryShare * this.#home.battery.capacityWh);
  }

  advance(sunW: number, loadW: number, computeW: number): void {
    const { flows, total } = this;
    const step = Object.assign(this.#step, { pvW: sunW, loadW, computeW });
    const { energyWh } = flows;
    balanceInto(this.#home, step, flows);
    this.spareW = flows.curtailedWh / HOURS;
    const targetW = sunW - this.spareW;
    const isRamping = targetW > this.outputW && this.spareW > 0;
    this.outputW = isRamping ? targetW - (targetW - this.outputW) * Math.exp(-STEP_MS / RAMP_MS) : targetW;
    flows.energyWh = energyWh;
    step.pvW = this.outputW;
    balanceInto(this.#home, step, flows);
    total.curtailedWh += (sunW - this.outputW) * HOURS + flows.curtailedWh;
    total.importWh += importWh(flows);
    total.exportWh += flows.pvToGridWh;
  }
}

export function liveIn(scenario: Scenario): Outcome {
  const { site, fromMs, toMs } = scenario;
  const home = homeOf(site);
  const machine = { idleW: site.machine.idleW, leastW: minTrainPowerW(site.machine), mostW: site.machine.trainW };
  const policies = { policy: site.policy, timeZone: site.location.timeZone };
  const [actual, shadow] = [new Twin(scenario), new Twin(scenario)];
  let memory = newMemory(fromMs);
  let [drawW, usableWh, trainedWh] = [machine.idleW, 0, 0];
  let read: Omit<SiteNow['power'], 'computeW'> = {};
  for (let atMs = fromMs; atMs < toMs; atMs += STEP_MS) {
    const [sunW, loadW] = [scenario.sunW(atMs), scenario.loadW(atMs)];
    actual.advance(sunW, loadW, drawW - machine.idleW);
    shadow.advance(sunW, loadW, 0);
    trainedWh += (drawW - machine.idleW) * HOURS;
    if (shadow.spareW >= machine.leastW - machine.idleW)
      usableWh += Math.min(shadow.spareW, machine.mostW - machine.idleW) * HOURS;
    const { flows } = actual;
    if ((atMs - fromMs) % POLL_MS === 0)
      read = {
        pvW: actual.outputW,
        gridW:
          (importWh(flows) - flows.pvToGridWh) / HOURS +
          METER_NOISE_W * (2 * uniform(1, 0, (atMs - fromMs) / POLL_MS) - 1),
        batteryW: (flows.batteryToLoadWh + flows.batteryToComputeWh - flows.pvToBatteryWh) / HOURS,
      };
    const now: SiteNow = {
      power: { ...read, computeW: drawW },
      batteryPercent: site.battery && (100 * flows.energyWh) / home.battery.capacityWh,
      reservePercent: 0,
      isGridConnected: true,
      home,
      machine,
      dataThisMonthBytes: 0,
      signals: [],
      override: null,
    };
    const decision = decide(now, {}, policies, memory, atMs);
    scenario.onDecision?.(atMs, decision, now);
    memory = decision.memory;
    drawW = Math.max(machine.idleW, decision.powerW);
  }
  return {
    wastedWh: shadow.total.curtailedWh,
    usableWh,
    capturedWh: shadow.total.curtailedWh - actual.total.curtailedWh,
    trainedWh,
    extraImportWh: actual.total.importWh - shadow.total.importWh,
    lostExportWh: shadow.total.exportWh - actual.total.exportWh,
    batteryDebtWh: shadow.flows.energyWh - actual.flows.energyWh,
  };
}

/** An assumed household in UTC: the daily profile, ±15 % every 6 s, a refrigerator, and 2 kW in 3 % of the time. */
export const noisyHousehold =
  (seed: number, baseW: number) =>
  (atMs: number): number => {
    const draw = (stream: number, slotMs: number): number => uniform(seed, stream, Math.floor(atMs / slotMs));
    const profileW = baseW * householdShare((atMs / 3_600_000) % 24) * (0.85 + 0.3 * draw(11, 6_000));
    return profileW + (draw(12, 900_000) < 0.4 ? 100 : 0) + (draw(13, 180_000) < 0.03 ? 2_000 : 0);
  };
