import type { Reason } from '../../exchange/protocol/status.ts';
import { HOUR_MS } from '../series.ts';
import { clockTime } from './local-time.ts';
import { meterRule, type Situation, type Stop, watts } from './rules.ts';
import type { PolicyMemory, Probe, SiteNow } from './site-now.ts';
import { nextWasteMs } from './waste-forecast.ts';

/**
 * Mode `waste`: trains on solar power that the inverter would curtail at its export limit.
 *
 * No meter shows that power, because the inverter produces only what the home can use or export. The policy therefore
 * probes for it (perturb and observe). While export is at its limit, it raises the machine's power. If the inverter
 * follows, the power was being curtailed. If the home exports less, imports or draws on its battery, the policy lowers
 * the power by that shortfall, and waits longer before each further probe.
 *
 * Every shortfall is charged to a leaky bucket of `importToleranceWh`, which drains in an hour. No probe starts while
 * the bucket is full.
 */

/** Tolerance within which an inverter holds its export limit, W. */
export const AT_LIMIT_W = 50;
/** Time for an inverter to follow a load step (seconds) and for the meters to show it (polled every 10 s). */
const SETTLE_MS = 20_000;
/** The wait after a failed probe doubles from the first value to the second. */
const BACKOFF_MS = { first: 60_000, max: 16 * 60_000 };
/** Training for this long without a lasting shortfall resets the backoff. */
const STEADY_MS = 5 * 60_000;
/** A probe raises the power by this share of the machine's maximum. */
const STEP_SHARE = 0.2;
/** Time constant of the average shortfall before a start. */
const OFFSET_MS = 30_000;
/** A longer gap between decisions means that the machine slept. */
const MAX_INTERVAL_MS = 60_000;

const NO_PROBE: Probe = {
  powerW: 0,
  changedMs: 0,
  offsetW: 0,
  shortSinceMs: null,
  failures: 0,
  retryMs: 0,
  spentWh: 0,
};

export type WasteDecision = { readonly memory: PolicyMemory } & (
  | { readonly powerW: number; readonly reason: Reason; readonly what: string }
  | { readonly stop: Stop }
);

/** @param maxW the machine's current power limit */
export function decideByCurtailment(situation: Situation, memory: PolicyMemory, maxW: number): WasteDecision {
  const { site } = situation;
  if (!Number.isFinite(site.home?.exportLimitW))
    return { memory, stop: noWaste(situation, 'The site has no export limit') };
  const shortW = shortfallW(site);
  // Without readings, a shortfall would go unnoticed, so even a short dropout stops training.
  if (shortW === undefined) return { memory, stop: meterRule(situation) ?? UNMETERED };
  if (site.isCurtailmentExact === true) return withoutProbing(situation, memory, shortW, maxW);
  const probe = drained(situation, memory);
  return memory.isOn ? running(situation, memory, probe, shortW, maxW) : waiting(situation, memory, probe, shortW);
}

const UNMETERED: Stop = {
  reason: 'meter-silent',
  what: 'Probing for curtailed solar power needs current readings of the grid power and of any battery power.',
  untilMs: null,
  fix: 'heliotrope doctor',
};

/**
 * How much more power the grid and the battery would take, W. At 0, any further solar power is curtailed. A battery
 * that charges below its maximum rate could take more; an idle one is taken to be full. Undefined if unknown.
 */
function shortfallW({ power: { gridW, batteryW }, home }: SiteNow): number | undefined {
  const { exportLimitW, battery } = home!;
  if (gridW === undefined || (batteryW === undefined && battery.capacityWh > 0)) return undefined;
  const chargingW = -(batteryW ?? 0);
  // A battery that only a meter reports has no known maximum rate.
  const maxChargeW = battery.capacityWh > 0 ? battery.maxChargeW : 2 * chargingW;
  const batteryShortW = Math.max(0, chargingW > AT_LIMIT_W ? maxChargeW - chargingW : -chargingW);
  // Small negative values are kept, so that meter noise cancels in a sum.
  return Math.max(-AT_LIMIT_W, gridW + exportLimitW) + batteryShortW;
}

/** For simulators whose steps are too long for a probe. */
function withoutProbing(situation: Situation, memory: PolicyMemory, shortW: number, maxW: number): WasteDecision {
  const { power, machine } = situation.site;
  const { curtailedW = 0, computeW } = power;
  const wastedW = curtailedW + (memory.isOn ? computeW : 0) - (curtailedW > 0 ? 0 : Math.max(0, shortW));
  if (wastedW >= machine.leastW) return using(memory, Math.min(maxW, wastedW));
  const found = `${watts(Math.max(0, wastedW))} of solar power is curtailed (training needs ${watts(machine.leastW)})`;
  return { memory, stop: noWaste(situation, found) };
}

const elapsedHours = ({ nowMs }: Situation, { decidedMs }: PolicyMemory): number =>
  Math.max(0, nowMs - decidedMs) / HOUR_MS;

/** At least 1 Wh, so that a tolerance of 0 still allows an occasional probe. */
const budgetWh = ({ policy }: Situation): number => Math.max(1, policy.importToleranceWh);

function drained(situation: Situation, memory: PolicyMemory): Probe {
  const { nowMs } = situation;
  const probe = memory.probe ?? NO_PROBE;
  return {
    ...probe,
    spentWh: Math.max(0, probe.spentWh - budgetWh(situation) * elapsedHours(situation, memory)),
    // Times in the future mean that the clock was set back.
    changedMs: Math.min(probe.changedMs, nowMs),
    shortSinceMs: probe.shortSinceMs === null ? null : Math.min(probe.shortSinceMs, nowMs),
    retryMs: Math.min(probe.retryMs, nowMs + BACKOFF_MS.max),
  };
}

/** When the backoff and the energy budget allow the next probe. */
const nextProbeMs = (situation: Situation, { retryMs, spentWh }: Probe): number =>
  Math.max(retryMs, situation.nowMs + Math.ceil(HOUR_MS * (spentWh / budgetWh(situation) - 1)));

/** While paused: starts a probe once export has been at its limit for `startDelayS`, apart from load spikes. */
function waiting(situation: Situation, before: PolicyMemory, last: Probe, shortW: number): WasteDecision {
  const { site, policy, nowMs, timeZone } = situation;
  const isAtLimit = shortW <= AT_LIMIT_W && site.power.pvW !== 0;
  const shortSinceMs = isAtLimit ? null : (last.shortSinceMs ?? nowMs);
  const isSpike = shortSinceMs !== null && nowMs - shortSinceMs < SETTLE_MS;
  const timerSinceMs = isAtLimit ? Math.min(nowMs, before.timerSinceMs ?? nowMs) : isSpike ? before.timerSinceMs : null;
  // Many inverters regulate to a small import. That offset, averaged over recent readings, is not a shortfall.
  const weight = isAtLimit ? Math.min(1, (elapsedHours(situation, before) * HOUR_MS) / OFFSET_MS) : 0;
  const offsetW = Math.max(0, last.offsetW + weight * (shortW - last.offsetW));
  const probe = { ...last, powerW: 0, offsetW, shortSinceMs };
  const memory = { ...before, timerSinceMs, probe };
  if (timerSinceMs === null) {
    const found = shortW > AT_LIMIT_W ? `The grid and any battery would take ${watts(shortW)} more` : 'There is no sun';
    return { memory, stop: noWaste(situation, `${found}, so no solar power is curtailed`) };
  }
  const atMs = Math.max(timerSinceMs + 1000 * policy.startDelayS, nextProbeMs(situation, probe));
  if (isAtLimit && atMs <= nowMs) {
    const powerW = site.machine.leastW;
    return probing({ ...memory, probe: { ...probe, powerW, changedMs: nowMs } }, powerW);
  }
  const why =
    probe.spentWh > budgetWh(situation)
      ? `Probes have used up their ${budgetWh(situation)} Wh per hour`
      : probe.retryMs > nowMs
        ? 'The last probe found too little curtailed solar power'
        : 'Export is at its limit';
  const untilMs = Math.max(nowMs, atMs);
  return {
    memory,
    stop: { reason: 'probes-soon', what: `${why}; the next probe is at ${clockTime(untilMs, timeZone)}.`, untilMs },
  };
}

/** While training: lowers the power after a lasting shortfall, and otherwise probes for more. */
function running(situation: Situation, memory: PolicyMemory, last: Probe, shortW: number, maxW: number): WasteDecision {
  const { site, nowMs } = situation;
  const { leastW } = site.machine;
  // Another rule, such as a negative price, may have started training.
  const powerW = Math.min(maxW, Math.max(leastW, last.powerW));
  const causedW = Math.min(powerW, shortW - last.offsetW);
  // A small shortfall passes as noise only while the budget covers it.
  const isShort = causedW > (last.spentWh > budgetWh(situation) ? 0 : noiseW(site));
  const hours = Math.min(elapsedHours(situation, memory), MAX_INTERVAL_MS / HOUR_MS);
  const shortSinceMs = isShort ? (last.shortSinceMs ?? nowMs) : null;
  const probe = { ...last, powerW, shortSinceMs, spentWh: Math.max(0, last.spentWh + causedW * hours) };
  if (shortSinceMs !== null && nowMs - shortSinceMs >= SETTLE_MS) return backOff(situation, memory, probe, causedW);
  const heldMs = nowMs - probe.changedMs;
  if (heldMs < SETTLE_MS && probe.retryMs <= nowMs) return probing({ ...memory, probe }, powerW);
  const steady = heldMs >= STEADY_MS ? { ...probe, failures: 0 } : probe;
  if (isShort || powerW >= maxW || nextProbeMs(situation, probe) > nowMs)
    return using({ ...memory, probe: steady }, powerW);
  const raisedW = Math.min(maxW, powerW + STEP_SHARE * maxW);
  return probing({ ...memory, probe: { ...steady, powerW: raisedW, changedMs: nowMs } }, raisedW);
}

const noiseW = ({ machine }: SiteNow): number => Math.min(AT_LIMIT_W, machine.leastW / 8);

function backOff(situation: Situation, memory: PolicyMemory, last: Probe, causedW: number): WasteDecision {
  const { site, nowMs } = situation;
  const waitMs = Math.min(BACKOFF_MS.max, BACKOFF_MS.first * 2 ** last.failures);
  // The margin covers the error of a single reading.
  const powerW = Math.max(0, last.powerW - causedW - noiseW(site) / 2);
  const failures = waitMs < BACKOFF_MS.max ? last.failures + 1 : last.failures;
  const probe = { ...last, powerW, changedMs: nowMs, shortSinceMs: null, failures, retryMs: nowMs + waitMs };
  if (powerW >= site.machine.leastW) return using({ ...memory, probe }, powerW);
  const found = `Only ${watts(powerW)} of solar power is curtailed (training needs ${watts(site.machine.leastW)})`;
  return { memory: { ...memory, probe: { ...probe, powerW: 0 } }, stop: noWaste(situation, found) };
}

const using = (memory: PolicyMemory, powerW: number): WasteDecision => ({
  memory,
  powerW,
  reason: 'at-work',
  what: `Using ${watts(powerW)} of solar power that would be curtailed.`,
});

const probing = (memory: PolicyMemory, powerW: number): WasteDecision => ({
  memory,
  powerW,
  reason: 'probing',
  what: `Probing for curtailed solar power at ${watts(powerW)}.`,
});

function noWaste(situation: Situation, found: string): Stop {
  const { pricePerKWh: price } = situation.site;
  const untilMs = nextWasteMs(situation);
  const cost = price === undefined ? '' : `, and a kWh costs ${price.toFixed(2)}`;
  const until = untilMs === null ? '' : `; wasted energy is expected at ${clockTime(untilMs, situation.timeZone)}`;
  return { reason: 'no-waste', what: `${found}${cost}${until}.`, untilMs };
}
