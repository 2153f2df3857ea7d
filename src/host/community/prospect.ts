import { type CandidateContext, candidateOf } from './candidates.ts';
import { hoursOfJob } from './daily-hours.ts';
import type { OfferFit } from './fleet.ts';
import type { FleetHealth } from './fleet-health.ts';
import { type Forecast, type ForecastJob, forecastOf } from './forecast.ts';
import { isOrdering } from './job-demand.ts';
import type { JobRecord } from './job-record.ts';
import { MAX_QUEUED } from './running-limits.ts';
import type { Candidate } from './waiting-reason.ts';

export interface Prospect {
  readonly fits: readonly OfferFit[];
  /** Whether the job finds too few healthy machines, so that `fits` includes failing ones. */
  readonly hasFailingMachine: boolean;
  /** Whether too few machines that fit have ever finished a round, so that `fits` includes others. */
  readonly hasUnprovenMachine: boolean;
  /** `fits`, and the proven machines that are shut down now. */
  readonly likelyFits: readonly OfferFit[];
  readonly jobsAhead: number;
  /** If the jobs do not wait for cleaner hours. */
  readonly forecast: Forecast | undefined;
  /** If they are scheduled by emissions, from when the jobs ahead let them start. Undefined unless they end in time. */
  by(deadlineS: number): Forecast | undefined;
}

/**
 * Simulates the queue up to the quoted jobs.
 * @param jobs the running jobs, and the queue up to the last quoted one
 * @param ids one job, or the trials of a sweep
 */
export function prospectOf(jobs: readonly JobRecord[], ids: readonly string[], context: CandidateContext): Prospect {
  const { market, limits, nowS } = context;
  const all = jobs.map((job) => candidateOf(job, context));
  const own = all.filter(({ job }) => ids.includes(job.id));
  const fits = quotedFits(own[0]!, context.health);
  // Jobs with equal requirements share their array, which the forecast relies on for its speed.
  const rivalFits = new Map<readonly OfferFit[], readonly OfferFit[]>();
  const fitsOfRival = (rival: Candidate): readonly OfferFit[] => {
    if (rival.queued.holds.length > 0) return quotedFits(rival, context.health);
    const known = rivalFits.get(rival.queued.fits) ?? quotedFits(rival, context.health);
    rivalFits.set(rival.queued.fits, known);
    return known;
  };
  const machines = new Set(fits.map(({ machine }) => machine));
  const reasonOf = ({ job }: Candidate): string | undefined => context.placements.get(job.id)?.reason;
  const rivals = all
    .filter((each) => !own.includes(each) && each.health.failures <= 1 && reasonOf(each) !== 'cleaner-later')
    .filter(({ job }) => isOrdering(market, job, nowS) && limits.obstacleOf(job, []) === undefined)
    .filter(({ queued }) => queued.fits.some(({ machine }) => machines.has(machine)));
  // The head of a long queue stands for all of it.
  const scale = Math.max(1, rivals.length / MAX_QUEUED);
  const simulated = new Map([...rivals.slice(0, MAX_QUEUED), ...own].map(({ job }) => [job.id, job]));
  const jobsOf = (placed: ReadonlySet<string>): JobRecord[] => [...placed].map((id) => simulated.get(id)!);
  const forecastJob = ({ job, queued }: Candidate, usable: readonly OfferFit[]): ForecastJob => ({
    ...queued,
    ...(ids.includes(job.id)
      ? { isQuoted: true, stopsAtS: Number.POSITIVE_INFINITY }
      : { isQuoted: false, stopsAtS: job.deadlineS, tokensLeft: scale * queued.tokensLeft }),
    fits: usable,
    deadlineS: null,
    hours: hoursOfJob(job, nowS),
    // A job that its quota never allows still gets a price.
    mayStart: (placed) => placed.size === 0 || limits.obstacleOf(job, jobsOf(placed)) === undefined,
  });
  const before = new Set(all.slice(0, all.indexOf(own[0]!)));
  const forecast = forecastOf(
    all
      .filter(({ job }) => simulated.has(job.id))
      .map((each) => forecastJob(each, own.includes(each) ? fits : fitsOfRival(each))),
    nowS,
  );
  const scheduled = own.flatMap((each) => {
    const { placeable } = each.job.plan!;
    if (typeof placeable !== 'object') return [];
    const { queued } = candidateOf({ ...each.job, placeable }, context);
    return [{ ...forecastJob({ ...each, queued }, fits), tokensLeft: each.queued.tokensLeft }];
  });
  const { share } = context.fleet.load;
  return {
    fits,
    hasFailingMachine: fits.some(({ machine }) => context.health.of(machine.id).state !== 'healthy'),
    hasUnprovenMachine: fits.some(({ machine }) => !machine.isProven),
    likelyFits: [...new Set([...fits, ...own[0]!.queued.fits.filter(({ machine }) => machine.isWithdrawn)])],
    forecast,
    by(deadlineS) {
      const due = scheduled.map((job) => ({ ...job, deadlineS, finishByS: deadlineS }));
      return forecast && forecastOf(due, nowS, { fromS: forecast.startsAtS, untilS: deadlineS }, share);
    },
    jobsAhead: rivals.filter((each) => before.has(each) && reasonOf(each) !== 'hours').length,
  };
}

/**
 * A machine that has been failing, or has never finished a round, gets its tries. But its price is quoted only if no
 * other can train the job, not even one that is shut down for the night.
 */
function quotedFits({ fits, queued }: Candidate, health: FleetHealth): readonly OfferFit[] {
  const healthy = queued.fits.filter(({ machine }) => health.of(machine.id).state === 'healthy');
  const proven = healthy.filter(
    ({ machine }) => machine.isProven || queued.holds.some((hold) => hold.machine === machine.id),
  );
  const offered = (some: readonly OfferFit[]) => some.filter(({ machine }) => !machine.isWithdrawn);
  const islandsIn = (some: readonly OfferFit[]): number =>
    some.reduce((sum, { machine, windows }) => sum + (windows.length > 0 ? machine.islands : 0), 0);
  const enough = [offered(proven), proven, offered(healthy)].find((some) => islandsIn(some) >= queued.minIslands);
  return enough ?? offered(offered(queued.fits).length > 0 ? queued.fits : fits);
}
