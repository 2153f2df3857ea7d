/**
 * Chooses the queued jobs that start shortly before they get a machine. Their runs are then prepared, and their orders
 * placed, while the machine finishes another job or waits for its window. Pure.
 */

import { placeJobs, type QueuedJob } from '../../energy/queue/place-jobs.ts';
import { hoursOfJob, rangeAt } from './daily-hours.ts';
import { LEAVE_S, type OfferFit } from './fleet.ts';
import { isDone } from './job-demand.ts';
import type { JobRecord } from './job-record.ts';
import type { Candidate } from './waiting-reason.ts';

/** A longer time would fix the order of the queue earlier, and hold the server's memory for longer. */
export const LEAD_S = 60;

/**
 * @param candidates the jobs that want machines, in the order in which they get them
 * @param mayStart whether the limits allow a job, beside the running ones and those that are `placed`
 * @returns the IDs of the jobs that will have machines in `LEAD_S`; none if no machine is about to become free
 */
export function placedSoon(
  candidates: readonly Candidate[],
  mayStart: (job: JobRecord, placed: ReadonlySet<string>) => boolean,
  nowS: number,
  load: number,
): ReadonlySet<string> {
  const soonS = nowS + LEAD_S;
  const isEnding = ({ job, queued }: Candidate): boolean =>
    queued.holds.length > 0 && (isDone(job) || (job.progress.endsAtS ?? soonS) < soonS);
  // A machine that is off may boot at the last moment.
  const opens = ({ isOpen, windows }: OfferFit): boolean =>
    !isOpen && windows.some(({ fromS, untilS }) => fromS <= soonS && soonS + LEAVE_S < untilS);
  const shared = [...new Set(candidates.map(({ queued }) => queued.fits))];
  if (!candidates.some(isEnding) && !shared.some((fits) => fits.some(opens))) return new Set();
  const opened = new Map(
    shared.map((fits) => [fits, fits.map((fit) => (opens(fit) ? { ...fit, isOpen: true } : fit))]),
  );
  const jobs = candidates
    .filter((each) => !isEnding(each) && rangeAt(hoursOfJob(each.job, nowS), soonS)!.fromS <= soonS)
    .map(
      ({ job, queued }): QueuedJob => ({
        ...queued,
        fits: opened.get(queued.fits)!,
        mayStart: (placed) => mayStart(job, placed),
      }),
    );
  return new Set([...placeJobs(jobs, nowS, load)].flatMap(([id, { islands }]) => (islands.length > 0 ? [id] : [])));
}
