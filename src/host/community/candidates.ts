import { networkEnergy, SUSTAINABLE_WEB_DESIGN } from '../../energy/accounting/index.ts';
import { HOUR_S } from '../../energy/queue/outlook.ts';
import { MEASURED_AFTER_S, uncertaintyOf } from '../../energy/queue/place-jobs.ts';
import type { Market } from '../../market/core/model/state.ts';
import type { Fleet, OfferFit, Supply } from './fleet.ts';
import type { FleetHealth } from './fleet-health.ts';
import { criticalIslandsOf, type FootprintMeter, openLeasesOf } from './footprint-meter.ts';
import { holdsOf, isDone, priceLimitOf } from './job-demand.ts';
import { type JobRecord, sharingOf } from './job-record.ts';
import type { LoadedBases } from './loaded-bases.ts';
import type { JobPlacement } from './placement.ts';
import { requirementsOf, tokensLeftOf } from './queue.ts';
import type { RunningLimits } from './running-limits.ts';
import type { Candidate } from './waiting-reason.ts';

/** The most that an order can name. */
export const MAX_ISLANDS = 100;
/** Assumed time to load a job on a machine that has its base. */
const LOAD_S = 180;
/** Assumed until it is measured: generating rollouts takes most of an RL job's time, and offers do not cover it. */
const RL_SPEED_SHARE = 0.25;

const networkWh = (bytes: number): number => networkEnergy(bytes, SUSTAINABLE_WEB_DESIGN).wh;

/** The placer's inputs for one decision or forecast. */
export interface CandidateContext {
  readonly market: Market;
  readonly supply: Supply;
  readonly limits: RunningLimits;
  readonly nowS: number;
  readonly fleet: Fleet;
  readonly health: FleetHealth;
  readonly meter: FootprintMeter;
  readonly bases: LoadedBases;
  /** The previous decision, by job. */
  readonly placements: ReadonlyMap<string, JobPlacement>;
  readonly deniedSinceS: ReadonlyMap<string, number>;
}

/** Describes a job and the machines that fit it, as `placeJobs` takes them. */
export function candidateOf(job: JobRecord, context: CandidateContext): Candidate {
  const { market, supply, limits, nowS, fleet, meter, bases } = context;
  const { id, placeable, plan } = job;
  const all = supply.fitsFor(requirementsOf(job), plan!.market?.prefer);
  const health = context.health.ofJob(
    market,
    job,
    all.map(({ machine }) => machine.id),
    nowS,
  );
  // No other machine can give the answers that the last checks wait for.
  const leased = job.isVerifying && openLeasesOf(market, job.account, nowS).map(({ provider }) => provider);
  const isWanted = (provider: string): boolean => !leased || leased.includes(provider);
  const isUsable = ({ machine }: OfferFit): boolean =>
    isWanted(machine.id) && context.health.of(machine.id).state !== 'benched' && !health.avoided.has(machine.id);
  const fits = all.every(isUsable) ? all : all.filter(isUsable);
  const holds = holdsOf(market, job, nowS).filter(({ machine }) => isWanted(machine));
  const tokensLeft = Math.max(1, tokensLeftOf(job));
  const { aloneS, promisedTokens } = meter.of(job);
  const trainedS = job.progress.step === 0 ? 0 : aloneS;
  const assumedShare = placeable?.handsOver === false ? RL_SPEED_SHARE : 1;
  // The round in progress counts too: it can be most of the first hour.
  const trainedTokens = (plan!.tokens * (job.progress.trainedStep ?? job.progress.step)) / Math.max(1, plan!.steps);
  const speedShare = trainedS < MEASURED_AFTER_S ? assumedShare : trainedTokens / promisedTokens;
  const watts = fits.reduce((sum, { machine }) => sum + machine.watts, 0) / Math.max(1, fits.length);
  const { handsOver } = sharingOf(job);
  const minIslands = typeof plan!.placeable === 'object' ? plan!.placeable.minIslands : 1;
  // The stored placement is up to one decision behind.
  const { pausedOn } = context.placements.get(id) ?? job.placement ?? {};
  const loadWh = (watts * LOAD_S) / HOUR_S;
  const queued = {
    id,
    fits,
    holds,
    suspects: health.suspects,
    finishByS: job.hasDeadline ? limits.finishByS(job) : nowS,
    // A job that is slower than the offers promised counts as a longer one.
    tokensLeft: tokensLeft / Math.max(0.01, speedShare),
    uncertainty: uncertaintyOf(trainedS),
    deadlineS: placeable === undefined ? null : job.deadlineS,
    // A learner keeps its machine, and so its state, while its rollout island is replaced.
    minIslands: placeable?.minIslands ?? (holds.length > 0 ? 1 : minIslands),
    maxIslands: isDone(job) ? holds.length : Math.min(MAX_ISLANDS, placeable?.maxIslands ?? plan!.order.islands),
    mayMove: handsOver && !isDone(job),
    criticalIslands: criticalIslandsOf(job),
    maxMicroPerToken: priceLimitOf(market, job, fits),
    cached: bases.providersOf(job),
    downloadWh: networkWh(placeable?.baseBytes ?? 0),
    handOverWh: networkWh(placeable?.handOverBytes ?? 0) + loadWh,
    // A pause uploads one update, which is a quarter of a long run's hand-over.
    resumeWh: placeable?.handsOver ? networkWh(placeable.handOverBytes / 4) + loadWh : undefined,
    pausedOn,
    isStateAsleep: pausedOn !== undefined && fleet.sleepsUntilS(market, pausedOn, nowS) !== undefined,
    deniedSinceS: context.deniedSinceS.get(id) ?? null,
  };
  return { job, fits: all, queued, health };
}
