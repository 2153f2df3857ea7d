import { affordable } from '../../energy/queue/claims.ts';
import { type Decision, placeJobs } from '../../energy/queue/place-jobs.ts';
import type { Market } from '../../market/core/model/state.ts';
import { type CandidateContext, candidateOf } from './candidates.ts';
import { withLastCrash } from './crash-status.ts';
import { LEAD_S, placedSoon } from './early-start.ts';
import { Fleet, type OfferFit, type Supply } from './fleet.ts';
import { FleetHealth } from './fleet-health.ts';
import { FootprintMeter, openLeasesOf } from './footprint-meter.ts';
import { isOrdering } from './job-demand.ts';
import type { JobRecord } from './job-record.ts';
import type { JobStore } from './job-store.ts';
import { LoadedBases } from './loaded-bases.ts';
import { MachinePlans } from './machine-plans.ts';
import { waitingBasisOf } from './offer-signal.ts';
import { explain, type JobPlacement, providersOf } from './placement.ts';
import type { PlacerMemory } from './placer-memory.ts';
import { type Prospect, prospectOf } from './prospect.ts';
import { type QueueState, queueOf, requirementsOf } from './queue.ts';
import { MAX_QUEUED, RunningLimits } from './running-limits.ts';
import { type Candidate, waiting, whyNoFit, whyNotReady } from './waiting-reason.ts';

/** Connects `placeJobs` to the market and the jobs' records. It admits, places and quotes every job. */

/** How often the footprint of a running and of a queued job is stored. */
const STORE_S = { running: 60, queued: 600 };

export interface Schedule {
  /** Every job's machines, or why it has none. */
  readonly placements: ReadonlyMap<string, JobPlacement>;
  /** The queued and parked jobs that have got machines, and the queued ones that are about to. */
  readonly starting: readonly JobRecord[];
  /** The running jobs that cannot train now, and whose places on the server others need. */
  readonly parking: readonly JobRecord[];
  /** The jobs that crash wherever they run, and how. */
  readonly hopeless: ReadonlyMap<string, string>;
}

export class JobPlacer {
  readonly health = new FleetHealth();
  readonly #fleet = new Fleet();
  readonly plans = new MachinePlans(this.#fleet);
  readonly #meter = new FootprintMeter();
  #placements: Schedule['placements'] = new Map();
  #deniedSinceS = new Map<string, number>();
  /** Until when a job that has started early keeps its place without a machine. */
  readonly #earlyUntilS = new Map<string, number>();
  readonly #bases = new LoadedBases();

  /** @param isSilent whether a provider has stopped polling the market */
  constructor(isSilent?: (provider: string) => boolean) {
    if (isSilent !== undefined) this.#fleet.isSilent = isSilent;
  }

  /** The last decision for a job. */
  placementOf(id: string): JobPlacement | undefined {
    return this.#placements.get(id);
  }

  place(market: Market, state: QueueState, nowS: number): Schedule {
    const { running, queue, jobs } = inOrder(state, nowS);
    this.#observe(market, running, nowS);
    const accounts = new Set(running.map(({ account }) => account));
    const supply = this.#fleet.supply(market, nowS, (provider) =>
      openLeasesOf(market, provider, nowS).reduce(
        (sum, lease) => sum + (accounts.has(lease.tenant) ? 0 : lease.islands),
        0,
      ),
    );
    this.#meter.sample(market, supply, [...running, ...queue.slice(0, MAX_QUEUED)], nowS);
    const limits = new RunningLimits({ ...state, jobs }, supply, nowS);
    const context = this.#contextOf(market, supply, limits, nowS);
    const candidates = [...running, ...queue].map((job) => candidateOf(job, context));
    const placements = new Map<string, JobPlacement>();
    for (const [fits, alike] of Map.groupBy(candidates, (each) => each.fits)) {
      const noFit = fits.length === 0 ? whyNoFit(market, requirementsOf(alike[0]!.job), nowS) : undefined;
      for (const each of alike) {
        const obstacle =
          noFit ?? whyNotReady(each, nowS) ?? (isOrdering(market, each.job, nowS) ? undefined : NOT_ORDERING);
        if (obstacle === undefined) continue;
        if (each.job.isVerifying === true) {
          placements.set(each.job.id, NOT_ORDERING);
          continue;
        }
        // A limit that no machine would lift is the reason that someone must act on.
        const limit = each.job.stage === 'queued' ? limits.obstacleOf(each.job, []) : undefined;
        placements.set(
          each.job.id,
          limit && limit.reason !== 'busy' ? waiting(limit.reason, limit.next!.what) : obstacle,
        );
      }
    }
    const ready = candidates.filter(({ job }) => !placements.has(job.id));
    const queued = new Map(queue.map((job) => [job.id, job]));
    const limitOf = (job: JobRecord, placed: Iterable<string>, others = running) =>
      job.stage === 'running'
        ? undefined
        : limits.obstacleOf(job, [...others, ...[...placed].flatMap((id) => queued.get(id) ?? [])]);
    // A job that keeps failing tries again only on machines that no other job wants.
    const plannedOf = (some: readonly Candidate[]): Candidate[] =>
      headOf(some.filter(({ job }) => limitOf(job, []) === undefined)).sort(
        (a, b) => Number(a.health.failures > 1) - Number(b.health.failures > 1),
      );
    const decisions = placeJobs(
      plannedOf(ready).map(({ job, queued }) => ({
        ...queued,
        fits: unrented(queued.fits),
        mayStart: (placed) => limitOf(job, placed) === undefined,
      })),
      nowS,
      this.#fleet.load.share,
    );
    const denied = [...decisions].filter(([, { isDenied }]) => isDenied);
    this.#deniedSinceS = new Map(denied.map(([id]) => [id, this.#deniedSinceS.get(id) ?? nowS]));
    const starting = queue.filter(({ id }) => decisions.get(id)?.islands.length);
    const started = starting.map(({ id }) => id);
    // A job that waits for a clean machine keeps its place, which its deadline needs.
    const isStuck = ({ id, placeable }: JobRecord): boolean =>
      placements.has(id)
        ? placements.get(id) !== NOT_ORDERING
        : placeable === undefined && decisions.get(id)!.islands.length === 0;
    for (const [id, untilS] of this.#earlyUntilS) if (untilS <= nowS) this.#earlyUntilS.delete(id);
    const used = Map.groupBy(
      [...decisions.values()].flatMap(({ islands }) => islands),
      ({ machine }) => machine,
    );
    const isFree = ({ isOpen, machine }: OfferFit): boolean =>
      isOpen && (used.get(machine)?.length ?? 0) < machine.islands;
    // A job that has started early gives its place only to one that has a machine now.
    const keepsEarly = !ready.some(
      ({ job, queued }) => job.stage === 'queued' && !starting.includes(job) && queued.fits.some(isFree),
    );
    const stuck = running.filter((job) => isStuck(job) && !(keepsEarly && this.#earlyUntilS.has(job.id)));
    const unstuck = running.filter((job) => !stuck.includes(job));
    let needsPlace = false;
    for (const each of ready) {
      const limit = starting.includes(each.job) ? undefined : limitOf(each.job, started);
      needsPlace ||= limit !== undefined && limitOf(each.job, started, unstuck) === undefined;
      placements.set(
        each.job.id,
        limit ? waiting(limit.reason, limit.next!.what) : placementOf(each, decisions.get(each.job.id) ?? BUSY, nowS),
      );
    }
    for (const { job, queued } of candidates) {
      const placement = placements.get(job.id)!;
      const { pausedOn } = decisions.get(job.id) ?? queued;
      if (pausedOn === undefined) continue;
      // A job that leaves a machine which cannot upload its state continues from the last backup.
      const isLost =
        placement.islands.length > 0 && !supply.machines.some((each) => each.id === pausedOn && each.isPresent);
      if (!isLost) placements.set(job.id, { ...placement, pausedOn });
    }
    for (const each of candidates)
      placements.set(each.job.id, withLastCrash(placements.get(each.job.id)!, each, market));
    this.#placements = placements;
    const wanting = plannedOf(candidates.filter(({ job }) => isOrdering(market, job, nowS)));
    this.plans.update(
      market,
      {
        ...{ machines: supply.machines, jobs: wanting.map(({ queued }) => queued), decisions },
        placements: new Map(candidates.map(({ job }) => [job.account, placements.get(job.id)!])),
      },
      nowS,
    );
    // A parked job never starts early: it would take the place again that it has given up.
    const mayStartEarly = (job: JobRecord): boolean => job.isParked !== true && !starting.includes(job);
    const soon = queue.some(mayStartEarly)
      ? placedSoon(
          wanting,
          (job, placed) =>
            starting.includes(job) ||
            job.stage === 'running' ||
            (mayStartEarly(job) && limitOf(job, new Set([...started, ...placed])) === undefined),
          nowS,
          this.#fleet.load.share,
        )
      : new Set();
    const early = queue.filter((job) => soon.has(job.id) && mayStartEarly(job));
    for (const { id } of early) this.#earlyUntilS.set(id, nowS + 2 * LEAD_S);
    return {
      ...{ placements, starting: [...starting, ...early] },
      parking: needsPlace ? stuck.filter(({ account }) => openLeasesOf(market, account, nowS).length === 0) : [],
      hopeless: new Map(
        candidates.flatMap(({ job, health }) =>
          health.isHopeless && job.stage === 'running' ? [[job.id, health.what!]] : [],
        ),
      ),
    };
  }

  /** How some of the state's jobs will fare. @param ids one job, or the trials of a sweep */
  forecast(market: Market, state: QueueState, ids: readonly string[], nowS: number): Prospect {
    const { running, queue, jobs } = inOrder(state, nowS);
    const supply = this.#fleet.expectedSupply(market, nowS);
    const limits = new RunningLimits({ ...state, jobs, isDiskFull: false }, supply, nowS);
    const head = queue.slice(0, queue.findLastIndex(({ id }) => ids.includes(id)) + 1);
    return prospectOf([...running, ...head], ids, this.#contextOf(market, supply, limits, nowS));
  }

  save(nowS: number): PlacerMemory {
    return {
      ...this.#fleet.save(nowS),
      bases: this.#bases.save(),
      rushedAtS: this.plans.rushedAtS,
      accounts: [...this.health.accounts],
      benchings: [...this.health.benchings],
    };
  }

  restore(memory: PlacerMemory): void {
    this.#fleet.restore(memory);
    this.plans.rushedAtS = memory.rushedAtS;
    for (const account of memory.accounts) this.health.accounts.add(account);
    for (const [provider, benching] of memory.benchings) this.health.benchings.set(provider, benching);
    this.#bases.restore(memory.bases);
  }

  /** Writes the last decisions to the records of the jobs that run or start. @returns whether a job is to move */
  async store(store: JobStore, jobs: readonly JobRecord[], starting: readonly JobRecord[]): Promise<boolean> {
    let isMoving = false;
    for (const job of jobs) {
      const isRunning = job.stage === 'running' || starting.includes(job);
      const placement = isRunning ? this.placementOf(job.id) : undefined;
      const footprint = job.placeable && this.#meter.of(job);
      const ageS = (footprint?.reference.at(-1)?.[0] ?? 0) - (job.footprint?.reference.at(-1)?.[0] ?? 0);
      const isSame = JSON.stringify(placement) === JSON.stringify(job.placement);
      if (isSame && ageS < STORE_S[isRunning ? 'running' : 'queued']) continue;
      await store.update(job.id, () => ({ placement, ...(footprint && { footprint }) }));
      if (
        placement === undefined ||
        placement.reason === NOT_ORDERING.reason ||
        providersOf({ placement }).join() === providersOf(job).join()
      )
        continue;
      await store.log(job.id, 'info', placement.what);
      isMoving = true;
    }
    return isMoving;
  }

  /** Stores the final footprint of a job that has ended. */
  async end(store: JobStore, job: JobRecord, nowS: number): Promise<JobRecord> {
    if (job.placeable === undefined) return job;
    const footprint = this.#meter.end(job, nowS);
    return store.update(job.id, () => ({ footprint, placement: undefined }));
  }

  #observe(market: Market, running: readonly JobRecord[], nowS: number): void {
    this.health.observe(market, running, nowS);
    this.#fleet.observe(market, (provider) => this.health.leasesOf(market, provider), nowS);
    for (const job of running)
      for (const { provider, health } of openLeasesOf(market, job.account, nowS))
        if (health?.state === 'ready') this.#bases.add(job, provider);
  }

  #contextOf(market: Market, supply: Supply, limits: RunningLimits, nowS: number): CandidateContext {
    return {
      market,
      supply,
      limits,
      nowS,
      fleet: this.#fleet,
      health: this.health,
      meter: this.#meter,
      bases: this.#bases,
      placements: this.#placements,
      deniedSinceS: this.#deniedSinceS,
    };
  }
}

const BUSY: Decision = { islands: [], reason: 'busy', isDenied: false };
const NOT_ORDERING = waiting('not-ordering', 'The job needs no machine now.');

/** A parked job queues for a place on the server again. */
function inOrder(state: QueueState, nowS: number) {
  const jobs = state.jobs.map((job): JobRecord => (job.isParked === true ? { ...job, stage: 'queued' } : job));
  return { jobs, running: jobs.filter(({ stage }) => stage === 'running'), queue: queueOf(jobs, state.tenants, nowS) };
}

/** Bounds the time of a decision. Jobs with other requirements are counted apart, since they may fit other machines. */
function headOf(candidates: readonly Candidate[]): Candidate[] {
  const heads = new Set(
    [...Map.groupBy(candidates, ({ fits }) => fits).values()].flatMap((alike) => alike.slice(0, MAX_QUEUED)),
  );
  return candidates.filter((each) => heads.has(each) || each.job.stage === 'running');
}

/** Leaves out the machines that are rented outside the queue. */
const unrented = (fits: readonly OfferFit[]): readonly OfferFit[] =>
  fits.every(({ machine }) => machine.islands > 0) ? fits : fits.filter(({ machine }) => machine.islands > 0);

function placementOf({ fits, queued, health }: Candidate, decision: Decision, nowS: number): JobPlacement {
  const islands = decision.islands
    .map(({ machine: { id } }) => ({
      provider: id,
      sinceS: queued.holds.find(({ machine }) => machine === id)?.sinceS ?? nowS,
    }))
    .sort((a, b) => a.provider.localeCompare(b.provider));
  // Some machine is open, or the job would not have been planned.
  const reason = decision.reason === 'closed' ? 'busy' : decision.reason;
  if (reason === 'busy' && affordable(queued).length < queued.fits.length)
    return waiting(
      reason,
      'The job waits: other jobs have the machines that its budget allows. To use more expensive ones, add to the budget.',
    );
  const named = islands.length === 0 ? fits : (decision.islands as readonly OfferFit[]);
  const basisOf = (some: readonly OfferFit[]) => waitingBasisOf(some.map(({ machine }) => machine.offer));
  const what = explain({ ...decision, reason }, basisOf(named), basisOf(fits));
  const nextS = decision.nextS ?? null;
  if (health.what === undefined) return { islands, reason, what, nextS };
  return {
    islands,
    reason: 'crashing',
    what: `${health.what} ${islands.length === 0 ? what : 'The server tries again.'}`,
    nextS,
  };
}
