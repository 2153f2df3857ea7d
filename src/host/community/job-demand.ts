/** A job's demand on the market: its leases, and the machines that it wants and can pay for. */

import type { QueuedJob } from '../../energy/queue/place-jobs.ts';
import { escrowOf, fundsOf } from '../../market/core/ledger/accounts.ts';
import { availableMicro } from '../../market/core/ledger/ledger.ts';
import { isStalled } from '../../market/core/model/health.ts';
import type { Market } from '../../market/core/model/state.ts';
import type { OfferFit } from './fleet.ts';
import { openLeasesOf } from './footprint-meter.ts';
import { type JobRecord, sharingOf } from './job-record.ts';
import { providersOf } from './placement.ts';
import { tokensLeftOf } from './queue.ts';

/** A job that starts has this long to prepare its run and order its machines. */
const PREPARE_S = 600;

const budgetLeftMicro = (market: Market, { account }: JobRecord): number =>
  market.deployments
    .of(account)
    .reduce((sum, { id }) => sum + availableMicro(market, escrowOf(id)), availableMicro(market, fundsOf(account)));

/** The highest price of a token at which the job's budget lasts. */
export function priceLimitOf(market: Market, job: JobRecord, fits: readonly OfferFit[]): number {
  if (job.budgetMicro === null) return Number.POSITIVE_INFINITY;
  const limit = budgetLeftMicro(market, job) / Math.max(1, tokensLeftOf(job));
  if (job.placeable !== undefined) return limit;
  // Without a deadline, a job waits for a cheaper machine only if it could finish there, and leaves none for its price.
  if (!sharingOf(job).handsOver || fits.every(({ microPerToken }) => microPerToken > limit))
    return Number.POSITIVE_INFINITY;
  return Math.max(
    limit,
    ...fits.filter(({ machine }) => providersOf(job).includes(machine.id)).map((fit) => fit.microPerToken),
  );
}

export const isDone = ({ stage, outcome, needsStart, progress, plan }: JobRecord): boolean =>
  outcome != null || (stage === 'running' && !needsStart && progress.step >= plan!.steps && progress.waiting === null);

/** False for a run that is paused, has ended or cannot be prepared. A machine would idle if it were kept for it. */
export function isOrdering(market: Market, job: JobRecord, nowS: number): boolean {
  const { stage, account, assignedAtS } = job;
  // The last checks need the machines that did the work, and no others.
  if (isDone(job) && openLeasesOf(market, account, nowS).length === 0) return false;
  const lives = market.deployments.of(account).map(({ life }) => life);
  if (stage !== 'running' || lives.some(({ state }) => state === 'active')) return true;
  return nowS < assignedAtS + PREPARE_S && lives.every(({ sinceS }) => sinceS <= assignedAtS);
}

/** A job that an earlier version started has leases, but no placement. */
export function holdsOf(market: Market, job: JobRecord, nowS: number): QueuedJob['holds'] {
  if (job.stage !== 'running') return [];
  const leases = openLeasesOf(market, job.account, nowS);
  const working = leases.filter((lease) => !isStalled(lease) && (lease.tokens > 0 || lease.health?.state === 'ready'));
  const held =
    job.placement?.islands ??
    leases.flatMap(({ provider, beganS, islands }) =>
      Array.from({ length: islands }, () => ({ provider, sinceS: beganS })),
    );
  return held
    .map(({ provider, sinceS }) => ({
      machine: provider,
      sinceS,
      isWorking: working.some((lease) => lease.provider === provider),
      isStateless: job.rolloutProviders?.includes(provider) === true,
    }))
    .sort((a, b) => a.sinceS - b.sinceS);
}
