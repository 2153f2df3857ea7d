import { formatCredits } from '../../market/core/ledger/money.ts';
import { freeIslandsOf } from '../../market/core/matching/capacity.ts';
import type { Market } from '../../market/core/model/state.ts';
import type { MarketHost } from '../../market/server/market-host.ts';
import type { ExplainedStatus } from '../../protocol/status.ts';
import { HelioError } from '../../util/errors.ts';
import { KeyedQueue, Ticker } from './background.ts';
import { Budgets, FREE_BUDGET_MICRO, SETTLEMENT_S, transferOf } from './budgets.ts';
import { decayedFlop } from './fair-share.ts';
import { JobPlacer } from './job-placer.ts';
import {
  describeOutcome,
  failure,
  flopPerTokenOf,
  type JobRecord,
  MAX_ATTEMPTS,
  type Outcome,
  statusOf,
} from './job-record.ts';
import { comparisonFor, type ForDeadline, forDeadline } from './placement.ts';
import { loadPlacerMemory, savePlacerMemory } from './placer-memory.ts';
import { admit } from './queue.ts';
import type { Services } from './services.ts';
import { passOnBudget } from './sweep-trials.ts';

const TICK_MS = 1_000;
/** A provider bids for an open order within this time, so islands that stay free for longer are not wanted. */
const IDLE_AFTER_S = 3;
/** The queue is read at most this share of the time, however long it is. */
const QUEUE_TIME_SHARE = 0.05;
const SETTLE_INTERVAL_S = 3_600;
/** A crash loses this much of the history of rates, which is kept by the hour. */
const REMEMBER_MS = 1_800_000;

const nowS = (): number => Date.now() / 1000;

/** The primary host's background work: validates jobs, assigns them to hosts, and settles their credits. */
export class Scheduler {
  readonly budgets: Budgets;
  /** Orders the changes of each tenant's jobs that involve its credits or quotas. */
  readonly byTenant = new KeyedQueue();
  readonly placer = new JobPlacer();
  readonly #services: Services;
  readonly #market: MarketHost;
  readonly #ticker: Ticker;
  readonly #closed = new AbortController();
  /** Each tenant's jobs are read one at a time, in the tenant's own thread. */
  readonly #readers = new KeyedQueue();
  readonly #validations = new Map<string, Promise<void>>();
  #freeSinceS = new Map<string, number>();
  #waiting: ReadonlyMap<string, ExplainedStatus> = new Map();
  #nextQueueMs = 0;
  /** When the placer's memory was last loaded or saved. */
  #rememberedMs: number | undefined;

  constructor(services: Services, market: MarketHost) {
    this.#services = services;
    this.#market = market;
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
    return this.#waiting.get(id) ?? statusOf('queued', 'busy', 'The job starts when islands are free.');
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
    if (performance.now() >= this.#nextQueueMs) {
      const beganMs = performance.now();
      await this.#startJobs();
      this.#nextQueueMs = beganMs + Math.min(10 * TICK_MS, (performance.now() - beganMs) / QUEUE_TIME_SHARE);
    }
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
      const { plan, notices } = await workspace.plan(await store.fileOf(id), job.from, this.closed);
      // The tenant may have cancelled and deleted the job meanwhile.
      if (await this.#hasLeftValidation(id)) return;
      const { notice, ...scheduled }: ForDeadline = job.hasDeadline === true ? forDeadline(plan.placeable!) : {};
      for (const each of [...notices, ...(notice === undefined ? [] : [notice])]) await store.log(id, 'info', each);
      await store.log(id, 'info', 'The job is queued.');
      await store.update(id, ({ stage }) =>
        stage === 'validating' ? { stage: 'queued', plan, ...scheduled, attempts: 0 } : undefined,
      );
      this.wake();
    } catch (error) {
      if (this.closed.aborted || (await this.#hasLeftValidation(id))) return;
      if (!(error instanceof HelioError)) this.#services.onFault(error, `the validation of ${id}`);
      // A busy server or an unavailable store is not the job's fault, so the next tick tries again.
      if (error instanceof HelioError && error.code === 'HELIO-3006') await store.update(id, () => ({ attempts: 0 }));
      else await this.#end(id, 'validating', failure(error instanceof HelioError ? error : UNREADABLE));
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

  async #startJobs(): Promise<void> {
    const { store, tenants, maxJobs, wake } = this.#services;
    const [jobs, all] = [await store.inStages(['queued', 'running']), await tenants.all()];
    const running = jobs.filter(({ stage }) => stage === 'running');
    const load = new Map(this.#hosts().map((host) => [host, running.filter((job) => job.host === host).length]));
    const room = load.size * maxJobs - running.length;
    const { starting, waiting } = await this.#market.look((market, atS) => {
      const state = { jobs, tenants: all, room, idle: this.#idleProviders(market, atS, running.length > 0) };
      const placements = this.placer.place(market, state, atS);
      return admit(market, { ...state, placements }, atS);
    });
    this.#waiting = waiting;
    if (await this.placer.store(store, jobs, starting)) wake();
    for (const job of starting) {
      // A run stays with the host that has its folder.
      const host = job.startedAtS === null ? [...load].sort((a, b) => a[1] - b[1])[0]![0] : await this.#ownerOf(job);
      if (host === undefined) continue;
      load.set(host, (load.get(host) ?? 0) + 1);
      const started = { stage: 'running', host, assignedAtS: Math.floor(nowS()), needsStart: true } as const;
      const isFree = job.budgetMicro === null;
      if (isFree) await this.budgets.fillPool(job.payer);
      await this.byTenant.run(job.tenant, async () => {
        const change = { ...started, ...(isFree && transferOf(job, FREE_BUDGET_MICRO)) };
        await this.budgets.complete(
          await store.update(job.id, ({ stage }) => (stage === 'queued' ? change : undefined)),
        );
      });
    }
    if (starting.length > 0) wake();
  }

  #idleProviders(market: Market, atS: number, hasOrders: boolean): ReadonlySet<string> {
    const free = [...market.offers.entries()].filter(
      ([provider]) => freeIslandsOf({ market }, provider, undefined) > 0,
    );
    this.#freeSinceS = new Map(free.map(([provider]) => [provider, this.#freeSinceS.get(provider) ?? atS]));
    const idle = [...this.#freeSinceS].filter(([, sinceS]) => !hasOrders || atS - sinceS >= IDLE_AFTER_S);
    return new Set(idle.map(([provider]) => provider));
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

const UNREADABLE = new HelioError(
  'HELIO-5003',
  'The server could not read the job.',
  "Report this to the server's operator.",
);
