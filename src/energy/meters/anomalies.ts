import { COUNTERS, QUANTITY_UNITS, type Reading } from './core/reading.ts';

/**
 * Detects implausible changes over time. A suspect reading is withheld and counts as unknown. A jump or a counter reset
 * is accepted once the next reading confirms it (a new meter, a large load).
 */
export type DoubtKind = 'jumps' | 'goes-backwards' | 'sticks';

export interface Doubt {
  readonly kind: DoubtKind;
  readonly what: string;
}

/** History of one quantity of one meter. */
export interface Trace {
  /** The last accepted reading. */
  readonly believed?: Reading;
  /** The latest reading, if it was rejected. */
  readonly doubted?: Reading;
  /** Since when the meter has reported exactly the same value, to detect a frozen sensor. */
  readonly sameSinceMs?: number;
}

/** Largest plausible change between two polls. */
const JUMP_W = 25_000;
const JUMP_PERCENT = 40;
/** A meter is frozen if its nonzero values stay identical this long. The longer limit is for a single power value. */
export const STUCK_MS = 15 * 60_000;
export const STUCK_ALONE_MS = 60 * 60_000;

export interface ScreenedReading {
  readonly trace: Trace;
  readonly doubt: Doubt | undefined;
}

export function screenReading({ believed, doubted, sameSinceMs }: Trace, reading: Reading): ScreenedReading {
  const last = doubted ?? believed;
  const since = last?.value === reading.value && sameSinceMs !== undefined ? sameSinceMs : reading.atMs;
  const doubt = believed === undefined ? undefined : doubtOf(believed, reading);
  if (doubt === undefined || (doubted !== undefined && doubtOf(doubted, reading) === undefined))
    return { trace: { believed: reading, sameSinceMs: since }, doubt: undefined };
  return { trace: { ...(believed === undefined ? {} : { believed }), doubted: reading, sameSinceMs: since }, doubt };
}

function doubtOf(before: Reading, { quantity, value, atMs }: Reading): Doubt | undefined {
  const change = value - before.value;
  const unit = QUANTITY_UNITS[quantity];
  if (COUNTERS.has(quantity)) {
    if (change < 0)
      return { kind: 'goes-backwards', what: `${quantity} went back from ${show(before.value)} to ${show(value)} Wh` };
    const hours = Math.max(atMs - before.atMs, 1_000) / 3_600_000;
    if (change / hours > 4 * JUMP_W && change > 1_000)
      return { kind: 'jumps', what: `${quantity} rose by ${show(change)} Wh, which is implausible in that time` };
    return undefined;
  }
  const maxChange = unit === 'W' ? JUMP_W : unit === '%' ? JUMP_PERCENT : Number.POSITIVE_INFINITY;
  if (Math.abs(change) <= maxChange) return undefined;
  return { kind: 'jumps', what: `${quantity} jumped from ${show(before.value)} to ${show(value)} ${unit}` };
}

/**
 * Detects a frozen meter: all of its nonzero power readings are exactly unchanged. One constant value is weak evidence,
 * because an inverter at its limit is constant too.
 *
 * @param traces one per measured power
 */
export function detectFrozenMeter(traces: readonly Trace[], nowMs: number): Doubt | undefined {
  const live = traces.filter(({ believed }) => believed !== undefined && believed.value !== 0);
  if (live.length === 0) return undefined;
  const sinceMs = Math.max(...live.map(({ sameSinceMs }) => sameSinceMs ?? nowMs));
  const forMs = nowMs - sinceMs;
  if (forMs < (live.length > 1 ? STUCK_MS : STUCK_ALONE_MS)) return undefined;
  const values = live.map(({ believed }) => `${believed!.quantity} ${show(believed!.value)}`).join(', ');
  return { kind: 'sticks', what: `it has reported exactly ${values} for ${Math.round(forMs / 60_000)} minutes` };
}

const show = (value: number): string => value.toLocaleString('en', { maximumFractionDigits: 1 });
