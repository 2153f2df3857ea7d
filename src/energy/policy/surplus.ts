import { balanceInto, emptyFlows, emptyStep } from '../home/index.ts';
import { HOUR_MS, valueAt } from '../series.ts';
import type { Policy } from './policy-schema.ts';
import type { SiteForecast, SiteNow, Vehicle } from './site-now.ts';

/**
 * Solar surplus available to training. Follows evcc's control law (core/loadpoint.go `pvMaxCurrent`, core/site.go
 * `sitePower`), but can give the battery priority: solar energy diverted from the battery is imported from the grid
 * after sunset.
 */

/** State of charge at which the battery counts as full. */
export const FULL_PERCENT = 95;
/**
 * Estimated charge from which training may use solar power that is planned as spare. The battery still fills on such a
 * day, and energy that is taken at noon is more often replaced than energy that is taken later.
 */
export const SPARE_FROM_PERCENT = 80;
/** A battery's controller holds the grid within about this distance of 0 W. */
export const METER_NOISE_W = 50;
/** Export that training leaves beside an unmetered battery, so that the grid meter keeps showing the surplus. */
const KEPT_EXPORT_W = 2 * METER_NOISE_W;
const ROUNDING_WH = 1e-6;

/** The margin for clouds, as a share of the modelled output, and for appliances (docs/results/community.md). */
const MARGIN = { pvShare: 0.3, loadW: 1_500 } as const;

/** The part of a modelled surplus that training leaves unused, W. */
export const marginW = ({ modelled }: SiteNow, { unmeteredMarginPercent }: Policy, pvW: number): number =>
  (unmeteredMarginPercent / 100) * ((modelled?.pv ? MARGIN.pvShare * pvW : 0) + (modelled?.load ? MARGIN.loadW : 0));

/** Surplus left after the household and priority vehicles, W; undefined if unknown. */
export function surplusW(site: SiteNow, policy: Policy): number | undefined {
  const ofHomeW = homeSurplusW(site, policy);
  return ofHomeW === undefined
    ? undefined
    : ofHomeW - takenFirst(site.vehicles ?? [], ofHomeW).reduce((sum, { moreW }) => sum + moreW, 0);
}

/** Vehicles that would use the surplus, by priority. A charging one always does; a waiting one needs its minimum. */
export function takenFirst(vehicles: readonly Vehicle[], surplusW: number): readonly Vehicle[] {
  let leftW = surplusW;
  return vehicles.filter(({ leastW, moreW }) => {
    if (leastW > 0 && leftW < leastW) return false;
    leftW -= moreW;
    return true;
  });
}

/**
 * Surplus before vehicles, W: feed-in, curtailed power, the machine's own draw, and battery charging power unless the
 * battery has priority. Undefined if unknown.
 */
export function homeSurplusW(site: SiteNow, policy: Policy): number | undefined {
  const { pvW, gridW, batteryW, loadW, computeW, curtailedW = 0 } = site.power;
  if (gridW === undefined) {
    if (pvW === undefined || loadW === undefined) return undefined;
    if (isLeftToBattery(site, policy)) return Math.min(0, pvW - loadW);
    // Without a grid meter, derive the surplus from PV power and household load.
    return pvW - loadW - priorityChargingW(site, policy) - marginW(site, policy, pvW) + curtailedW;
  }
  // An unmetered battery holds the grid at 0 W while it supplies training, so only export proves a surplus.
  if (batteryW === undefined && curtailedW === 0 && (site.home?.battery.capacityWh ?? 0) > 0)
    return gridW < -METER_NOISE_W ? computeW - gridW - KEPT_EXPORT_W : Math.min(0, -gridW);
  return computeW - gridW - (batteryW ?? 0) - priorityChargingW(site, policy) + curtailedW;
}

/** Whether a battery that no meter reports gets all of the surplus, because its estimate may be too high. */
export const isLeftToBattery = ({ estimatedBattery }: SiteNow, { batteryFirst }: Policy): boolean =>
  batteryFirst && estimatedBattery?.mayNeedSun === true;

/** The opposite of {@link isLeftToBattery}, at a time in the forecast. */
export const isSpareAt = ({ estimatedBattery }: SiteNow, { batteryFirst }: Policy, atMs: number): boolean =>
  !batteryFirst || (estimatedBattery?.spare?.some(({ fromMs, untilMs }) => fromMs <= atMs && atMs < untilMs) ?? true);

/** The state of charge, %: measured, or else estimated. */
export const chargePercent = ({ batteryPercent, estimatedBattery }: SiteNow): number | undefined =>
  batteryPercent ?? estimatedBattery?.percent;

/** Whether the battery gets surplus solar power before training does, at a state of charge of `percent`. */
function isBatteryFirst(site: SiteNow, { batteryFirst }: Policy, percent: number | undefined): boolean {
  if (percent === undefined) return batteryFirst;
  if (batteryFirst && site.estimatedBattery?.spare !== undefined)
    return percent < Math.max(SPARE_FROM_PERCENT, site.reservePercent);
  // A real battery charges slowly near its end, and may never report 100 %. An estimated one fills completely.
  const isFull = site.batteryPercent !== undefined && percent >= FULL_PERCENT;
  return !isFull && (batteryFirst || percent < site.reservePercent);
}

/** The battery's charging power that training may not take, W. */
export function priorityChargingW(site: SiteNow, policy: Policy): number {
  const batteryW = site.power.batteryW ?? site.estimatedBattery?.powerW ?? 0;
  return isBatteryFirst(site, policy, chargePercent(site)) ? Math.max(0, -batteryW) : 0;
}

/** Start of the next forecast surplus that lasts the minimum on time. Skips the current step, known to be too low. */
export function nextSurplusMs(
  site: SiteNow,
  { pvW, loadW }: SiteForecast,
  policy: Policy,
  neededW: number,
  nowMs: number,
): number | null {
  if (pvW === undefined) return null;
  const { startMs, stepMs, values } = pvW.mid;
  const first = Math.max(0, Math.floor((nowMs - startMs) / stepMs) + 1);
  const minSteps = Math.max(1, Math.ceil((60_000 * policy.minOnMinutes) / stepMs));
  const percent = chargePercent(site);
  const home = percent === undefined || site.home?.battery.capacityWh === 0 ? undefined : site.home;
  const capacityWh = home?.battery.capacityWh ?? 0;
  const flows = emptyFlows(Math.min(1, Math.max(0, (percent ?? 0) / 100)) * capacityWh);
  const step = { ...emptyStep(stepMs / HOUR_MS), computeW: 0 };
  let run = 0;
  for (let i = first; i < values.length; i++) {
    step.pvW = values[i]! || 0;
    step.loadW = (loadW && valueAt(loadW, startMs + i * stepMs)) || 0;
    let spareW = step.pvW - step.loadW;
    if (home !== undefined) {
      const isFirst = isBatteryFirst(site, policy, (100 * flows.energyWh) / capacityWh);
      balanceInto(home, step, flows);
      const chargingW = isFirst ? flows.pvToBatteryWh / step.hours : 0;
      // The time at which the battery fills is rounded to the nearest step.
      if (flows.energyWh < capacityWh - ROUNDING_WH) spareW -= chargingW;
      else if (chargingW > spareW / 2) spareW = 0;
    }
    spareW -= marginW(site, policy, step.pvW);
    run = spareW >= neededW && isSpareAt(site, policy, startMs + i * stepMs) ? run + 1 : 0;
    if (run === minSteps) return Math.max(nowMs, startMs + (i - minSteps + 1) * stepMs);
  }
  return null;
}
