import { HOUR_S } from './outlook.ts';

/** Chosen on the first year of `npm run bench energy -- --only marginal`. */
export const TUNING = {
  /** A move must pay for its hand-over within this time. */
  stayS: 2_000,
  /** The shortest time on one machine. */
  minStayS: HOUR_S / 2,
  /** A job stops waiting when its remaining time is `margin` × its work + `reserveS`. */
  margin: 1.1,
  reserveS: 3 * HOUR_S,
  /** The discount on uncertain cleaner hours. A job that counts on them in vain must later train at any rate. */
  doubt: 0.6,
  /** The weight of other jobs in the competition for clean machines. */
  competition: 0.2,
  /** Jobs stop waiting when the work that is due by some deadline exceeds this share of the fleet's usual spare time. */
  maxBacklog: 0.7,
  /** A machine sleeps until the saving that it is expected to miss equals the emissions of this many Wh. */
  wakeWh: 4,
  /** The scale of a five-minute rate's deviation from its scenario, as a share of the mean rate. */
  rateSpread: 0.1,
  maxSleepS: 6 * HOUR_S,
};
export type Tuning = Readonly<typeof TUNING>;
