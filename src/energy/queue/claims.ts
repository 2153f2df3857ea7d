import { HOUR_S } from './outlook.ts';
import { type Fit, meanFleetSpeed, openSeconds, type QueuedJob } from './supply.ts';
import type { Tuning } from './tuning.ts';

/** After this long without a machine, a job that needs one may take any. */
export const MAX_STARVATION_S = 6 * HOUR_S;
/**
 * At this load, other jobs would use the clean hours anyway, so a wait only adds its overhead. Without a limit on
 * waiting that follows the load, a simulated fleet at 90 % met fewer than half of its deadlines.
 */
const FULL_LOAD = 0.75;

/** The machines within the budget. If there is none, the cheapest train as much as the budget pays for. */
export function affordable({
  fits,
  maxMicroPerToken,
  minIslands,
}: Pick<QueuedJob, 'fits' | 'maxMicroPerToken' | 'minIslands'>) {
  if (fits.every(({ microPerToken }) => microPerToken <= maxMicroPerToken)) return fits;
  const prices = fits.map(({ microPerToken }) => microPerToken).sort((a, b) => a - b);
  const limit = Math.max(maxMicroPerToken, prices[minIslands - 1] ?? prices.at(-1)!);
  return fits.filter(({ microPerToken }) => microPerToken <= limit);
}

/** A job during one round of decisions. */
export interface Claim {
  readonly job: QueuedJob;
  readonly fits: readonly Fit[];
  /** The tokens per second that meet the deadline if the job trains whenever a machine is open. */
  readonly neededPerS: number;
  /** That speed as a share of a typical machine's. */
  readonly pace: number;
  readonly isUrgent: boolean;
  readonly isOverdue: boolean;
  islands: Fit[];
}

export function claimOf(job: QueuedJob, nowS: number, { margin, reserveS }: Tuning): Claim {
  const { tokensLeft, deadlineS, deniedSinceS, uncertainty, minIslands } = job;
  const fits = affordable(job);
  const isOverdue = deniedSinceS !== null && nowS - deniedSinceS >= MAX_STARVATION_S;
  if (deadlineS === null || fits.length === 0)
    return { job, fits, isOverdue, islands: [], neededPerS: 0, pace: Number.MAX_VALUE, isUrgent: false };
  const openS = Math.max(1, openSeconds(fits, nowS, deadlineS));
  const workS = tokensLeft / ((minIslands * fits.reduce((sum, fit) => sum + fit.tokensPerS, 0)) / fits.length);
  const isUrgent = margin * uncertainty * workS + reserveS >= openS;
  return { job, fits, isOverdue, islands: [], neededPerS: tokensLeft / openS, pace: workS / openS, isUrgent };
}

/**
 * The latest deadline by which too much work is due: the feasibility test of earliest-deadline-first scheduling, with
 * room for the jobs that are still to come. A job's work counts in the time that all of its machines together would need.
 */
export function congestedUntilS(claims: readonly Claim[], nowS: number, load: number, { maxBacklog }: Tuning): number {
  const maxShare = maxBacklog * (1 - load);
  const due = claims.filter(({ job, fits }) => job.deadlineS !== null && fits.length > 0);
  const fleetSpeeds = new Map<readonly Fit[], number>();
  let [workS, untilS] = [0, Number.NEGATIVE_INFINITY];
  for (const { job, fits } of due.sort((a, b) => a.job.deadlineS! - b.job.deadlineS!)) {
    if (!fleetSpeeds.has(fits)) fleetSpeeds.set(fits, meanFleetSpeed(fits));
    workS += job.tokensLeft / fleetSpeeds.get(fits)!;
    // The first job has no competitor, and its own margin decides, unless others are bound to arrive.
    if ((job !== due[0]!.job || load >= FULL_LOAD) && workS > maxShare * (job.deadlineS! - nowS))
      untilS = job.deadlineS!;
  }
  return untilS;
}
