/**
 * Sampling rates for verifying work by recomputation. New providers are checked often and reliable ones rarely, but
 * never with probability zero. Reputation has a half-life of 30 days, and failed verification lowers it at once.
 *
 * Cheating is unprofitable because payment is held in the meantime, and a failed check forfeits all of it.
 */

/**
 * While a run is active, payment is held for at least this many merges and seconds, so that verification can finish.
 * After a day the market pays automatically (`MarketRules.objectionS`).
 */
export const PAYMENT_HOLD = { rounds: 120, seconds: 600 } as const;

const MIN_CHANCE = 0.02;
/** Verification probability per unit of (1 − reliability): 0.13 for a new provider, 0.03 after ten fulfilled leases. */
const SLOPE = 0.4;

/** The reliability of a provider without history (`reputation.ts`). */
export const NEWCOMER_RELIABILITY = 2 / 3;

/** An update's initial verification probability, given its provider's reliability. The first is always verified. */
export const chanceOfCheck = (reliability: number): number =>
  Math.min(1, Math.max(MIN_CHANCE, SLOPE * (1 - reliability)));

/** The verification probability after an island has passed `passed` checks in this run. */
export const chanceAfter = (chance: number, passed: number): number => Math.max(MIN_CHANCE, chance / (1 + passed / 4));
