import { networkEnergy, SUSTAINABLE_WEB_DESIGN } from '../../energy/accounting/index.ts';
import { HOUR_S } from '../../energy/queue/outlook.ts';
import {
  type Decision,
  MEASURED_AFTER_S,
  placeJobs,
  type QueuedJob,
  uncertaintyOf,
} from '../../energy/queue/place-jobs.ts';
import { escrowOf, fundsOf } from '../../market/core/ledger/accounts.ts';
import { availableMicro } from '../../market/core/ledger/ledger.ts';
import { isStalled } from '../../market/core/model/health.ts';
import type { Market } from '../../market/core/model/state.ts';
import { Fleet, type OfferFit, type Supply } from './fleet.ts';
import { criticalIslandsOf, FootprintMeter, openLeasesOf } from './footprint-meter.ts';
import type { JobRecord } from './job-record.ts';
import type { JobStore } from './job-store.ts';
import { explain, type Placement, providersOf } from './placement.ts';
import type { PlacerMemory } from './placer-memory.ts';
import { isRenting, queueOf, requirementsOf, tokensLeftOf } from './queue.ts';
import { type Jobs, MAX_QUEUED, RunningLimits } from './running-limits.ts';

/** Connects `placeJobs` to the market and the jobs' records. */

/** Decisions are made again after this long, and whenever a job, an offer or a lease changes. */
const REPLAN_S = 30;
/** How often the footprint of a running and of a queued job is stored. */
const STORE_S = { running: 60, queued: 600 };
/** A free provider that has not trained for its job this long after it should have is avoided for `AVOID_S`. */
const RESPONSE_TIMEOUT_S = 90;
const AVOID_S = 1_800;
const MAX_BASES = 100;
/** Assumed time to load a job on a machine that has its base. */
const LOAD_S = 180;
/** Assumed until it is measured: generating rollouts takes most of an RL job's time, and offers do not cover it. */
const RL_SPEED_SHARE = 0.25;

const networkWh = (bytes: number): number => networkEnergy(bytes, SUSTAINABLE_WEB_DESIGN).wh;

export class JobPlacer {
  readonly fleet = new Fleet();
  readonly #meter = new FootprintMeter();
  #last = { key: '', atS: 0, placements: new Map<string, Placement>() };
  #deniedSinceS = new Map<string, number>();
  /** By job and provider: since when an assigned provider has not worked, and until when it is avoided. */
  #silentSinceS = new Map<string, number>();
  readonly #avoidedUntilS = new Map<string, number>();
  /** The providers that have loaded each base model, for the `MAX_BASES` latest. */
  readonly #bases = new Map<string, Set<string>>();

  /** @returns the placements of the scheduled jobs that run or may start, by job */
  place(market: Market, state: Jobs, nowS: number): ReadonlyMap<string, Placement> {
    const key = JSON.stringify([
      state.room,
      state.jobs.some(({ placeable }) => placeable) &&
        state.jobs.map(({ id, stage, deadlineS }) => [id, stage, deadlineS]),
      [...market.offers.entries()].map(([provider, { updatedS }]) => [provider, updatedS]),
      market.leases.of('active').map(({ id, health }) => [id, health?.state]),
    ]);
    if (key === this.#last.key && Math.abs(nowS - this.#last.atS) < REPLAN_S) return this.#last.placements;
    this.fleet.observe(market, nowS);
    const placements = state.jobs.some(({ placeable }) => placeable) ? this.#decide(market, state, nowS) : new Map();
    this.#last = { key, atS: nowS, placements };
    return placements;
  }

  save(nowS: number): PlacerMemory {
    return { ...this.fleet.save(nowS), bases: [...this.#bases].map(([base, providers]) => [base, [...providers]]) };
  }

  restore(memory: PlacerMemory): void {
    this.fleet.restore(memory);
    for (const [base, providers] of memory.bases) this.#bases.set(base, new Set(providers));
  }

  /** Writes the last decisions to the records of the jobs that run or start. @returns whether a job is to move */
  async store(store: JobStore, jobs: readonly JobRecord[], starting: readonly JobRecord[]): Promise<boolean> {
    let isMoving = false;
    for (const job of jobs.filter(({ placeable }) => placeable !== undefined)) {
      const isRunning = job.stage === 'running' || starting.includes(job);
      const placement = isRunning ? this.#last.placements.get(job.id) : undefined;
      const footprint = this.#meter.of(job);
      const ageS = footprint.reference.at(-1)![0] - (job.footprint?.reference.at(-1)?.[0] ?? 0);
      const isSame = JSON.stringify(placement) === JSON.stringify(job.placement);
      if (isSame && ageS < STORE_S[isRunning ? 'running' : 'queued']) continue;
      await store.update(job.id, () => ({ placement, footprint }));
      if (placement === undefined || providersOf({ placement }).join() === providersOf(job).join()) continue;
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

  #decide(market: Market, state: Jobs, nowS: number): Map<string, Placement> {
    const scheduled = state.jobs.filter(({ placeable }) => placeable !== undefined);
    const accounts = new Set(scheduled.map(({ account }) => account));
    const supply = this.fleet.supply(market, nowS, (provider) =>
      openLeasesOf(market, provider, nowS).reduce(
        (sum, lease) => sum + (accounts.has(lease.tenant) ? 0 : lease.islands),
        0,
      ),
    );
    const running = state.jobs.filter(({ stage }) => stage === 'running');
    const queue = queueOf(state.jobs, state.tenants, nowS).slice(0, MAX_QUEUED);
    this.#meter.sample(market, supply, [...running, ...queue], nowS);
    this.#watchProviders(market, running, nowS);
    const limits = new RunningLimits(state, supply, nowS);
    const planned = [
      ...running.filter((job) => job.placeable !== undefined || isRenting(market, job, nowS)),
      ...queue.filter((job) => limits.mayStart(job)),
    ];
    const decisions = placeJobs(
      planned.map((job) => this.#queuedJob(market, supply, job, limits.finishByS(job), nowS)),
      nowS,
      this.fleet.load.share,
    );
    const denied = planned.filter(({ id }) => decisions.get(id)!.isDenied);
    // A job without a deadline keeps its turn until it has rented the island that was freed for it.
    const renting = planned.filter(({ id, placeable }) => placeable === undefined && this.#deniedSinceS.has(id));
    this.#deniedSinceS = new Map([...denied, ...renting].map(({ id }) => [id, this.#deniedSinceS.get(id) ?? nowS]));
    return new Map(
      planned
        .filter(({ placeable }) => placeable !== undefined)
        .map((job) => [job.id, placementOf(job, decisions.get(job.id)!, supply.fitsFor(requirementsOf(job)), nowS)]),
    );
  }

  #queuedJob(market: Market, supply: Supply, job: JobRecord, finishByS: number, nowS: number): QueuedJob {
    const { id, placeable, plan } = job;
    const tokensLeft = Math.max(1, tokensLeftOf(job));
    const { aloneS, promisedTokens } = this.#meter.of(job);
    const trainedS = job.progress.step === 0 ? 0 : aloneS;
    const assumedShare = placeable?.handsOver === false ? RL_SPEED_SHARE : 1;
    // The round in progress counts too: it can be most of the first hour.
    const trainedTokens = (plan!.tokens * (job.progress.trainedStep ?? job.progress.step)) / Math.max(1, plan!.steps);
    const speedShare = trainedS < MEASURED_AFTER_S ? assumedShare : trainedTokens / promisedTokens;
    const fits = this.#usable(job, supply.fitsFor(requirementsOf(job)), nowS);
    // The offer of a version 0.3.0 provider lacks `emissions`, and its island would lose its round in a move.
    const isOlder = (provider: string): boolean => {
      const offer = market.offers.get(provider);
      return offer !== undefined && offer.terms.emissions === undefined;
    };
    const watts = fits.reduce((sum, { machine }) => sum + machine.watts, 0) / Math.max(1, fits.length);
    return {
      id,
      fits,
      finishByS: job.hasDeadline ? finishByS : nowS,
      // A job that is slower than the offers promised counts as a longer one.
      tokensLeft: tokensLeft / Math.max(0.01, speedShare),
      uncertainty: uncertaintyOf(trainedS),
      deadlineS: placeable === undefined ? null : job.deadlineS,
      minIslands: placeable?.minIslands ?? 1,
      maxIslands: placeable?.maxIslands ?? 1,
      mayMove: placeable?.handsOver === true && !providersOf(job).some(isOlder),
      criticalIslands: criticalIslandsOf(job),
      maxMicroPerToken: job.budgetMicro === null ? Number.POSITIVE_INFINITY : budgetLeftMicro(market, job) / tokensLeft,
      holds:
        job.stage === 'running'
          ? (job.placement?.islands ?? []).map(({ provider, sinceS }) => ({
              ...{ machine: provider, sinceS },
              isStateless: job.rolloutProviders?.includes(provider) === true,
            }))
          : [],
      cached: this.#bases.get(baseOf(job)) ?? new Set(),
      downloadWh: networkWh(placeable?.baseBytes ?? 0),
      handOverWh: networkWh(placeable?.handOverBytes ?? 0) + (watts * LOAD_S) / HOUR_S,
      deniedSinceS: this.#deniedSinceS.get(id) ?? null,
    };
  }

  /** Leaves out machines that others have rented, and those that failed the job while enough others are open. */
  #usable({ id, placeable }: JobRecord, all: readonly OfferFit[], nowS: number): readonly OfferFit[] {
    const free = all.filter(({ machine }) => machine.islands > 0);
    const trusted = free.filter(({ machine }) => (this.#avoidedUntilS.get(`${id} ${machine.id}`) ?? 0) <= nowS);
    const usable = trusted.filter(({ isOpen }) => isOpen).length >= (placeable?.minIslands ?? 1) ? trusted : free;
    return usable.length === all.length ? all : usable;
  }

  /** Notes which providers have loaded which bases, and which do not train for the jobs that they are assigned to. */
  #watchProviders(market: Market, running: readonly JobRecord[], nowS: number): void {
    const silentSinceS = new Map<string, number>();
    for (const job of running.filter(({ needsStart }) => !needsStart)) {
      const leases = openLeasesOf(market, job.account, nowS);
      for (const { provider, health } of leases) if (health?.state === 'ready') this.#noteBase(baseOf(job), provider);
      for (const provider of providersOf(job)) {
        const own = leases.filter((lease) => lease.provider === provider);
        const leased = openLeasesOf(market, provider, nowS).reduce((sum, { islands }) => sum + islands, 0);
        const isHandingOver = own.length === 0 && leased >= (market.offers.get(provider)?.terms.islands ?? 1);
        if (isHandingOver || own.some((lease) => !isStalled(lease))) continue;
        const key = `${job.id} ${provider}`;
        silentSinceS.set(key, this.#silentSinceS.get(key) ?? nowS);
        if (nowS - silentSinceS.get(key)! >= RESPONSE_TIMEOUT_S) this.#avoidedUntilS.set(key, nowS + AVOID_S);
      }
    }
    this.#silentSinceS = silentSinceS;
    for (const [key, untilS] of this.#avoidedUntilS) if (untilS <= nowS) this.#avoidedUntilS.delete(key);
  }

  #noteBase(base: string, provider: string): void {
    const providers = this.#bases.get(base) ?? new Set<string>();
    this.#bases.delete(base);
    this.#bases.set(base, providers.add(provider));
    if (this.#bases.size > MAX_BASES) this.#bases.delete(this.#bases.keys().next().value!);
  }
}

const baseOf = ({ plan }: JobRecord): string => `${plan!.base} ${plan!.parameters}`;

const budgetLeftMicro = (market: Market, { account }: JobRecord): number =>
  market.deployments
    .of(account)
    .reduce((sum, { id }) => sum + availableMicro(market, escrowOf(id)), availableMicro(market, fundsOf(account)));

function placementOf(job: JobRecord, decision: Decision, fits: readonly OfferFit[], nowS: number): Placement {
  const held = job.stage === 'running' ? (job.placement?.islands ?? []) : [];
  const islands = decision.islands
    .map(({ machine: { id } }) => ({
      provider: id,
      sinceS: held.find(({ provider }) => provider === id)?.sinceS ?? nowS,
    }))
    .sort((a, b) => a.provider.localeCompare(b.provider));
  const isRented = decision.reason === 'closed' && fits.some(({ isOpen, machine }) => isOpen && machine.islands === 0);
  const reason = isRented ? 'busy' : decision.reason;
  const named = islands.length === 0 ? fits : (decision.islands as readonly OfferFit[]);
  const isMarginal = named.every(({ machine }) => machine.isMarginal);
  return { islands, reason, what: explain({ ...decision, reason }, isMarginal), nextS: decision.nextS ?? null };
}
