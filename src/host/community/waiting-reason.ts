import { affordable } from '../../energy/queue/claims.ts';
import type { QueuedJob } from '../../energy/queue/place-jobs.ts';
import { describeOpening } from '../../market/core/matching/next-opening.ts';
import { screenAll, screeningSentences } from '../../market/core/matching/screen.ts';
import type { Market } from '../../market/core/model/state.ts';
import type { OrderRequirements } from '../../market/core/model/terms.ts';
import { count } from '../../util/format.ts';
import { hoursOfJob, hoursText, missedHoursText, missesAllWindows, rangeAt } from './daily-hours.ts';
import type { OfferFit } from './fleet.ts';
import type { JobHealth } from './fleet-health.ts';
import type { JobRecord } from './job-record.ts';
import type { JobPlacement } from './placement.ts';

export const waiting = (reason: string, what: string, nextS: number | null = null): JobPlacement => ({
  ...{ islands: [], reason, what },
  nextS: Number.isFinite(nextS) ? nextS : null,
});

/** Which requirements exclude the offers, at any time of day. */
export function whyNoFit(market: Market, wants: OrderRequirements, nowS: number): JobPlacement {
  const screening = screenAll(market, { ...wants, hours: { fromS: nowS, untilS: Number.MAX_SAFE_INTEGER } }, nowS);
  const held = [...market.heldOffers.entries()].length;
  const unapproved = held === 0 ? '' : ` It cannot use ${count(held, 'machine')} without the operator's approval.`;
  if (screening.offers === 0)
    return waiting('no-offers', `No machine is on offer now. The job waits for one.${unapproved}`);
  return waiting(
    'nobody-fits',
    `The job waits for an offer that fits it. ${screeningSentences(screening, wants).join(' ')}${unapproved}`,
  );
}

/** A job in one round of decisions. */
export interface Candidate {
  readonly job: JobRecord;
  /** The machines that meet its requirements. `queued.fits` has those of them that it may use. */
  readonly fits: readonly OfferFit[];
  readonly queued: Omit<QueuedJob, 'fits'> & { readonly fits: readonly OfferFit[] };
  readonly health: JobHealth;
}

/** Why a job that fits some machine could not train now even if it were the only one. */
export function whyNotReady({ job, fits, queued, health }: Candidate, nowS: number): JobPlacement | undefined {
  if (missesAllWindows(job, fits, nowS)) return waiting('nobody-fits', missedHoursText(job));
  const { fromS } = rangeAt(hoursOfJob(job, nowS), nowS)!;
  if (fromS > nowS) return waiting('hours', `The job waits for its hours, ${hoursText(job)}.`, fromS);
  const openIn = (some: QueuedJob['fits']): number =>
    (some as readonly OfferFit[]).reduce(
      (sum, { isOpen, machine }) => sum + (isOpen ? machine.offer.terms.islands : 0),
      0,
    );
  const { minIslands } = queued;
  if (openIn(affordable(queued)) >= minIslands) return undefined;
  if (openIn(queued.fits) >= minIslands)
    return waiting(
      'over-budget',
      'The job waits for a cheaper machine: on those that are available, its budget would not last. To use them, add to the budget.',
    );
  const retryS = Math.min(...health.avoided.values());
  if (health.avoided.size > 0 && !Number.isFinite(retryS) && openIn(fits) >= minIslands)
    return waiting('benched', 'The job waits for another machine: it has excluded an available one for faulty work.');
  if (health.what !== undefined && health.avoided.size > 0)
    return waiting('crashing', `${health.what} The server tries again.`, retryS);
  if (openIn(fits) >= minIslands)
    return waiting(
      'benched',
      'The job waits: the available machines that fit it have failed or do not answer. The server tries them again later.',
      retryS,
    );
  if (openIn(fits) > 0)
    return waiting('closed', `The job needs ${minIslands} machines at once, and fewer are available.`);
  const opensS = Math.min(...fits.flatMap(({ windows }) => windows.map((each) => each.fromS)));
  const opening = Number.isFinite(opensS) ? ` ${describeOpening(opensS)}` : '';
  // The API has always reported `nobody-fits` for a queued job at night.
  const reason = job.stage === 'queued' ? 'nobody-fits' : 'closed';
  return waiting(
    reason,
    `The job waits: every machine that fits it is asleep, offline or paused by its owner.${opening}`,
    opensS,
  );
}
