import type { GridPlan } from '../../exchange/protocol/forecast.ts';
import { balance } from '../home/index.ts';
import { decide, newMemory, type Policy, type SiteNow } from '../policy/index.ts';
import { HOUR_MS } from '../series.ts';
import type { FleetHome } from './fleet.ts';

export type HourlyHome = Pick<FleetHome, 'home' | 'pvW' | 'loadW' | 'leastW' | 'machineW'>;

export interface Hour {
  /** Hours since the start of the simulation. */
  readonly hour: number;
  /** Hour of the year, wrapping around. */
  readonly ofYear: number;
  readonly fleet: { readonly startMs: number };
}

/** Grid conditions and the home's time zone. */
export interface HourConditions {
  /** The grid's carbon intensity in this hour, which the policy compares with its `maxIntensityGPerKWh`. */
  readonly intensityGPerKWh?: number | undefined;
  readonly pricePerKWh?: number | undefined;
  readonly timeZone?: string | undefined;
  /** The coordinator's schedule for this home. */
  readonly plan?: GridPlan | undefined;
}

/**
 * Training power that a home's policy allows in one simulated hour, W. Calls the real `decide` with the meter readings
 * of an idle machine. An hour exceeds all hysteresis delays, so each hour starts from fresh state.
 */
export function decidedW(
  home: HourlyHome,
  now: Hour,
  storedWh: number,
  policy: Policy,
  around: HourConditions = {},
): number {
  const nowMs = now.fleet.startMs + now.hour * HOUR_MS;
  const site = siteOf(home, now.ofYear, storedWh, around);
  const hourly = { policy: { ...policy, startDelayS: 0, minOffMinutes: 0 }, timeZone: around.timeZone ?? 'UTC' };
  return decide(site, {}, hourly, newMemory(nowMs), nowMs).powerW;
}

/** The meter readings of a simulated home whose machine is idle. */
export function siteOf(
  { home, pvW, loadW, leastW, machineW }: HourlyHome,
  ofYear: number,
  storedWh: number,
  { intensityGPerKWh, pricePerKWh, plan }: HourConditions,
): SiteNow {
  const { capacityWh } = home.battery;
  const flows = balance(
    home,
    { energyWh: storedWh },
    {
      hours: 1,
      pvW: pvW[ofYear]!,
      loadW: loadW[ofYear]!,
      computeW: 0,
      computeMayUse: { pv: false, battery: false, grid: false },
      pvOrder: 'battery-first',
      gridChargeW: 0,
      gridConnected: true,
    },
  );
  return {
    power: {
      pvW: pvW[ofYear]!,
      loadW: loadW[ofYear]!,
      computeW: 0,
      gridW: flows.gridToLoadWh - flows.pvToGridWh,
      batteryW: flows.batteryToLoadWh - flows.pvToBatteryWh,
      curtailedW: flows.curtailedWh,
    },
    ...(capacityWh === 0 ? {} : { batteryPercent: (100 * storedWh) / capacityWh }),
    reservePercent: capacityWh === 0 ? 0 : (100 * home.reserveWh) / capacityWh,
    isGridConnected: true,
    isCurtailmentExact: true,
    home,
    machine: { idleW: 0, leastW, mostW: machineW },
    intensityGPerKWh,
    pricePerKWh,
    dataThisMonthBytes: 0,
    signals: [],
    override: null,
    plan,
  };
}
