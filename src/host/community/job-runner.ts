import { existsSync } from 'node:fs';
import path from 'node:path';
import { RUN_VERIFIES } from '../../coordinator/api/verification-status.ts';
import type { ServeLine } from '../../coordinator/report/records.ts';
import { AlreadyFinished } from '../../coordinator/run/lifecycle/load-state.ts';
import { coordinatorOf } from '../../coordinator/run/market/rental.ts';
import type { RunSource } from '../../coordinator/run/views/run-source.ts';
import { writeReport } from '../../coordinator/run/views/write-report.ts';
import { writeComparison } from '../../coordinator/run-folder/comparison-file.ts';
import { backoffMs } from '../../util/backoff.ts';
import { HelioError } from '../../util/errors.ts';
import { lossFigure } from '../../util/format.ts';
import { tryOptionalOutput } from '../../util/optional-output.ts';
import { tenantOfRun } from '../auth/visitor.ts';
import { Ticker } from './background.ts';
import { JobLog } from './job-log.ts';
import { titleRun } from './job-names.ts';
import { JobOrder, type OrderOptions } from './job-order.ts';
import { failure, isOutage, type JobRecord, MAX_ATTEMPTS, type Outcome, UNSETTLED } from './job-record.ts';
import { type HostedRun, type HostRuns, jobProgressOf, resumeRun, submitRun } from './job-run.ts';
import { settleJob } from './job-settlement.ts';
import type { LogLevel } from './job-store.ts';
import { comparisonFor } from './placement.ts';
import type { Services } from './services.ts';
import { judgeTrial } from './sweep-trials.ts';
import { forTenant } from './tenant-errors.ts';

const TICK_MS = 1_000;
/** How often a running job's progress is stored and its budget is checked. */
const REPORT_MS = 2_000;
const OUTAGE_RETRY_MS = 30_000;
/** A job that is ending still holds its machines and credits. */
const ENDING_RETRY_MS = 2_000;
/** An error that is no outage counts as permanent once it has recurred this often, each time after twice the wait. */
const MAX_RETRIES = 3;

const isTransient = (error: unknown): boolean =>
  isOutage(error) || (error instanceof HelioError && error.code === 'HELIO-4002');

export interface RunnerOptions extends Pick<OrderOptions, 'connect'> {
  readonly runs: HostRuns;
  /** The directory of the run folders. */
  readonly folder: string;
  /** Writes to the server's log. */
  readonly say: (sentence: string) => void;
}

/** Every host's background work: starts, watches, stops and deletes the runs of the jobs that are assigned to it. */
export class JobRunner {
  readonly #services: Services;
  readonly #options: RunnerOptions;
  readonly #ticker: Ticker;
  /** Jobs advance independently, since preparing a large one takes minutes. */
  readonly #busy = new Map<string, Promise<void>>();
  /** Busy jobs for which something has changed since their step began. */
  readonly #stale = new Set<string>();
  readonly #orders = new Map<string, JobOrder>();
  readonly #reportedMs = new Map<string, number>();
  readonly #failures = new Map<string, { readonly atMs: number; readonly error: string }>();
  /** By job whose run is not live: its failed steps in a row, without outages. */
  readonly #retries = new Map<string, number>();
  /** Paused jobs whose leases this process has ended. */
  readonly #released = new Set<string>();
  readonly #jobLog = new JobLog();
  #isClosed = false;

  constructor(services: Services, options: RunnerOptions) {
    this.#services = services;
    this.#options = options;
    this.#ticker = new Ticker(
      TICK_MS,
      () => this.#tick(),
      (error) => services.onFault(error, 'the job runner'),
    );
  }

  wake(): void {
    this.#ticker.wake();
  }

  /** Takes a line of a run's output, for the log of its job. */
  log(run: string, line: ServeLine): void {
    if (tenantOfRun(run) === undefined || this.#isClosed) return;
    if (line.kind === 'record' && line.record.kind === 'phase') this.wake();
    for (const { level, text } of this.#jobLog.entriesOf(run, line, this.#orders.get(run)?.machineNames))
      this.#log(run, text, level);
    if (line.kind !== 'record' || line.record.kind !== 'evaluation' || !Number.isFinite(line.record.loss)) return;
    const { runStep: step, loss: validationLoss } = line.record;
    const message = `Step ${this.#jobLog.stepAt(run, step)}: validation loss ${lossFigure(validationLoss, 4)}.`;
    const { store } = this.#services;
    void store
      .log(run, 'info', message, { step, validationLoss })
      .then(() => judgeTrial(store, run, step, validationLoss))
      .catch(() => {});
  }

  /** The report of a run is written before the job's emissions are final, and so is written again. */
  async updateReport(job: JobRecord): Promise<void> {
    const folder = path.join(this.#options.folder, job.id);
    if (job.placeable === undefined || !existsSync(folder)) return;
    await tryOptionalOutput(
      'the report',
      (sentence, code) => {
        this.#options.say(`${job.id}: ${sentence}`);
        this.log(job.id, { kind: 'notice', sentence, ...(code && { code }) });
      },
      async () => {
        writeComparison(folder, comparisonFor(job)?.text);
        if (existsSync(path.join(folder, 'report.html'))) await writeReport(folder);
      },
    );
  }

  /** The runs and their leases remain, for the host that resumes them. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#ticker.stop();
    await Promise.all([...this.#orders.keys()].map((id) => this.#detach(id)));
    await Promise.all(this.#busy.values());
  }

  #log(id: string, sentence: string, level: LogLevel = 'info'): void {
    // An unavailable database is reported by the next tick.
    void this.#services.store.log(id, level, this.#services.paths.hide(sentence)).catch(() => {});
  }

  async #tick(): Promise<void> {
    const { store, host, onFault } = this.#services;
    const { runs } = this.#options;
    const own = (await store.inStages(['running', 'deleting'])).filter(
      (job) => job.host === host || runs.hosted(job.id)?.stage.kind === 'live',
    );
    for (const id of this.#orders.keys()) if (runs.hosted(id) === undefined) void this.#detach(id);
    for (const { id, outcome } of own) {
      const last = this.#failures.get(id);
      const isEnding = outcome !== null || runs.hosted(id)?.stage.kind === 'over';
      const endingMs = backoffMs(Math.max(0, (this.#retries.get(id) ?? 0) - 1), ENDING_RETRY_MS, OUTAGE_RETRY_MS);
      const retryAtMs = last === undefined ? 0 : last.atMs + (isEnding ? endingMs : OUTAGE_RETRY_MS);
      if (this.#busy.has(id)) this.#stale.add(id);
      if (this.#busy.has(id) || this.#isClosed || performance.now() < retryAtMs) continue;
      this.#failures.delete(id);
      const step = this.#catchUp(id).catch((error: unknown) => {
        this.#failures.set(id, { atMs: performance.now(), error: String(error) });
        if (String(error) !== last?.error) onFault(error, id);
      });
      this.#busy.set(
        id,
        step.finally(() => this.#busy.delete(id)),
      );
    }
  }

  async #catchUp(id: string): Promise<void> {
    do {
      this.#stale.delete(id);
      await this.#advance(id);
    } while (this.#stale.has(id) && !this.#failures.has(id) && !this.#isClosed);
    this.#stale.delete(id);
  }

  async #advance(id: string): Promise<void> {
    const { store } = this.#services;
    const { runs } = this.#options;
    // The previous step may have ended after the tick read the job.
    const job = await store.find(id);
    if (job?.stage !== 'running' && job?.stage !== 'deleting') return;
    const hosted = runs.hosted(id);
    if (hosted?.stage.kind === 'preparing') return;
    if (hosted?.stage.kind === 'live' && job.stage === 'running') return this.#watch(job, hosted, hosted.stage.source);
    const retries = this.#retries.get(id) ?? 0;
    try {
      await this.#advanceIdle(job, hosted);
    } catch (error) {
      if (isTransient(error) || this.#isClosed) throw error;
      this.#retries.set(id, retries + 1);
      if (retries < MAX_RETRIES || job.stage === 'deleting' || hosted?.stage.kind === 'paused') throw error;
      // The job must end even without its run's folder, or it would hold its budget forever.
      await this.#reportUnsettled(job, error);
      await this.#finish(job, job.outcome ?? failure(NOT_ENDED), undefined);
    }
    this.#retries.delete(id);
  }

  /** Starts, ends or deletes a job whose run is not live. */
  async #advanceIdle(job: JobRecord, hosted: HostedRun | undefined): Promise<void> {
    const { store, cluster } = this.#services;
    const { runs } = this.#options;
    const { id } = job;
    await this.#detach(id);
    const source = await runs.find(id).catch((error: unknown) => {
      if (!(error instanceof HelioError) || isOutage(error)) throw error;
      // The folder is damaged.
      return undefined;
    });
    // The run is moving to another host, or this host cannot fetch it yet.
    if (source === undefined && (await cluster?.find(id)) !== undefined && !cluster!.held.has(id)) return;
    if (job.stage === 'deleting') {
      hosted?.stop();
      await runs.remove(id);
      return store.erase(id);
    }
    const outcome = job.outcome ?? (isLate(job) ? DEADLINE : null);
    if (job.needsStart) return outcome === null ? this.#start(job, source) : this.#finish(job, outcome, source);
    const stage = hosted?.stage;
    const isPaused = stage?.kind === 'paused';
    if (outcome !== null && isPaused) return runs.resume(id);
    if (source !== undefined && isPaused) {
      if (!this.#released.has(id)) await this.#settle(job, source, false);
      this.#released.add(id);
      return this.#report(job, source);
    }
    if (stage?.kind === 'failed') return this.#fail(job, stage.error, source);
    if (source === undefined) return this.#finish(job, outcome ?? failure(REMOVED), source);
    const { state, standing, work } = source.now();
    // The process was killed before it had stored the run's stage.
    if (state === 'suspended') return void (await store.update(id, () => ({ needsStart: true })));
    if (state === 'finished') return this.#finish(job, work?.isShort === true ? INCOMPLETE : SUCCEEDED, source);
    if (state !== 'failed') return this.#finish(job, outcome ?? { state: 'stopped', reason: 'operator' }, source);
    const what = `Training failed: ${standing.next?.what ?? standing.reason}.`;
    return this.#fail(job, new HelioError('HELIO-5003', what, "See the job's log, and correct the run file."), source);
  }

  async #start({ id }: JobRecord, source: RunSource | undefined): Promise<void> {
    const { store } = this.#services;
    const { runs } = this.#options;
    const job = await store.update(id, ({ attempts }) => ({ attempts: attempts + 1 }));
    try {
      if (job.attempts > MAX_ATTEMPTS)
        throw new HelioError(
          'HELIO-5003',
          'The server stopped each time that it started this job.',
          'Submit a smaller job.',
        );
      this.#log(id, job.startedAtS === null ? 'The job starts.' : 'The job continues from its last checkpoint.');
      if (job.startedAtS === null) await submitRun(job, runs, this.#services);
      else if (source === undefined) throw REMOVED;
      else await resumeRun(job, runs, source);
      titleRun(this.#options.folder, job);
      this.#stale.add(id);
    } catch (error) {
      if (error instanceof AlreadyFinished) return void (await store.update(id, () => ({ needsStart: false })));
      if (!(error instanceof HelioError)) this.#services.onFault(error, `the start of ${id}`);
      await this.#fail(job, error instanceof HelioError ? error : NOT_STARTED, source);
    }
  }

  async #watch(assigned: JobRecord, hosted: HostedRun, source: RunSource): Promise<void> {
    const { store, host, onFault } = this.#services;
    const { id } = assigned;
    this.#released.delete(id);
    const job = await store.update(id, ({ startedAtS, needsStart, progress }) => ({
      host,
      needsStart: false,
      attempts: 0,
      startedAtS: startedAtS ?? Math.floor(Date.now() / 1000),
      ...(needsStart && { progress: jobProgressOf(source, progress) }),
    }));
    // A run that only awaits its last checks has no rental.
    source.live?.revoke(job.revokedInvitations ?? []);
    const stop = async (outcome: Outcome): Promise<void> => {
      await store.update(id, (now) => (now.outcome === null ? { outcome } : undefined));
      hosted.stop();
    };
    const { state, standing } = source.now();
    const isTrained = state === 'concluding' || state === 'finished';
    // The last checks can take hours. Otherwise, a trained run is left to save its model.
    const isStopping = isTrained
      ? job.outcome?.reason === 'cancelled' || (standing.reason === RUN_VERIFIES && isLate(job))
      : job.outcome !== null || isLate(job);
    if (isStopping) return stop(DEADLINE);
    if (job.isParked === true && !isTrained) return hosted.pause();
    if (state === 'finished') {
      await this.#orders.get(id)?.release();
      await this.#detach(id);
    } else if (!this.#orders.has(id) && !this.#isClosed) {
      const onError = (error: unknown): void => {
        onFault(error, `the order of ${id}`);
        hosted.broke(error);
      };
      this.#orders.set(id, new JobOrder(job, source, this.#orderOptions(id), onError));
    }
    const order = this.#orders.get(id);
    order?.follow(job).catch((error: unknown) => onFault(error, `the move of ${id}`));
    if (performance.now() < (this.#reportedMs.get(id) ?? 0) + REPORT_MS) return;
    this.#reportedMs.set(id, performance.now());
    await this.#report(job, source);
    if (!isTrained && job.pendingTransfer === null && (await order?.checkBudget()))
      await stop({ state: 'stopped', reason: 'budget' });
  }

  #orderOptions(id: string): OrderOptions {
    const { runs, connect } = this.#options;
    const live = (): RunSource['live'] => {
      const stage = runs.hosted(id)?.stage;
      return stage?.kind === 'live' ? stage.source.live : undefined;
    };
    return {
      connect,
      coordinator: coordinatorOf(live, this.#services.cluster?.ask),
      say: (sentence) => this.#log(id, sentence, 'detail'),
      warn: (sentence) => this.#log(id, sentence),
      onStuck: (error) => this.#services.onFault(error, `the order of ${id}`),
      // The next lease stores the names again.
      onNames: (machineNames) => void this.#services.store.update(id, () => ({ machineNames })).catch(() => {}),
    };
  }

  async #settle(job: JobRecord, source: RunSource | undefined, isFinal: boolean): Promise<void> {
    const options = this.#orderOptions(job.id);
    try {
      await settleJob(job, source?.folder, isFinal, options);
    } catch (error) {
      const isDamaged = error instanceof HelioError && error.code === 'HELIO-3001';
      const hasRecurred = (this.#retries.get(job.id) ?? 0) >= MAX_RETRIES;
      if (isTransient(error) || this.#isClosed || !(isDamaged || hasRecurred)) throw error;
      await this.#reportUnsettled(job, error);
      // The primary host closes the deployments of a job that ends, before it refunds the budget.
      if (!isFinal) await settleJob(job, undefined, isFinal, options);
      return;
    }
    if (source !== undefined && job.settlementError !== undefined)
      await this.#services.store.update(job.id, () => ({ settlementError: undefined }));
  }

  async #reportUnsettled({ id }: JobRecord, error: unknown): Promise<void> {
    const { store, onFault } = this.#services;
    onFault(error, `the settlement of ${id}`);
    await store.update(id, () => ({ settlementError: error instanceof HelioError ? error.what : String(error) }));
    await store.log(id, 'error', UNSETTLED);
  }

  async #report({ id }: JobRecord, source: RunSource): Promise<void> {
    const { coordinatorWh = 0, networkWh = 0 } = source.now().energy?.parts ?? {};
    await this.#services.store.update(id, ({ progress, overheadWh = 0 }) => ({
      progress: jobProgressOf(source, progress),
      isVerifying: source.now().standing.reason === RUN_VERIFIES || undefined,
      rolloutProviders: this.#orders.get(id)?.rolloutProviders,
      overheadWh: Math.max(overheadWh, coordinatorWh + networkWh),
    }));
  }

  async #fail(job: JobRecord, error: HelioError, source: RunSource | undefined): Promise<void> {
    const [shown, { paths }] = [forTenant(error), this.#services];
    const [what, remedy] = [paths.hide(shown.what), paths.hide(shown.remedy)];
    if (!isOutage(error) && !this.#isClosed)
      return this.#finish(job, job.outcome ?? failure({ code: error.code, what, remedy }), source);
    this.#failures.set(job.id, { atMs: performance.now(), error: String(error) });
    this.#log(job.id, `${what} The server tries again.`);
    await this.#services.store.update(job.id, () => ({ needsStart: true, attempts: 0 }));
  }

  async #finish(job: JobRecord, outcome: Outcome, source: RunSource | undefined): Promise<void> {
    const { id } = job;
    // A failure leaves the job running, so that this host or the next one settles again.
    await this.#settle(job, source, true);
    this.#released.delete(id);
    // The primary, which has the last minute's emissions, may not have the run's folder.
    if (this.#services.cluster !== undefined) await this.updateReport(job);
    this.#reportedMs.delete(id);
    const hasModel = (await source?.checkpoints().catch(() => []))?.some((each) => each.id === 'final') ?? false;
    await this.#services.store.update(id, ({ progress }) => ({
      stage: 'ending',
      outcome,
      isVerifying: undefined,
      needsStart: false,
      progress: {
        ...(source === undefined ? progress : jobProgressOf(source, progress)),
        hasModel,
        endsAtS: null,
        waiting: null,
      },
    }));
    this.#services.wake();
  }

  async #detach(id: string): Promise<void> {
    await this.#orders.get(id)?.detach();
    this.#orders.delete(id);
  }
}

const isLate = ({ deadlineS }: JobRecord): boolean => deadlineS <= Date.now() / 1000;

const SUCCEEDED: Outcome = { state: 'succeeded', reason: 'finished' };
const INCOMPLETE: Outcome = { state: 'stopped', reason: 'incomplete' };
const DEADLINE: Outcome = { state: 'stopped', reason: 'deadline' };
const REMOVED = new HelioError('HELIO-1005', "The job's run is no longer on the server.", 'Submit a new job.');
const NOT_ENDED = new HelioError(
  'HELIO-5003',
  "The server could not read the job's run.",
  "Report this to the server's operator.",
);
const NOT_STARTED = new HelioError(
  'HELIO-5003',
  'The server could not start the job.',
  "Report this to the server's operator.",
);
