import type { SiteView } from '../../../island/features/energy/governor.ts';
import { type Home, hoursLeft } from '../../home/index.ts';
import { combined, countedParts, NEEDED_QUANTITIES, silentParts } from '../../meters/combine.ts';
import type { Held, MeterSet, Quantity } from '../../meters/index.ts';
import { FULL_PERCENT, type Override, type Signal, type SiteForecast, type SiteNow } from '../../policy/index.ts';
import { AT_LIMIT_W } from '../../policy/waste.ts';
import { BatteryEstimate } from '../../site/battery-estimate.ts';
import { homeOf, modelledLoadW, reservePercentOf } from '../../site/home.ts';
import { minTrainPowerW } from '../../site/site-file.ts';
import type { Site } from '../../site/site-schema.ts';
import type { EvccState } from '../../sources/evcc.ts';
import { sunPosition } from '../../sun/index.ts';

/** Inputs about a site that do not come from its meters. */
export interface SiteInputs {
  /** Modelled solar output from sun position and weather, W. Used if no meter measures it. */
  pvW(nowMs: number): number | undefined;
  forecast(nowMs: number): SiteForecast;
  intensityGPerKWh(nowMs: number): number | undefined;
  pricePerKWh(nowMs: number): number | undefined;
  /** evcc's state and the time of its last response; undefined without evcc. */
  evcc?(nowMs: number): { readonly state: EvccState | undefined; readonly heardMs: number };
  /** When the machine was last used. */
  idleSinceMs(): number | undefined;
  idleProblem?(): string | undefined;
  machine?(): Pick<SiteNow, 'otherGpuUse' | 'deviceTemperatureC'>;
  signals(nowMs: number, machine: SiteNow['machine'], drawsW: number): readonly Signal[];
  override(nowMs: number): Override | null;
  dataThisMonthBytes(): number;
}

/** Inverters switch off before sunset and start after sunrise. Below this solar elevation, output is negligible. */
const SUN_DOWN_DEG = 5;

/** The policy's view of a real site: meter readings, with gaps filled by the models of the forecast. */
export class MeasuredSite implements SiteView {
  readonly #site: Site;
  readonly #meters: MeterSet;
  readonly #inputs: SiteInputs;
  readonly #home: Home;
  readonly #battery: BatteryEstimate | undefined;
  readonly #silentSinceMs = new Map<string, number>();
  /** The last reported grid state. A meter that goes silent during an outage does not end the outage. */
  #isGridConnected = true;

  constructor(site: Site, meters: MeterSet, inputs: SiteInputs) {
    this.#site = site;
    this.#meters = meters;
    this.#inputs = inputs;
    this.#home = homeOf(site);
    this.#battery = site.battery && new BatteryEstimate(site, (atMs) => inputs.pvW(atMs));
  }

  now(nowMs: number, computeW: number): SiteNow {
    const { machine, household } = this.#site;
    const held = this.#readings(nowMs);
    const measured = (quantity: Quantity): number | undefined => combined(held, quantity)?.value;
    const has = (quantity: Quantity): boolean => countedParts(held, quantity).length > 0;
    const bounds = { idleW: machine.idleW, leastW: minTrainPowerW(machine), mostW: machine.trainW };
    const ownW = measured('compute-power') ?? computeW;
    const hasGridMeter = has('grid-power');
    const totalW = measured('load-power');
    const mains = measured('mains');
    if (mains !== undefined) this.#isGridConnected = mains !== 0;
    const evcc = this.#inputs.evcc?.(nowMs);
    const batteryPercent = measured('battery-charge');
    const pvW = measured('pv-power') ?? (has('pv-power') ? undefined : this.#inputs.pvW(nowMs));
    const gridW = measured('grid-power');
    // If the battery's power is not reported, estimate its discharge as load minus solar output minus grid import.
    const isOverlooked = this.#site.battery !== undefined && held.some(({ quantity }) => quantity === 'battery-power');
    const isUnmetered = (batteryPercent !== undefined || isOverlooked) && !has('battery-power');
    const batteryW =
      isUnmetered && gridW !== undefined && pvW !== undefined
        ? Math.max(0, (totalW ?? household.averageW + ownW) - pvW - gridW)
        : measured('battery-power');
    // The load meter includes this machine, so subtract it.
    const loadW =
      totalW !== undefined ? Math.max(0, totalW - ownW) : hasGridMeter ? undefined : modelledLoadW(this.#site, nowMs);
    const estimatedBattery =
      gridW === undefined && batteryW === undefined && pvW !== undefined && loadW !== undefined
        ? this.#battery?.at(
            nowMs,
            { pvW, loadW, computeW: computeW > machine.idleW ? ownW : 0, isPvMeasured: has('pv-power') },
            batteryPercent,
          )
        : undefined;
    return {
      power: {
        pvW,
        gridW,
        batteryW,
        loadW,
        computeW: ownW,
        curtailedW: this.#curtailedW(nowMs, measured),
      },
      modelled: hasGridMeter ? undefined : { pv: !has('pv-power'), load: totalW === undefined },
      batteryPercent,
      estimatedBattery,
      // During an outage, the entire battery is reserved for the household.
      reservePercent: this.#isGridConnected ? reservePercentOf(this.#home) : 100,
      batteryLastsHours: this.#batteryLastsHours(batteryPercent),
      isGridConnected: this.#isGridConnected,
      home: this.#home,
      machine: bounds,
      temperatureC: measured('temperature'),
      ...this.#inputs.machine?.(),
      idleSinceMs: this.#inputs.idleSinceMs(),
      idleProblem: this.#inputs.idleProblem?.(),
      intensityGPerKWh: this.#inputs.intensityGPerKWh(nowMs),
      pricePerKWh: this.#inputs.pricePerKWh(nowMs),
      vehicles: this.#site.evcc?.vehiclesFirst === true ? (evcc?.state?.vehicles ?? []) : undefined,
      isCheapNow: this.#site.evcc?.cheapHours === true && evcc?.state?.isCheap === true,
      dataThisMonthBytes: this.#inputs.dataThisMonthBytes(),
      signals: this.#inputs.signals(nowMs, bounds, ownW),
      override: this.#inputs.override(nowMs),
      silentMeter:
        this.#silentMeter(held, nowMs) ??
        (evcc !== undefined && evcc.state === undefined ? { name: 'evcc', sinceMs: evcc.heardMs } : undefined),
    };
  }

  /** One sentence for each meter that has stopped answering, whether or not the policy needs it now. */
  meterWarnings(nowMs: number): readonly string[] {
    const assumed = this.#readings(nowMs);
    const warnings = this.#meters.held().flatMap(({ meter, state, problem }, i) => {
      if (problem === undefined || state === 'fresh' || state === 'absent') return [];
      const advice = assumed[i]!.state === state ? problem.remedy : 'That is normal if its inverter sleeps after dark.';
      return [[meter, `The meter ${meter} sends no readings. ${problem.what} ${advice}`] as const];
    });
    return [...new Map(warnings).values()];
  }

  forecast(nowMs: number): SiteForecast {
    return this.#inputs.forecast(nowMs);
  }

  /**
   * Estimates curtailed solar power, W, which no device measures: modelled minus measured output, while export is at
   * its limit or the battery is full during an outage. It is 0 once training consumes enough to pull export off the
   * limit.
   */
  #curtailedW(nowMs: number, measured: (quantity: Quantity) => number | undefined): number | undefined {
    const [measuredW, gridW, batteryPercent] = [
      measured('pv-power'),
      measured('grid-power'),
      measured('battery-charge'),
    ];
    const expectedW = this.#inputs.pvW(nowMs);
    if (measuredW === undefined || expectedW === undefined) return undefined;
    const { exportLimitW } = this.#home;
    const isAtLimit = this.#isGridConnected
      ? gridW !== undefined && gridW < 0 && gridW <= AT_LIMIT_W - exportLimitW
      : batteryPercent === undefined || batteryPercent >= FULL_PERCENT;
    return isAtLimit ? Math.max(0, expectedW - measuredW) : 0;
  }

  #batteryLastsHours(batteryPercent: number | undefined): number | undefined {
    const { battery } = this.#home;
    if (batteryPercent === undefined || battery.capacityWh === 0) return undefined;
    return hoursLeft(battery, (batteryPercent / 100) * battery.capacityWh, 0, this.#site.household.averageW);
  }

  /**
   * The current meter readings. Many inverters go offline at night, so while the sun is down a silent inverter counts
   * as 0 W and its grid meter as absent. A silent battery meter still counts as missing.
   */
  #readings(nowMs: number): readonly Held[] {
    const held = this.#meters.held();
    const hasBattery = combined(held, 'battery-charge') !== undefined;
    const asleep = held.filter(({ quantity, state, reading, problem }) => {
      if (quantity !== 'pv-power' || state === 'absent') return false;
      // Some inverters keep reporting 0 W while only their grid meter sleeps.
      if (state === 'fresh') return reading!.value === 0 && !hasBattery;
      // An authentication error (HELIO-6104) shows that the inverter is responding, and so is not asleep.
      return problem?.code !== 'HELIO-6104';
    });
    if (asleep.length === 0 || 90 - sunPosition(this.#site.location, nowMs).apparentZenithDeg >= SUN_DOWN_DEG)
      return held;
    return held.map((each): Held => {
      const { meter, quantity, state, reading } = each;
      if (state === 'fresh' || !asleep.some(({ index }) => index === each.index)) return each;
      if (quantity === 'pv-power') {
        const origin = { quality: 'assumed', method: `${meter} is asleep while the sun is down` } as const;
        return { ...each, state: 'fresh', reading: { quantity, value: 0, unit: 'W', atMs: nowMs, origin } };
      }
      const isBattery = quantity === 'battery-power' || quantity === 'battery-charge';
      const isExpected = this.#site.battery !== undefined && !hasBattery;
      return isBattery && (reading !== undefined || isExpected) ? each : { ...each, state: 'absent' };
    });
  }

  /** The meter that has left a needed quantity unknown for the longest time. */
  #silentMeter(held: readonly Held[], nowMs: number): SiteNow['silentMeter'] {
    const silent = NEEDED_QUANTITIES.flatMap((quantity) => silentParts(held, quantity)).map(
      ({ meter, index, quantity }) => {
        const key = `${index} ${quantity}`;
        return { key, name: meter, sinceMs: this.#silentSinceMs.get(key) ?? nowMs };
      },
    );
    this.#silentSinceMs.clear();
    for (const { key, sinceMs } of silent) this.#silentSinceMs.set(key, sinceMs);
    const [first] = silent.toSorted((a, b) => a.sinceMs - b.sinceMs);
    return first === undefined ? undefined : { name: first.name, sinceMs: first.sinceMs };
  }
}
