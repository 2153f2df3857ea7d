import { type ExplainedStatus, explainedStatus, type Reason } from '../../exchange/protocol/status.ts';
import { clockTime } from './local-time.ts';
import type { Policy } from './policy-schema.ts';
import {
  allowance,
  expected,
  firstOf,
  GRID_RULES,
  HARD_RULES,
  meterRule,
  type Situation,
  SOFT_RULES,
  type Stop,
  strictestSignal,
  watts,
} from './rules.ts';
import type { PolicyMemory, SiteForecast, SiteNow, Vehicle } from './site-now.ts';
import {
  chargePercent,
  homeSurplusW,
  isLeftToBattery,
  METER_NOISE_W,
  marginW,
  nextSurplusMs,
  priorityChargingW,
  surplusW,
  takenFirst,
} from './surplus.ts';
import { decideByCurtailment } from './waste.ts';

export interface Decision {
  /** The site's status: `training`, or `away` with the deciding rule and the next expected change. */
  readonly standing: ExplainedStatus;
  /** Power limit for the machine, W; 0 while paused. */
  readonly powerW: number;
  readonly memory: PolicyMemory;
}

export interface Policies {
  readonly policy: Policy;
  readonly timeZone: string;
}

const HOUR_MS = 3_600_000;
const MAX_STARTS_PER_HOUR = 2;
/** Multiple of the import tolerance at which training stops even before the minimum on time. */
const HARD_IMPORT_FACTOR = 1.5;

/**
 * Decides whether a site's machine trains or pauses, and at what power. Pure.
 *
 * Rules are checked in priority order, and the first that blocks training is reported:
 * 1. Hard rules: manual pause, grid signal, outage, temperature.
 * 2. Soft rules, which `resume` overrides: user activity, quiet hours, data budget.
 * 3. Energy source rules. Only these have hysteresis (delays, minimum on and off times, an import tolerance), so that a
 * passing cloud or a short load spike does not stop training.
 */
export function decide(
  site: SiteNow,
  forecast: SiteForecast,
  { policy, timeZone }: Policies,
  memory: PolicyMemory,
  nowMs: number,
): Decision {
  const situation: Situation = { site, forecast, policy, timeZone, nowMs, isOn: memory.isOn };
  const hard = firstOf(HARD_RULES, situation);
  if (hard !== null) return stopped(situation, memory, hard);
  const { override } = site;
  if (override?.kind === 'resume' && (override.untilMs === null || override.untilMs > nowMs)) {
    const until = override.untilMs === null ? '' : ` until ${clockTime(override.untilMs, timeZone)}`;
    return trains(situation, memory, 'resumed-by-owner', `Resumed by you${until}.`, maxPowerW(situation));
  }
  const soft = firstOf(SOFT_RULES, situation);
  if (soft !== null) return stopped(situation, memory, soft);
  if (policy.mode === 'waste' && site.isGridConnected) return decideByWaste(situation, memory);
  if (site.isCheapNow === true && site.isGridConnected && firstOf(GRID_RULES, situation) === null)
    return trains(situation, memory, 'at-work', 'evcc reports that grid power is cheap now.', maxPowerW(situation));
  // During an outage, training uses only solar power. The battery is reserved for the household.
  if (policy.mode !== 'always' || !site.isGridConnected) return decideBySurplus(situation, memory);
  const grid = firstOf(GRID_RULES, situation);
  if (grid === null) return trains(situation, memory, 'at-work', 'The energy mode is "always".', maxPowerW(situation));
  // Carbon and price limits do not apply to solar surplus.
  return (surplusW(site, policy) ?? 0) >= site.machine.leastW
    ? decideBySurplus(situation, memory)
    : stopped(situation, memory, grid);
}

/** The machine's current power limit, W. */
function maxPowerW({ site, policy, nowMs }: Situation): number {
  const { mostW: most } = site.machine;
  return Math.min(most, policy.powerCapW ?? most, strictestSignal(site, nowMs)?.allowedW ?? most);
}

/** Decides on training with energy that would be wasted: grid power at a negative price, or curtailed solar power. */
function decideByWaste(situation: Situation, memory: PolicyMemory): Decision {
  const { pricePerKWh: price = 0 } = situation.site;
  const grid = price < 0 ? firstOf(GRID_RULES, situation) : undefined;
  if (grid === null) {
    const what = `The price is negative (${Number(price.toPrecision(3))} per kWh), so training may use grid power.`;
    return trains(situation, memory, 'at-work', what, maxPowerW(situation));
  }
  const found = decideByCurtailment(situation, memory, maxPowerW(situation));
  if ('stop' in found) return stopped(situation, found.memory, grid ?? found.stop);
  return trains(situation, found.memory, found.reason, found.what, found.powerW);
}

/** Decides on training with solar surplus and, if permitted, the battery. */
function decideBySurplus(situation: Situation, memory: PolicyMemory): Decision {
  const { site, policy } = situation;
  const { leastW } = site.machine;
  const silent = meterRule(situation);
  if (silent !== null) return stopped(situation, memory, silent);
  const surplus = surplusW(site, policy);
  // Keep the current state during a short meter dropout.
  if (surplus === undefined)
    return memory.isOn
      ? trains(situation, memory, 'at-work', 'A meter reading is temporarily missing.', leastW)
      : stopped(situation, memory, {
          reason: 'meter-silent',
          what: 'No meter reports the solar surplus.',
          untilMs: null,
        });
  const share = 1 - (gridAllowed(situation) ? policy.gridSharePercent / 100 : 0);
  const battery = batteryAllows(situation, memory) && !isImporting(site, (1 - share) * site.power.computeW);
  // Surplus needed to train at minimum power, and the training power that the surplus supports.
  const neededW = share * leastW;
  const supportedW = battery ? maxPowerW(situation) : share === 0 ? maxPowerW(situation) : surplus / share;
  const isEnough = battery || surplus >= neededW;
  const powerW = Math.min(maxPowerW(situation), Math.max(leastW, supportedW));
  const deficitW = battery ? 0 : Math.max(0, share * site.power.computeW - surplus);
  const next = memory.isOn ? running(situation, memory, isEnough, deficitW) : waiting(situation, memory, isEnough);
  if (next.isOn)
    return trains(situation, next, 'at-work', surplusExplanation(situation, surplus, powerW, battery, next), powerW);
  return stopped(situation, next, surplusStop(situation, next, surplus, neededW));
}

const waitingVehicles = ({ site, policy }: Situation): readonly Vehicle[] =>
  takenFirst(site.vehicles ?? [], homeSurplusW(site, policy) ?? 0);

/** Hysteresis while paused: starts after a sustained surplus, within the minimum off time and hourly start limit. */
function waiting({ policy, nowMs }: Situation, memory: PolicyMemory, isEnough: boolean): PolicyMemory {
  const timerSinceMs = isEnough ? (memory.timerSinceMs ?? nowMs) : null;
  const startsMs = memory.startsMs.filter((ms) => ms > nowMs - HOUR_MS);
  const waited = { ...memory, timerSinceMs, startsMs, importWh: 0, decidedMs: nowMs };
  if (timerSinceMs === null || nowMs < startsAtMs(policy, waited)) return waited;
  return {
    isOn: true,
    sinceMs: nowMs,
    timerSinceMs: null,
    importWh: 0,
    startsMs: [...startsMs, nowMs],
    decidedMs: nowMs,
  };
}

/** Earliest start time if the surplus persists. */
function startsAtMs(policy: Policy, { timerSinceMs, sinceMs, startsMs }: PolicyMemory): number {
  const second =
    startsMs.length < MAX_STARTS_PER_HOUR ? Number.NEGATIVE_INFINITY : startsMs.at(-MAX_STARTS_PER_HOUR)! + HOUR_MS;
  return Math.max(timerSinceMs! + 1000 * policy.startDelayS, sinceMs + 60_000 * policy.minOffMinutes, second);
}

/**
 * Hysteresis while training: accumulate excess grid import, which decays during surplus. Stop after a sustained deficit
 * that exceeds the import tolerance, or at once if the import is far above it.
 */
function running(
  { policy, nowMs }: Situation,
  memory: PolicyMemory,
  isEnough: boolean,
  deficitW: number,
): PolicyMemory {
  const hours = Math.max(0, nowMs - memory.decidedMs) / HOUR_MS;
  const importWh =
    isEnough && deficitW === 0 ? Math.max(0, memory.importWh - 100 * hours) : memory.importWh + deficitW * hours;
  const timerSinceMs = isEnough ? null : (memory.timerSinceMs ?? nowMs);
  const continued = { ...memory, importWh, timerSinceMs, decidedMs: nowMs };
  if (timerSinceMs === null) return continued;
  const isLong = nowMs - timerSinceMs >= 1000 * policy.stopDelayS;
  const isOverTolerance = importWh > policy.importToleranceWh;
  const hasRun = nowMs - memory.sinceMs >= 60_000 * policy.minOnMinutes;
  const stops = (isLong && isOverTolerance && hasRun) || importWh > HARD_IMPORT_FACTOR * policy.importToleranceWh;
  return stops ? { ...continued, isOn: false, sinceMs: nowMs, timerSinceMs: null, importWh: 0 } : continued;
}

/** Whether training may use the battery. Starting needs a higher charge than continuing; the reserve is never used. */
function batteryAllows(situation: Situation, { isOn }: PolicyMemory): boolean {
  const { site, policy } = situation;
  // Leave the battery alone while an electric vehicle waits: recharging it would take the vehicle's solar power.
  if (waitingVehicles(situation).length > 0) return false;
  const { batteryPercent, reservePercent } = site;
  if (policy.mode !== 'sun-and-battery' || batteryPercent === undefined || !site.isGridConnected) return false;
  const stop = Math.max(policy.batteryStopPercent, reservePercent);
  const start = Math.max(policy.batteryStartPercent, Math.min(100, stop + 5));
  return isOn ? batteryPercent > stop : batteryPercent >= start;
}

/** A charged battery may still deliver nothing: it may be switched off, at its limit, or waiting for a dearer hour. */
const isImporting = ({ power }: SiteNow, allowedW = 0): boolean => (power.gridW ?? 0) > allowedW + METER_NOISE_W;

const gridAllowed = (situation: Situation): boolean =>
  situation.site.isGridConnected && firstOf(GRID_RULES, situation) === null;

function surplusExplanation(
  { site, policy }: Situation,
  surplus: number,
  powerW: number,
  battery: boolean,
  { importWh }: PolicyMemory,
): string {
  if (battery)
    return `Using the battery at ${site.batteryPercent!.toFixed(0)} %; training stops at ${Math.max(policy.batteryStopPercent, site.reservePercent).toFixed(0)} %.`;
  const available = `${site.power.gridW === undefined ? 'an estimated' : 'the'} ${watts(surplus)} of solar surplus`;
  if (surplus >= site.machine.leastW) return `Using ${powerW < surplus ? watts(powerW) : 'all'} of ${available}.`;
  return `Low solar surplus: ${watts(surplus)} of ${watts(site.machine.leastW)}; training stops after importing ${policy.importToleranceWh} Wh (now ${importWh.toFixed(0)}).`;
}

/** Explains why training is waiting for solar power, and until when. */
function surplusStop(situation: Situation, memory: PolicyMemory, surplus: number, neededW: number): Stop {
  const { site, forecast, policy, nowMs, timeZone } = situation;
  const first = waitingVehicles(situation)
    .map(({ name, moreW }) => `${name}, which would take ${watts(moreW)} more`)
    .join(', and ');
  const has = `${watts(Math.max(0, surplus))} surplus${marginW(site, policy, site.power.pvW ?? 0) > 0 ? ' beyond the margin without a meter' : ''}${first === '' ? '' : ` after ${first}`}`;
  if (memory.timerSinceMs !== null) {
    const atMs = startsAtMs(policy, memory);
    const isSoon = atMs <= memory.timerSinceMs + 1000 * policy.startDelayS;
    return isSoon
      ? { reason: 'starts-soon', what: `${has}: starts in ${countdown(atMs - nowMs)} if it lasts.`, untilMs: atMs }
      : {
          reason: 'rests-between-starts',
          what: `${has}; paused until ${clockTime(atMs, timeZone)} to avoid frequent restarts.`,
          untilMs: atMs,
        };
  }
  const untilMs = nextSurplusMs(site, forecast, policy, neededW, nowMs);
  const { leastW, mostW } = site.machine;
  const speed = leastW < mostW ? ` to train at reduced speed (full speed takes ${watts(mostW)})` : '';
  return {
    reason: 'no-sun',
    what: `${has}${batteryClause(situation)}; needs ${watts(neededW)}${speed}${expected(untilMs, timeZone)}.`,
    untilMs,
  };
}

/** The part that the battery plays in a wait for solar surplus. */
function batteryClause({ site, policy }: Situation): string {
  const { batteryPercent, reservePercent } = site;
  if (policy.mode === 'sun-and-battery' && batteryPercent !== undefined) {
    const startPercent = Math.max(policy.batteryStartPercent, reservePercent);
    return batteryPercent >= startPercent && isImporting(site)
      ? `, and the home imports ${watts(site.power.gridW!)} that its battery does not supply`
      : `, battery at ${batteryPercent.toFixed(0)} % of ${startPercent.toFixed(0)} %`;
  }
  const { pvW = 0, loadW = 0 } = site.power;
  if (isLeftToBattery(site, policy) && pvW > loadW)
    return ', because the battery has no meter and may need the rest of today’s sun';
  if (priorityChargingW(site, policy) === 0) return '';
  const percent = chargePercent(site);
  const known = batteryPercent === undefined ? 'estimated at' : 'at';
  return ` while the battery charges${percent === undefined ? '' : ` (${known} ${Math.floor(percent)} %)`}`;
}

function trains(situation: Situation, memory: PolicyMemory, reason: Reason, what: string, powerW: number): Decision {
  const { site, nowMs, timeZone } = situation;
  const strictest = strictestSignal(site, nowMs);
  // If a grid signal limits the power, name its source.
  const isDimmed = strictest !== null && powerW < site.machine.mostW && powerW >= strictest.allowedW;
  const status = isDimmed
    ? explainedStatus('training', 'grid-signal', `${what} ${allowance(strictest, timeZone)}.`)
    : explainedStatus('training', reason, what);
  const next = memory.isOn
    ? { ...memory, decidedMs: nowMs }
    : { ...memory, isOn: true, sinceMs: nowMs, timerSinceMs: null, importWh: 0, decidedMs: nowMs };
  return { standing: status, powerW, memory: next };
}

function stopped({ nowMs }: Situation, memory: PolicyMemory, { reason, what, untilMs, fix }: Stop): Decision {
  // A stop caused by a rule, not by low surplus, does not count toward the minimum off time or the start limit.
  const next = memory.isOn
    ? {
        ...memory,
        isOn: false,
        sinceMs: 0,
        timerSinceMs: null,
        importWh: 0,
        startsMs: memory.startsMs.slice(0, -1),
        decidedMs: nowMs,
      }
    : { ...memory, decidedMs: nowMs };
  const atS = untilMs === null ? null : untilMs / 1000;
  return {
    standing: { state: 'away', reason, next: { what, atS }, fix: fix ?? null },
    powerW: 0,
    memory: next,
  };
}

/** Formats a duration as `0:45` (minutes and seconds) or `2 h 05 min`. */
export function countdown(ms: number): string {
  const seconds = Math.max(0, Math.ceil(ms / 1000));
  if (seconds < 3600) return `${Math.floor(seconds / 60)}:${String(seconds % 60).padStart(2, '0')}`;
  const minutes = Math.round(seconds / 60);
  return `${Math.floor(minutes / 60)} h ${String(minutes % 60).padStart(2, '0')} min`;
}
