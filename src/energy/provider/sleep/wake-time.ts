/** When a waiting provider must be awake again. Each function returns undefined if it must stay awake now. Pure. */

import type { ExplainedStatus, Reason } from '../../../exchange/protocol/status.ts';
import { SLEEP_POLL_S } from '../../queue/supply.ts';
import type { Site } from '../../site/site-schema.ts';

/** Time to reconnect and to pass the policy's start delay. */
const LEAD_MS = 10 * 60_000;
/** Forecasts age, and some hardware clocks cannot set an alarm a day ahead. */
const MAX_SLEEP_MS = 12 * 3_600_000;

/** Pauses whose end follows from the clock or a forecast. The end of the others is noticed only while awake. */
const PREDICTABLE: ReadonlySet<string> = new Set<Reason>([
  'no-sun',
  'no-waste',
  'planned-later',
  'quiet-hours',
  'dirty-power',
  'dear-power',
  'data-budget',
]);

const wakeBefore = (windowMs: number, nowMs: number): number | undefined =>
  windowMs - LEAD_MS > nowMs ? Math.min(windowMs - LEAD_MS, nowMs + MAX_SLEEP_MS) : undefined;

/** For an island in a run. @param isConnected a paused island stays connected until it has uploaded its state */
export function islandWakeMs(
  { state, reason, next }: ExplainedStatus,
  isConnected: boolean,
  nowMs: number,
): number | undefined {
  if (isConnected || state !== 'away' || !PREDICTABLE.has(reason) || next?.atS == null) return undefined;
  return wakeBefore(1000 * next.atS, nowMs);
}

/**
 * For a provider without a lease. Inside a window, only a machine that is awake learns of work, so it polls,
 * or follows the server's plan.
 * @param offer undefined if nothing is on offer; without windows, the machine is always on offer
 * @param plannedMs from a community server: when it wants the machine awake again, or null while it needs the machine
 */
export function marketWakeMs(
  offer: { readonly windows: readonly { readonly fromS: number; readonly untilS: number }[] } | undefined,
  mode: Site['machine']['sleep'],
  nowMs: number,
  plannedMs?: number | null,
): number | undefined {
  if (offer === undefined) return nowMs + MAX_SLEEP_MS;
  const ahead = offer.windows.filter(({ untilS }) => 1000 * untilS > nowMs).map(({ fromS }) => 1000 * fromS);
  const windowMs = offer.windows.length === 0 ? nowMs : Math.min(...ahead);
  if (windowMs > nowMs) return wakeBefore(windowMs, nowMs);
  if (mode !== 'between-jobs' || plannedMs === null) return undefined;
  // Without a plan, machines wake at different times, so that a waiting job finds one sooner.
  return Math.min(plannedMs ?? nowMs + 1000 * SLEEP_POLL_S, nowMs + MAX_SLEEP_MS);
}
