/** Exponential backoff: `firstMs` for attempt 0, doubled for each further attempt, and at most `maxMs`. */
export const backoffMs = (attempt: number, firstMs: number, maxMs: number = Number.POSITIVE_INFINITY): number =>
  Math.min(maxMs, firstMs * 2 ** attempt);
/** {@link backoffMs} for delays in seconds. */
export const backoffS: (attempt: number, firstS: number, maxS?: number) => number = backoffMs;

/** Scales a delay to 50–100 % by `random` in [0, 1), so that many clients do not retry at the same time. */
export const withJitter = (delayMs: number, random: number): number => delayMs * (0.5 + 0.5 * random);
