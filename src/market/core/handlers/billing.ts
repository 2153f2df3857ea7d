import { costMicro } from '../ledger/money.ts';
import type { Lease } from '../model/state.ts';

/** The cumulative cost of a lease's work. */

/**
 * Without an hourly cap, billing is limited to this multiple of the promised throughput, so inflated claims do not pay.
 */
const MAX_SPEED_FACTOR = 2;

const elapsedS = ({ life, beganS }: Lease, nowS: number): number =>
  Math.max(0, (life.state === 'closed' ? life.sinceS : nowS) - beganS);

/** The billable part of the tokens that receipts prove. */
export function countedTokens(lease: Lease, provenTokens: number, nowS: number): number {
  if (lease.price.maxPerHourMicro !== undefined) return Math.max(lease.tokens, provenTokens);
  const plausible = Math.ceil(MAX_SPEED_FACTOR * lease.tokensPerS * lease.islands * (elapsedS(lease, nowS) + 60));
  return Math.max(lease.tokens, Math.min(provenTokens, plausible));
}

/**
 * The lower of the token price and the hourly cap. Training time is measured by the market's clock, minus the idle time
 * that the provider reported: the tenant cannot shorten it, and the provider cannot extend it beyond the lease.
 */
export function totalCostMicro(lease: Lease, nowS: number): number {
  const { tokens, price, islands, idleS = 0 } = lease;
  const forTokens = costMicro(tokens, price.perMTokensMicro, 1e6);
  if (price.maxPerHourMicro === undefined) return forTokens;
  // The clock has a resolution of one second, so any work takes at least one.
  const trainingS = Math.max(1, Math.round(islands * elapsedS(lease, nowS) - idleS));
  return Math.min(forTokens, costMicro(trainingS, price.maxPerHourMicro, 3_600));
}
