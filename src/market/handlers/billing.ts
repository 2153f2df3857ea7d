import { costMicro } from '../ledger/money.ts';
import type { Lease } from '../state.ts';

/** What the work of a lease costs so far. */

/** Without an hourly cap, an island is paid for up to this multiple of the speed that it promised: claiming more gains nothing. */
const MAX_SPEED_FACTOR = 2;

const elapsedS = ({ life, beganS }: Lease, nowS: number): number =>
  Math.max(0, (life.state === 'closed' ? life.sinceS : nowS) - beganS);

/** Of the tokens that receipts prove, those that count. */
export function countedTokens(lease: Lease, provenTokens: number, nowS: number): number {
  if (lease.price.maxPerHourMicro !== undefined) return Math.max(lease.tokens, provenTokens);
  const plausible = Math.ceil(MAX_SPEED_FACTOR * lease.tokensPerS * lease.islands * (elapsedS(lease, nowS) + 60));
  return Math.max(lease.tokens, Math.min(provenTokens, plausible));
}

/**
 * The lower of two amounts that the tenant agreed to: the tokens at their price, and the training time at the hourly cap. The time comes from the
 * market's clock, less the idle time that the provider reported: the tenant cannot shorten it, and the provider cannot extend it beyond the lease.
 */
export function totalCostMicro(lease: Lease, nowS: number): number {
  const { tokens, price, islands, idleS = 0 } = lease;
  const forTokens = costMicro(tokens, price.perMTokensMicro, 1e6);
  if (price.maxPerHourMicro === undefined) return forTokens;
  // The clock has whole seconds: work takes one at least.
  const trainingS = Math.max(1, Math.round(islands * elapsedS(lease, nowS) - idleS));
  return Math.min(forTokens, costMicro(trainingS, price.maxPerHourMicro, 3_600));
}
