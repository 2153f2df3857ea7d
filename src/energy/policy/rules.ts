import type { Reason } from '../../exchange/protocol/status.ts';
import { standbyEndMs } from '../schedule/standby.ts';
import { meanOver, type Series } from '../series.ts';
import { clockTime, endOf, isWithin, localTime } from './local-time.ts';
import type { Policy } from './policy-schema.ts';
import type { Signal, SiteForecast, SiteNow } from './site-now.ts';

export interface Stop {
  readonly reason: Reason;
  /** One sentence that tells the machine's owner why training is stopped. */
  readonly what: string;
  /** Expected end, Unix ms; null if unknown. */
  readonly untilMs: number | null;
  /** A command that lets training continue. */
  readonly fix?: string;
}

export interface Situation {
  readonly site: SiteNow;
  readonly forecast: SiteForecast;
  readonly policy: Policy;
  readonly timeZone: string;
  readonly nowMs: number;
  readonly isOn: boolean;
}

type Rule = (situation: Situation) => Stop | null;

/** A meter counts as offline after this long without a reading. */
const METER_TIMEOUT_MS = 120_000;
const GB = 1e9;
/** Longer than the interval at which the GPU's use is sampled. */
const MIN_GPU_WAIT_S = 15;
/** How far a hot GPU or CPU must cool before training starts. */
const COOLING_C = 5;

/** Rules that `resume` cannot override, in priority order. The first that applies is reported. */
export const HARD_RULES: readonly Rule[] = [
  ({ site, nowMs, timeZone }) => {
    const { override } = site;
    if (override === null || override.kind === 'resume' || isOver(override.untilMs, nowMs)) return null;
    const until = override.untilMs === null ? 'until you resume it' : `until ${clockTime(override.untilMs, timeZone)}`;
    return {
      reason: 'paused-by-owner',
      what: `Paused by you ${until}.`,
      untilMs: override.untilMs,
      fix: 'heliotrope resume',
    };
  },
  ({ policy }) =>
    policy.mode === 'off'
      ? {
          reason: 'switched-off',
          what: 'The energy mode is "off".',
          untilMs: null,
          fix: 'heliotrope provide --mode sun',
        }
      : null,
  ({ site, nowMs, timeZone, isOn }) => {
    const strictest = strictestSignal(site, nowMs);
    if (strictest === null) return null;
    const { signal, allowedW } = strictest;
    // Hysteresis: household load fluctuates, so starting requires a 25 % margin.
    const neededW = site.machine.leastW * (signal.of === 'home' && !isOn ? 1.25 : 1);
    if (allowedW >= neededW) return null;
    return {
      reason: 'grid-signal',
      what: `${allowance(strictest, timeZone)}, and training needs ${watts(neededW)}.`,
      untilMs: signal.untilMs,
    };
  },
  ({ site, policy }) => {
    if (site.isGridConnected) return null;
    if (policy.trainInOutage) return null;
    const { batteryPercent, batteryLastsHours: hours } = site;
    const lasts = hours === undefined || !Number.isFinite(hours) ? '' : `, about ${hours.toFixed(0)} h`;
    const has = batteryPercent === undefined ? 'all local power is' : `the battery (${batteryPercent.toFixed(0)} %) is`;
    return { reason: 'grid-outage', what: `The grid is down: ${has} reserved for the home${lasts}.`, untilMs: null };
  },
  ({ site, policy }) => {
    const { maxTemperatureC } = policy;
    const { temperatureC } = site;
    if (maxTemperatureC === undefined || temperatureC === undefined || temperatureC <= maxTemperatureC) return null;
    return {
      reason: 'too-hot',
      what: `The temperature is ${temperatureC.toFixed(0)} °C, above the limit of ${maxTemperatureC} °C.`,
      untilMs: null,
    };
  },
  ({ site: { deviceTemperatureC }, policy: { maxDeviceTemperatureC }, isOn }) => {
    if (deviceTemperatureC === undefined || maxDeviceTemperatureC === undefined) return null;
    const startsAtC = maxDeviceTemperatureC - COOLING_C;
    if (deviceTemperatureC <= (isOn ? maxDeviceTemperatureC : startsAtC)) return null;
    return {
      reason: 'too-hot',
      what: `The GPU or CPU is at ${deviceTemperatureC.toFixed(0)} °C; training continues at ${startsAtC} °C.`,
      untilMs: null,
    };
  },
];

/** Rules that the owner's `resume` overrides temporarily. */
export const SOFT_RULES: readonly Rule[] = [
  ({ site: { otherGpuUse }, policy, nowMs }) => {
    // The wait bridges a game's menus and loading screens.
    const waitMs = 1000 * Math.max(MIN_GPU_WAIT_S, policy.idleAfterS);
    if (!policy.yieldGpu || otherGpuUse === undefined || Math.abs(nowMs - otherGpuUse.atMs) >= waitMs) return null;
    // The host sees this sentence, so only the owner's page names the program.
    return { reason: 'gpu-busy', what: 'Another program is using the GPU.', untilMs: null };
  },
  ({ site, policy, nowMs }) => {
    const { idleSinceMs, idleProblem } = site;
    if (policy.idleOnly && idleProblem !== undefined)
      return { reason: 'owner-active', what: `The machine counts as in use: ${idleProblem}.`, untilMs: null };
    if (!policy.idleOnly || idleSinceMs === undefined) return null;
    const idleMs = 1000 * policy.idleAfterS;
    if (nowMs - idleSinceMs >= idleMs) return null;
    return {
      reason: 'owner-active',
      what: 'The machine is in use.',
      untilMs: idleSinceMs + idleMs,
    };
  },
  ({ policy, timeZone, nowMs }) => {
    if (policy.quietHours.length === 0) return null;
    const local = localTime(nowMs, timeZone);
    if (!policy.quietHours.some((hours) => isWithin(hours, local))) return null;
    const untilMs = endOf(policy.quietHours, nowMs, timeZone);
    const until = untilMs === null ? '' : ` until ${clockTime(untilMs, timeZone)}`;
    return { reason: 'quiet-hours', what: `Quiet hours${until}.`, untilMs };
  },
  ({ site, policy, nowMs }) => {
    const { monthlyDataGB } = policy;
    if (monthlyDataGB === undefined || site.dataThisMonthBytes < monthlyDataGB * GB) return null;
    const now = new Date(nowMs);
    return {
      reason: 'data-budget',
      what: `The monthly data budget of ${monthlyDataGB} GB is used up.`,
      untilMs: Date.UTC(now.getUTCFullYear(), now.getUTCMonth() + 1),
    };
  },
  ({ site: { plan }, nowMs, timeZone }) => {
    const untilMs = standbyEndMs(plan, nowMs);
    if (untilMs === undefined) return null;
    const price = plan!.objective === 'carbon' ? 'emissions' : 'cost';
    return {
      reason: 'planned-later',
      what: `The run's schedule defers training to ${clockTime(untilMs, timeZone)}: other hours or islands give more progress for the same ${price}.`,
      untilMs,
      fix: 'heliotrope resume',
    };
  },
];

/** Rules that apply only when training would use grid power. */
export const GRID_RULES: readonly Rule[] = [
  ({ site, forecast, policy, nowMs, timeZone }) => {
    const { maxIntensityGPerKWh: most } = policy;
    if (most === undefined) return null;
    const { intensityGPerKWh: now } = site;
    if (now !== undefined && now < most) return null;
    const untilMs = firstBelow(forecast.intensityGPerKWh, most, nowMs);
    const have =
      now === undefined
        ? "The grid's carbon intensity is unknown"
        : `The grid's carbon intensity is ${now.toFixed(0)} g/kWh`;
    return {
      reason: 'dirty-power',
      what: `${have}; training starts below ${most} g/kWh${expected(untilMs, timeZone)}.`,
      untilMs,
    };
  },
  ({ site, forecast, policy, nowMs, timeZone }) => {
    const { maxPricePerKWh: most } = policy;
    if (most === undefined) return null;
    const { pricePerKWh: now } = site;
    if (now !== undefined && now <= most) return null;
    const untilMs = firstBelow(forecast.pricePerKWh, most, nowMs);
    const have = now === undefined ? 'The electricity price is unknown' : `A kWh costs ${now.toFixed(2)}`;
    return {
      reason: 'dear-power',
      what: `${have}; training starts at ${most} or less${expected(untilMs, timeZone)}.`,
      untilMs,
    };
  },
  ({ site: { plan }, nowMs, timeZone }) => {
    const hour = plan === undefined ? -1 : Math.floor((nowMs / 1000 - plan.startS) / 3600);
    // Ignore an expired plan.
    if (plan === undefined || hour < 0 || hour >= plan.gridWh.length || plan.gridWh[hour]! > 0) return null;
    const next = plan.gridWh.findIndex((wh, at) => at > hour && wh > 0);
    const untilMs = 1000 * (plan.startS + 3600 * (next < 0 ? plan.gridWh.length : next));
    const better = plan.objective === 'carbon' ? 'cleaner' : 'cheaper';
    const at = clockTime(untilMs, timeZone);
    return {
      reason: 'planned-later',
      what:
        next < 0
          ? `The run's schedule needs no grid power from this site until ${at}.`
          : `The run's schedule defers training to ${at}, when grid power is ${better}.`,
      untilMs,
      fix: 'heliotrope resume',
    };
  },
];

/** Pauses training on solar surplus when a required meter has sent no reading for METER_TIMEOUT_MS. */
export const meterRule: Rule = ({ site, nowMs }) => {
  const { silentMeter } = site;
  if (silentMeter === undefined || nowMs - silentMeter.sinceMs < METER_TIMEOUT_MS) return null;
  return {
    reason: 'meter-silent',
    what: `The meter ${silentMeter.name} has sent no reading for ${Math.round((nowMs - silentMeter.sinceMs) / 60_000)} min, so the solar surplus is unknown.`,
    untilMs: null,
    fix: 'heliotrope doctor',
  };
};

export const firstOf = (rules: readonly Rule[], situation: Situation): Stop | null => {
  for (const rule of rules) {
    const stop = rule(situation);
    if (stop !== null) return stop;
  }
  return null;
};

const isOver = (untilMs: number | null, nowMs: number): boolean => untilMs !== null && untilMs <= nowMs;

export interface Allowed {
  readonly signal: Signal;
  /** Power that the signal leaves for this machine, W. */
  readonly allowedW: number;
}

/** The active grid signal that leaves the least power, or null. */
export function strictestSignal(site: SiteNow, nowMs: number): Allowed | null {
  return site.signals
    .filter(({ untilMs }) => !isOver(untilMs, nowMs))
    .map((signal) => ({ signal, allowedW: leftToMachineW(signal, site.power) }))
    .reduce<Allowed | null>(
      (strictest, each) => (strictest === null || each.allowedW < strictest.allowedW ? each : strictest),
      null,
    );
}

/** A whole-home limit minus the rest of the home's import, from the grid meter or else from PV, load and battery. */
function leftToMachineW(
  { limitW, of }: Signal,
  { gridW, computeW, loadW = 0, pvW = 0, batteryW = 0 }: SiteNow['power'],
): number {
  if (of !== 'home') return limitW;
  const othersW = gridW === undefined ? loadW - pvW - batteryW : gridW - computeW;
  return Math.max(0, limitW - othersW);
}

/** Describes a signal's source, limit and end time, without a final period. */
export function allowance({ signal, allowedW }: Allowed, timeZone: string): string {
  const until = signal.untilMs === null ? '' : ` until ${clockTime(signal.untilMs, timeZone)}`;
  const left =
    signal.of === 'home'
      ? `the home to import ${watts(signal.limitW)}${until}, which leaves ${watts(allowedW)}`
      : `${watts(allowedW)}${until}`;
  return `${signal.from} allows ${left}`;
}

/** First time from now at which a forecast is at or below `limit`; null if never. */
function firstBelow(series: Series | undefined, limit: number, nowMs: number): number | null {
  if (series === undefined) return null;
  const { startMs, stepMs, values } = series;
  for (let i = Math.max(0, Math.floor((nowMs - startMs) / stepMs)); i < values.length; i++)
    if (meanOver(series, Math.max(nowMs, startMs + i * stepMs), startMs + (i + 1) * stepMs) <= limit)
      return Math.max(nowMs, startMs + i * stepMs);
  return null;
}

export const watts = (powerW: number): string => `${Math.round(powerW)} W`;
export const expected = (atMs: number | null, timeZone: string): string =>
  atMs === null ? '' : `, expected at ${clockTime(atMs, timeZone)}`;
