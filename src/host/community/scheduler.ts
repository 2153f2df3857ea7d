import { unverifiedError } from '../../coordinator/run/market/verification-summary.ts';
import type { ExplainedStatus } from '../../exchange/protocol/status.ts';
import { formatCredits } from '../../market/core/ledger/money.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import { physicalMemoryBytes } from '../../ml/engine/machine-memory.ts';
import { backoffMs } from '../../util/backoff.ts';
import { HelioError } from '../../util/errors.ts';
import { KeyedQueue, Ticker } from './background.ts';
import { Budgets, FREE_BUDGET_MICRO, SETTLEMENT_S, transferOf } from './budgets.ts';
import { decayedFlop } from './fair-share.ts';
import { JobPlacer } from './job-placer.ts';
import {
  describeOutcome,
  failure,
  flopPerTokenOf,
  isOutage,
  type JobRecord,
  MAX_ATTEMPTS,
  type Outcome,
  statusOf,
} from './job-record.ts';
import { comparisonFor, deadlineSchedulingOf } from './placement.ts';
import { loadPlacerMemory, savePlacerMemory } from './placer-memory.ts';
import type { QueueState } from './queue.ts';
import type { Services } from './services.ts';
import { passOnBudget } from './sweep-trials.ts';

const TICK_MS = 1_000;
/** The queue is read at most this share of the time, however long it is. */
const QUEUE_TIME_SHARE = 0.05;
/** Unused time is saved up for this long, so that the decisions around a change of jobs do not wait. */
const QUEUE_BURST_MS = 30_000;
const SETTLE_INTERVAL_S = 3_600;
/** A crash loses this much of the history of rates, which is kept by the hour. */
const REMEMBER_MS = 1_800_000;
const PACE_S = 3_600;
/** How long the forecast of a job's end is reused. */
const FORECAST_MS = 30_000;
/** The reasons of jobs that wait only for other jobs. */
const PREDICTABLE: ReadonlySet<string> = new Set(['busy', 'quota', 'memory-quota']);
const MAX_RETRY_MS = 60_000;

const nowS = (): number => Date.now() / 1000;

/** The primary host's background work: validates jobs, assigns them to hosts, and settles their credits. */
export class Scheduler {
  readonly budgets: Budgets;
  /** Orders the changes of each tenant's jobs that involve its credits or quotas. */
  readonly byTenant = new KeyedQueue();
  readonly placer = new JobPlacer((provider) => this.#market.isSilent(provider));
  readonly #services: Services;
  readonly #market: MarketHost;
  readonly #ticker: Ticker;
  readonly #memoryBytes = physicalMemoryBytes();
  readonly #closed = new AbortController();
  /** Each tenant's jobs are read one at a time, in the tenant's own thread. */
  readonly #readers = new KeyedQueue();
  readonly #validations = new Map<string, Promise<void>>();
  /** When the validation of a job may be repeated, after an outage of the server's disk or stores. */
  readonly #retries = new Map<string, { readonly atMs: number; readonly outages: number }>();
  readonly #ends = new Map<string, { readonly atMs: number; readonly endsAtS: number | null }>();
  #nextQueueMs = -QUEUE_BURST_MS;
  /** When the placer's memory was last loaded or saved. */
  #rememberedMs: number | undefined;

  constructor(services: Services, market: MarketHost) {
    this.#services = services;
    this.#market = market;
    market.healthOf = (provider) => this.placer.health.of(provider);
    market.planOf = (state, provider) => this.placer.plans.of(state, provider);
    market.onSupply = () => performance.now() >= this.#nextQueueMs && this.wake();
    this.budgets = new Budgets(market, services.store);
    this.#ticker = new Ticker(
      TICK_MS,
      () => this.#tick(),
      (error) => services.onFault(error, 'the job scheduler'),
    );
  }

  get closed(): AbortSignal {
    return this.#closed.signal;
  }

  wake(): void {
    this.#ticker.wake();
  }

  queuedStatus(id: string): ExplainedStatus {
    const placement = this.placer.placementOf(id);
    if (placement?.islands.length !== 0) return statusOf('queued', 'busy', 'The job starts when a machine is free.');
    return statusOf('queued', placement.reason, placement.what, placement.nextS);
  }

  /** When a job will end. Its recent pace knows nothing of the queue or the night, so it serves only for the last hour. */
  async endOf({ id, placeable, deadlineS, outcome, progress: { endsAtS } }: JobRecord): Promise<number | null> {
    const placement = this.placer.placementOf(id);
    if (placement === undefined || outcome !== null) return endsAtS;
    if (placement.islands.length > 0 && endsAtS !== null && endsAtS < nowS() + PACE_S) return endsAtS;
    if (placement.islands.length === 0 && placement.nextS === null && !PREDICTABLE.has(placement.reason)) return null;
    for (const [key, { atMs }] of this.#ends) if (performance.now() > atMs + FORECAST_MS) this.#ends.delete(key);
    const known = this.#ends.get(id);
    if (known !== undefined) return known.endsAtS;
    const state = await this.queueState();
    if (!state.jobs.some((job) => job.id === id)) return null;
    const prospect = await this.#market.look((market, atS) => this.placer.forecast(market, state, [id], atS));
    const forecast = (placeable && prospect.by(deadlineS)) ?? prospect.forecast;
    this.#ends.set(id, { atMs: performance.now(), endsAtS: forecast?.endsAtS ?? null });
    return forecast?.endsAtS ?? null;
  }

  async queueState(): Promise<QueueState> {
    const { store, tenants, disk, maxJobs } = this.#services;
    const jobs = await store.inStages(['queued', 'running']);
    return {
      jobs,
      tenants: await disk.withResults(await tenants.all(), jobs),
      isDiskFull: disk.state === 'full',
      // The hosts of a cluster are assumed to be alike.
      memoryBytes: this.#hosts().length * this.#memoryBytes,
      room: this.#hosts().length * maxJobs - jobs.filter(hasPlace).length,
    };
  }

  async close(): Promise<void> {
    this.#closed.abort();
    await this.#ticker.stop();
    await this.byTenant.drained();
    // A primary that steps down may have lost the database.
    if (this.#rememberedMs !== undefined) await this.#remember().catch(() => {});
  }

  /** Loads what the placer had learned before a restart or failover, and from then on saves it. */
  async #remember(): Promise<void> {
    const { ask } = this.#services;
    if (this.#rememberedMs !== undefined) await savePlacerMemory(ask, this.placer.save(nowS()));
    else {
      const memory = await loadPlacerMemory(ask);
      if (memory !== undefined) this.placer.restore(memory);
    }
    this.#rememberedMs = performance.now();
  }

  async #tick(): Promise<void> {
    const { store } = this.#services;
    if (performance.now() >= (this.#rememberedMs ?? -REMEMBER_MS) + REMEMBER_MS) await this.#remember();
    const jobs = [
      ...(await store.inStages(['validating', 'running', 'ending', 'deleting'])),
      ...(await store.due(nowS())),
    ];
    const errors: unknown[] = [];
    // An error of one job must not keep the others from advancing.
    for (const job of jobs) await this.#advance(job).catch((error: unknown) => errors.push(error));
    if (performance.now() >= this.#nextQueueMs) await this.#startJobs();
    if (errors.length > 0) throw errors[0];
  }

  async #advance(job: JobRecord): Promise<void> {
    const { id, stage, tenant } = job;
    if (stage === 'validating')
      return void this.validate(job).catch((error: unknown) => this.#services.onFault(error, id));
    if (stage === 'queued') return this.#end(id, 'queued', { state: 'stopped', reason: 'deadline' });
    if (stage !== 'running' && stage !== 'deleting') return this.byTenant.run(tenant, () => this.#settle(id));
    if (job.pendingTransfer !== null) await this.byTenant.run(tenant, () => this.#fund(id));
    if (this.#hosts().includes(job.host)) return;
    const host = await this.#ownerOf(job);
    if (host !== undefined)
      await this.#services.store.update(id, (now) => (now.host === job.host ? { host } : undefined));
  }

  /** Completes a transfer that a killed process left pending. */
  async #fund(id: string): Promise<void> {
    const job = await this.#services.store.find(id);
    if (job !== undefined) await this.budgets.complete(job);
  }

  /** Reads the job's data and base model, and queues or fails it. */
  validate({ id, tenant }: JobRecord): Promise<void> {
    const validation =
      this.#validations.get(id) ??
      this.#readers.run(tenant, () => this.#validate(id)).finally(() => this.#validations.delete(id));
    this.#validations.set(id, validation);
    return validation;
  }

  async #validate(id: string): Promise<void> {
    const { store, tenants, files } = this.#services;
    const { atMs = 0, outages = 0 } = this.#retries.get(id) ?? {};
    if (performance.now() < atMs) return;
    this.#retries.delete(id);
    if (this.closed.aborted || (await this.#hasLeftValidation(id))) return;
    const job = await store.update(id, ({ attempts }) => ({ attempts: attempts + 1 }));
    try {
      if (job.attempts > MAX_ATTEMPTS)
        throw new HelioError(
          'HELIO-5003',
          'The server stopped each time that it read this job.',
          'Submit a smaller job.',
        );
      await this.byTenant.run(job.tenant, () => this.#fund(id));
      const workspace = await files.of(await tenants.get(job.tenant));
      await workspace.mirror?.push();
      const { plan, notices, whyUnverified } = await workspace.plan(await store.fileOf(id), job.from, this.closed);
      if (whyUnverified !== null && job.budgetMicro !== null && plan.market?.allowUnverified !== true)
        throw unverifiedError(whyUnverified);
      // The tenant may have cancelled and deleted the job meanwhile.
      if (await this.#hasLeftValidation(id)) return;
      const notice =
        job.hasDeadline === true && typeof plan.placeable === 'string'
          ? [deadlineSchedulingOf(plan.placeable).notice!]
          : [];
      for (const each of [...notices, ...notice]) await store.log(id, 'info', each);
      await store.log(id, 'info', 'The job is queued.');
      await store.update(id, ({ stage }) =>
        stage === 'validating' ? { stage: 'queued', plan, attempts: 0 } : undefined,
      );
      this.wake();
    } catch (error) {
      if (this.closed.aborted || (await this.#hasLeftValidation(id))) return;
      if (isOutage(error)) {
        this.#retries.set(id, {
          atMs: performance.now() + backoffMs(outages, TICK_MS, MAX_RETRY_MS),
          outages: outages + 1,
        });
        await store.update(id, () => ({ attempts: 0 }));
        if (outages === 0)
          await store.log(id, 'info', 'The server is busy or out of disk space, and reads the job again later.');
        return this.#end(id, 'validating', { state: 'stopped', reason: 'deadline' });
      }
      if (!(error instanceof HelioError)) this.#services.onFault(error, `the validation of ${id}`);
      await this.#end(
        id,
        'validating',
        failure(error instanceof HelioError ? error : UNREADABLE, { isOfRunFile: true }),
      );
    }
  }

  async #hasLeftValidation(id: string): Promise<boolean> {
    return (await this.#services.store.find(id))?.stage !== 'validating';
  }

  async #end(id: string, from: JobRecord['stage'], outcome: Outcome): Promise<void> {
    await this.#services.store.update(id, (now) =>
      now.stage === from && (outcome.reason !== 'deadline' || now.deadlineS <= nowS())
        ? { stage: 'ending', outcome }
        : undefined,
    );
    this.wake();
  }

  async #settle(id: string): Promise<void> {
    const { store, tenants } = this.#services;
    const found = await store.find(id);
    if (found === undefined || !['ending', 'ended', 'deleted'].includes(found.stage)) return;
    const isOpen = await this.budgets.hasOpenPayments(found);
    const job = await this.budgets.settle(found);
    const atS = Math.floor(nowS());
    const { stage, outcome, progress, startedAtS, budgetMicro, spentMicro } = job;
    const isFinal = startedAtS === null || (!isOpen && atS > (job.endedAtS ?? atS) + SETTLEMENT_S);
    if (stage === 'deleted' && isFinal) return store.purge(id);
    const settleAtS = isFinal ? null : atS + SETTLE_INTERVAL_S;
    if (stage !== 'ending') return void (await store.update(id, () => ({ settleAtS })));
    await passOnBudget(store, this.budgets, job);
    const measured = await this.placer.end(store, job, nowS());
    await this.#services.updateReport(measured);
    const comparison = comparisonFor(measured);
    if (comparison !== null) await store.log(id, 'info', comparison.text);
    const cost = budgetMicro === null ? '' : ` It cost ${formatCredits(spentMicro)} credits.`;
    await store.log(id, outcome!.state === 'failed' ? 'error' : 'info', describeOutcome(outcome!, progress) + cost);
    const flop = Math.max(0, progress.tokens - job.countedTokens) * flopPerTokenOf(job);
    await store.update(id, () => ({ stage: 'ended', endedAtS: atS, settleAtS, countedTokens: progress.tokens }));
    await tenants.update(job.tenant, ({ usage }) => ({ usage: { flop: decayedFlop(usage, atS) + flop, atS } }));
  }

  /** Schedules a job by emissions once it has a deadline, and completes the plan of an earlier version. */
  async #updated(job: JobRecord): Promise<JobRecord> {
    const { store, tenants, files } = this.#services;
    const { id, plan, hasDeadline, startedAtS } = job;
    if (plan!.market === undefined) {
      const { reader } = await files.of(await tenants.get(job.tenant));
      const { market = {} } = await reader.call('parse', [await store.fileOf(id)]);
      return store.update(id, (now) => ({ plan: now.plan && { ...now.plan, market } }));
    }
    // Without `sharing`, the run was planned without the hand-over that moves need.
    if (!hasDeadline || job.placeable || typeof plan!.placeable !== 'object' || plan!.sharing === undefined) return job;
    const { notice, ...scheduled } = deadlineSchedulingOf(plan!.placeable);
    await store.log(id, 'info', notice!);
    return store.update(id, () => ({ ...scheduled, ...(startedAtS !== null && { wasExtended: true }) }));
  }

  async #startJobs(): Promise<void> {
    const { store, wake } = this.#services;
    const beganMs = performance.now();
    const state = await this.queueState();
    const jobs = await Promise.all(state.jobs.map((job) => this.#updated(job).catch(() => job)));
    const running = jobs.filter(hasPlace);
    const load = new Map(this.#hosts().map((host) => [host, running.filter((job) => job.host === host).length]));
    const { starting, parking, hopeless } = await this.#market.look((market, atS) =>
      this.placer.place(market, { ...state, jobs }, atS),
    );
    this.#market.announcePlans(this.placer.plans.changed);
    const costMs = (performance.now() - beganMs) / QUEUE_TIME_SHARE;
    const fromMs = Math.max(this.#nextQueueMs, beganMs - QUEUE_BURST_MS);
    this.#nextQueueMs = Math.min(fromMs + costMs, beganMs + 10 * TICK_MS);
    if (await this.placer.store(store, jobs, starting)) wake();
    for (const { id } of parking) await store.update(id, () => ({ isParked: true }));
    for (const [id, what] of hopeless)
      await store.update(id, ({ outcome }) => ({
        outcome: outcome ?? failure({ code: 'HELIO-5003', what, remedy: CRASH_REMEDY }),
      }));
    for (const job of starting) {
      // A run stays with the host that has its folder.
      const host = job.startedAtS === null ? [...load].sort((a, b) => a[1] - b[1])[0]![0] : await this.#ownerOf(job);
      if (host === undefined) continue;
      load.set(host, (load.get(host) ?? 0) + 1);
      const started = {
        stage: 'running',
        host,
        assignedAtS: Math.floor(nowS()),
        needsStart: true,
        isParked: false,
      } as const;
      const isFree = job.budgetMicro === null;
      if (isFree) await this.budgets.fillPool(job.payer);
      await this.byTenant.run(job.tenant, async () => {
        const change = { ...started, ...(isFree && transferOf(job, FREE_BUDGET_MICRO)) };
        await this.budgets.complete(
          await store.update(job.id, ({ stage, isParked }) =>
            stage === 'queued' ? change : stage === 'running' && isParked ? started : undefined,
          ),
        );
      });
    }
    if (starting.length > 0) wake();
  }

  /** The live hosts that accept runs, this one first. */
  #hosts(): readonly string[] {
    const { host, cluster } = this.#services;
    return [host, ...(cluster?.peers ?? []).filter(({ mostRuns }) => mostRuns > 0).map((peer) => peer.host)];
  }

  /** The host that has the job's run, or this one if none has. Undefined during a failover. */
  async #ownerOf({ id, host: last }: JobRecord): Promise<string | undefined> {
    const { host, cluster } = this.#services;
    if (cluster === undefined || cluster.held.has(id)) return host;
    const peer = await cluster.whoHas(id);
    if (peer !== undefined || cluster.isMoving(id)) return peer?.host;
    return this.#hosts().includes(last) ? last : host;
  }
}

const hasPlace = ({ stage, isParked }: JobRecord): boolean => stage === 'running' && isParked !== true;

const CRASH_REMEDY =
  'Try the run file with `heliotrope train`. If it runs out of memory, lower its batch size or context.';

const UNREADABLE = new HelioError(
  'HELIO-5003',
  'The server could not read the job.',
  "Report this to the server's operator.",
);
