import { priceFields, type SiteShare } from '../../exchange/protocol/forecast.ts';
import { MAX_POWER_W } from '../home/check.ts';
import { balanceInto, emptyFlows, emptyStep, type Home } from '../home/index.ts';
import { HomeAhead } from '../schedule/caused.ts';
import { HOUR_MS, meanOver, type Series } from '../series.ts';
import { isWithin, localTime } from './local-time.ts';
import type { Policy } from './policy-schema.ts';
import type { SiteForecast, SiteNow } from './site-now.ts';
import { chargePercent, isSpareAt, marginW } from './surplus.ts';
import { curtailmentAhead } from './waste-forecast.ts';

/** Maximum intensity that an island may report, g/kWh. Leaves room for battery losses on top of the dirtiest grid. */
const MAX_G_PER_KWH = 5_000;

/** Hourly forecast of a home: mean powers in W and grid intensity; NaN if unknown. */
export interface HomeHours {
  readonly pvW: readonly number[];
  readonly loadW: readonly number[];
  readonly intensityGPerKWh: readonly number[];
  /** Solar power available to training, and additional grid power that training would use. */
  readonly sunW: readonly number[];
  readonly gridW: readonly number[];
}

/**
 * Counterfactual emissions per kWh of non-solar training in each hour, g/kWh. Without a battery this is the grid
 * intensity. With one, it is the intensity at the later time when the depleted battery forces grid import. From the
 * first unknown hour on, the grid intensity is used.
 *
 * @param storedWh current battery energy
 */
export function causedByGridG(home: Home, storedWh: number, hours: HomeHours): readonly number[] {
  const { pvW, loadW, intensityGPerKWh, sunW, gridW } = hours;
  if (home.battery.capacityWh === 0) return intensityGPerKWh;
  const unknown = intensityGPerKWh.findIndex((g, hour) => Number.isNaN(g + pvW[hour]! + loadW[hour]!));
  const length = unknown < 0 ? intensityGPerKWh.length : unknown;
  const clamped = (values: readonly number[]): readonly number[] => values.slice(0, length).map(plausibleW);
  const outlook = {
    hours: 1,
    pvW: clamped(pvW),
    loadW: clamped(loadW),
    intensityGPerKWh: intensityGPerKWh.slice(0, length),
  };
  const ahead = new HomeAhead(home);
  const gramsOf = (hour: number, watts: number): number =>
    watts > 0 ? ahead.causedGPerKWh(outlook, storedWh, hour, Math.min(MAX_POWER_W, watts)) * watts : 0;
  return intensityGPerKWh.map((g, hour) => {
    const more = gridW[hour]!;
    if (hour >= length || !(more > 0)) return g;
    return Math.min(
      MAX_G_PER_KWH,
      Math.max(0, (gramsOf(hour, sunW[hour]! + more) - gramsOf(hour, sunW[hour]!)) / more),
    );
  });
}

/** The power that charges the battery in each hour if the machine does not train, W. */
function chargingW(home: Home, storedWh: number, pvW: readonly number[], loadW: readonly number[]): readonly number[] {
  const [step, flows] = [emptyStep(), emptyFlows(storedWh)];
  step.computeW = 0;
  return pvW.map((w, hour) => {
    step.pvW = plausibleW(w);
    step.loadW = plausibleW(loadW[hour]!);
    balanceInto(home, step, flows);
    return flows.pvToBatteryWh;
  });
}

/** Clamps an implausible meter reading. */
const plausibleW = (w: number): number => Math.min(MAX_POWER_W, Math.max(0, w));

/** Horizon of the forecast that a site sends to the coordinator. */
const HOURS = 48;

/**
 * Hourly forecast of the solar and grid power that the site's policy makes available to training. Battery energy is
 * excluded: the household needs it in the evening, and its use is decided in real time. Non-solar power gets its
 * counterfactual intensity, which includes grid import caused hours later.
 */
export function shareOf(
  site: SiteNow,
  forecast: SiteForecast,
  { policy, timeZone }: { readonly policy: Policy; readonly timeZone: string },
  nowMs: number,
): SiteShare {
  const { machine, isGridConnected, power, home } = site;
  const batteryPercent = chargePercent(site);
  const startMs = Math.floor(nowMs / HOUR_MS) * HOUR_MS;
  const hours = Array.from({ length: HOURS }, (_, hour) => startMs + hour * HOUR_MS);
  const mostW = Math.min(machine.mostW, policy.powerCapW ?? machine.mostW);
  const over = (series: Series | undefined, atMs: number): number =>
    series === undefined ? Number.NaN : meanOver(series, atMs, atMs + HOUR_MS);
  const known = (value: number): number | null => (Number.isNaN(value) ? null : value);
  // A partly quiet hour counts as quiet. This affects every window in time zones with a half-hour offset.
  const isOpen = hours.map(
    (fromMs) =>
      policy.mode !== 'off' &&
      !policy.quietHours.some((quiet) =>
        [0, 1, 2, 3].some((quarter) => isWithin(quiet, localTime(fromMs + (quarter * HOUR_MS) / 4, timeZone))),
      ),
  );
  const loadW = hours.map((atMs) => orElse(over(forecast.loadW, atMs), power.loadW ?? 0));
  const midPvW = hours.map((atMs) => orElse(over(forecast.pvW?.mid, atMs), 0));
  const storedWh =
    home === undefined || batteryPercent === undefined
      ? undefined
      : Math.min(1, Math.max(0, batteryPercent / 100)) * home.battery.capacityWh;
  // Solar power that charges the battery is not surplus. In mode always, the plan may still use it, at the emissions
  // that it causes later: none if the battery fills anyway.
  const toBatteryW =
    storedWh !== undefined && policy.batteryFirst && (policy.mode === 'always' || site.estimatedBattery !== undefined)
      ? chargingW(home!, storedWh, midPvW, loadW)
      : [];
  const isSpare = hours.map((atMs) => isSpareAt(site, policy, atMs + HOUR_MS / 2));
  const sun = (pvW: Series | undefined): readonly number[] => {
    const surplusW =
      policy.mode === 'waste'
        ? curtailmentAhead(site, { pvW, loadW: forecast.loadW }, startMs, HOURS)
        : hours.map((atMs, hour) => {
            const outputW = orElse(over(pvW, atMs), 0);
            const margin = policy.mode === 'always' ? 0 : marginW(site, policy, outputW);
            return outputW - loadW[hour]! - (toBatteryW[hour] ?? 0) - margin;
          });
    return surplusW.map((watts, hour) => (isOpen[hour] && isSpare[hour] ? Math.min(mostW, Math.max(0, watts)) : 0));
  };
  const mid = sun(forecast.pvW?.mid);
  const intensity = hours.map((atMs) => over(forecast.intensityGPerKWh, atMs));
  const price = hours.map((atMs) => over(forecast.pricePerKWh, atMs));
  const gridShare = policy.mode === 'always' ? 1 : policy.gridSharePercent / 100;
  const gridW = hours.map((_, hour) => {
    const isClean = !(intensity[hour]! >= (policy.maxIntensityGPerKWh ?? Number.POSITIVE_INFINITY));
    const isCheap = !(price[hour]! > (policy.maxPricePerKWh ?? Number.POSITIVE_INFINITY));
    if (!isGridConnected || !isOpen[hour] || !isClean || !isCheap) return 0;
    if (policy.mode === 'waste') return price[hour]! < 0 ? mostW - mid[hour]! : 0;
    return policy.mode === 'always' ? mostW - mid[hour]! : Math.min(mostW - mid[hour]!, gridShare * mostW);
  });
  const causedG =
    storedWh === undefined
      ? intensity
      : causedByGridG(home!, storedWh, { pvW: midPvW, loadW, intensityGPerKWh: intensity, sunW: mid, gridW });
  // Power below the machine's minimum training power counts as 0.
  const trains = (value: number, hour: number): number => (mid[hour]! + gridW[hour]! >= machine.leastW ? value : 0);
  return {
    startS: startMs / 1000,
    sunW: {
      low: sun(forecast.pvW?.low).map(trains),
      mid: mid.map(trains),
      high: sun(forecast.pvW?.high).map(trains),
    },
    gridW: gridW.map(trains),
    intensityGPerKWh: causedG.map(known),
    ...priceFields(price.map(known)),
    mostW,
    idleW: machine.idleW,
  };
}

const orElse = (value: number, other: number): number => (Number.isNaN(value) ? other : value);
