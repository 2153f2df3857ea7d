import { type Battery, balanceInto, emptyFlows, type FlowsBuffer, type Home } from '../../../energy/home/index.ts';
import type { SiteForecast, SiteNow } from '../../../energy/policy/index.ts';
import { homeOf, modelledLoadW, reservePercentOf } from '../../../energy/site/home.ts';
import { minTrainPowerW } from '../../../energy/site/site-file.ts';
import type { Site } from '../../../energy/site/site-schema.ts';
import { modelledPvW, plantOf, pvForecast, type WeatherAt } from '../../../energy/site/solar.ts';
import type { SolarPlant } from '../../../energy/sun/index.ts';

/** Simulates a home's solar output and energy balance. The caller supplies the weather and the machine's power. */

/** Maximum step of the energy balance: clouds and batteries change within minutes. */
const STEP_MS = 5 * 60_000;
const HOUR_MS = 3_600_000;
/** Initial state of charge. */
const START_SHARE = 0.5;

/** Mean powers and energy flows over a time span. */
export interface HomeSpan {
  readonly fromMs: number;
  readonly toMs: number;
  readonly pvW: number;
  readonly loadW: number;
  readonly flows: Readonly<FlowsBuffer>;
}

/** The grid and weather of a simulated home. */
export interface HomeEnvironment {
  readonly weatherAt: WeatherAt;
  intensityGPerKWh(atMs: number): number;
  /** Undefined if the home has no tariff. */
  pricePerKWh?(atMs: number): number | undefined;
  /** The grid forecast, if any. */
  ahead?(nowMs: number): Pick<SiteForecast, 'intensityGPerKWh' | 'pricePerKWh'>;
}

export class SimulatedHome {
  readonly site: Site;
  readonly #plant: SolarPlant | undefined;
  readonly #home: Home;
  readonly #environment: HomeEnvironment;
  readonly #visit: (span: HomeSpan) => void;
  readonly #flows: FlowsBuffer;
  #nowMs: number;
  #last = { pvW: 0, loadW: 0, gridW: 0, batteryW: 0, curtailedW: 0 };
  #forecast: { readonly atMs: number; readonly is: SiteForecast } | undefined;

  /**
   * @param visit receives a copy of every step of the energy balance
   * @throws HelioError HELIO-1008 or HELIO-1010 if the site is invalid
   */
  constructor(site: Site, startMs: number, around: HomeEnvironment, visit: (span: HomeSpan) => void = () => {}) {
    this.site = site;
    this.#plant = plantOf(site);
    this.#environment = around;
    this.#visit = visit;
    this.#nowMs = startMs;
    this.#home = homeOf(site);
    this.#flows = emptyFlows(START_SHARE * this.#home.battery.capacityWh);
  }

  get battery(): Battery {
    return this.#home.battery;
  }

  /** Energy stored in the battery. */
  get energyWh(): number {
    return this.#flows.energyWh;
  }

  get batteryPercent(): number | undefined {
    const { battery } = this.site;
    return battery === undefined ? undefined : (100 * this.#flows.energyWh) / battery.capacityWh;
  }

  get nowMs(): number {
    return this.#nowMs;
  }

  get powers(): { readonly pvW: number; readonly loadW: number; readonly gridW: number; readonly batteryW: number } {
    return this.#last;
  }

  /** Advances to `toMs`. `computeW` is the machine's power above idle; idle power is part of the household load. */
  advance(toMs: number, computeW: number): void {
    while (this.#nowMs < toMs) {
      const endMs = Math.min(toMs, this.#nowMs + STEP_MS);
      this.#step(endMs, computeW);
      this.#nowMs = endMs;
    }
  }

  #step(endMs: number, computeW: number): void {
    const fromMs = this.#nowMs;
    const atMs = (fromMs + endMs) / 2;
    const hours = (endMs - fromMs) / HOUR_MS;
    const pvW = this.#plant === undefined ? 0 : (modelledPvW(this.#plant, this.#environment.weatherAt, atMs) ?? 0);
    const loadW = modelledLoadW(this.site, atMs);
    const { mode, batteryFirst } = this.site.policy;
    const flows = this.#flows;
    balanceInto(
      this.#home,
      {
        hours,
        pvW,
        loadW,
        computeW,
        computeMayUse: { pv: true, battery: mode === 'sun-and-battery' || mode === 'waste', grid: true },
        pvOrder: batteryFirst && mode === 'sun' ? 'battery-first' : 'compute-first',
        gridChargeW: 0,
        gridConnected: true,
      },
      flows,
    );
    this.#last = {
      pvW,
      loadW,
      gridW: (flows.gridToLoadWh + flows.gridToComputeWh + flows.gridToBatteryWh - flows.pvToGridWh) / hours,
      batteryW:
        (flows.batteryToLoadWh + flows.batteryToComputeWh - flows.pvToBatteryWh - flows.gridToBatteryWh) / hours,
      curtailedW: flows.curtailedWh / hours,
    };
    this.#visit({ fromMs, toMs: endMs, pvW, loadW, flows: { ...flows } });
  }

  /** The home's current meter readings. */
  now(nowMs: number, computeW: number): SiteNow {
    const { machine } = this.site;
    const { battery } = this.site;
    return {
      power: { ...this.#last, computeW },
      ...(battery === undefined ? {} : { batteryPercent: this.batteryPercent }),
      reservePercent: reservePercentOf(this.#home),
      isGridConnected: true,
      isCurtailmentExact: true,
      home: this.#home,
      machine: { idleW: machine.idleW, leastW: minTrainPowerW(machine), mostW: machine.trainW },
      intensityGPerKWh: this.#environment.intensityGPerKWh(nowMs),
      pricePerKWh: this.#environment.pricePerKWh?.(nowMs),
      dataThisMonthBytes: 0,
      signals: [],
      override: null,
    };
  }

  forecast(nowMs: number): SiteForecast {
    if (this.#forecast === undefined || nowMs - this.#forecast.atMs > HOUR_MS)
      this.#forecast = {
        atMs: nowMs,
        is: {
          ...(this.#plant === undefined
            ? {}
            : {
                pvW: pvForecast(this.#plant, this.#environment.weatherAt, nowMs, 36, {
                  quality: 'modelled',
                  method: 'PVWatts v5 on simulated weather',
                }),
              }),
          ...this.#environment.ahead?.(nowMs),
        },
      };
    return this.#forecast.is;
  }
}
