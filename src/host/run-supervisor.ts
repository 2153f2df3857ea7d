import type { IncomingMessage } from 'node:http';
import { allIslands } from '../coordinator/core/membership/roster.ts';
import type { ServeLine } from '../coordinator/report/records.ts';
import type { Summary } from '../coordinator/report/summary.ts';
import { countFromNow, type SharedCpu } from '../coordinator/run/lifecycle/costs.ts';
import { AlreadyFinished } from '../coordinator/run/lifecycle/load-state.ts';
import { type AwaitedRun, type OpenedRun, releaseRun } from '../coordinator/run/lifecycle/open-run.ts';
import { type RunHandle, type StartRunOptions, startRun } from '../coordinator/run/lifecycle/run-handle.ts';
import { AwaitedModel, uploadInProgressError } from '../coordinator/run/model-upload/awaited-model.ts';
import {
  type DescriptionAnswer,
  type ModelMatcher,
  requireInvited,
  takeDescription,
} from '../coordinator/run/model-upload/model-description.ts';
import type { ExternalRun } from '../coordinator/run/prepare/external/prepare-external.ts';
import type { PreparedRun } from '../coordinator/run/prepare/prepare-run.ts';
import { runIdentity } from '../coordinator/run-folder/run-identity.ts';
import { readStoredSummary } from '../coordinator/run-folder/summary-file.ts';
import { MODEL_AWAITED, RefusedForNow } from '../exchange/protocol/refusal.ts';
import { runEndedSentence } from '../exchange/protocol/released-sentences.ts';
import { runKindOf } from '../exchange/protocol/run-file/run-kind.ts';
import { HelioError } from '../util/errors.ts';
import type { HostPort } from './listener/port.ts';
import { Refused } from './listener/refused.ts';
import { LiveRun } from './live/live-run.ts';
import { readPlacement } from './new-run/placement-file.ts';
import { Reader } from './new-run/reader.ts';
import { matcherIn } from './new-run/run-preparer.ts';

/**
 * The stages of a run on its host:
 *
 * ```
 * awaiting ──► preparing ──► live ──► over
 *                  │  ▲       │ │
 *                  │  │ pause │ └──► failed      `begin` leaves any stage except live and awaiting.
 *                  ▼  │       ▼                   An interrupted run is also paused.
 *                failed     paused
 * ```
 */
export type Stage =
  | { readonly kind: 'preparing' }
  /** Waiting for the first island to upload the model. The run then starts automatically. */
  | { readonly kind: 'awaiting'; readonly model: AwaitedModel }
  | { readonly kind: 'live'; readonly life: RunHandle; readonly source: LiveRun }
  /** The run is paused and has no coordinator. Its islands keep reconnecting until it is resumed. */
  | {
      readonly kind: 'paused';
      /** If the host is shutting down, rather than an operator pausing the run: the command that starts it again. */
      readonly restart?: string;
      /** The islands that were in the run when it was paused. */
      readonly waiting?: ReadonlySet<string>;
    }
  | { readonly kind: 'over'; readonly summary: Summary }
  | { readonly kind: 'failed'; readonly error: HelioError };

/** The invitation link, while islands can join. */
export const invitationOf = (stage: Stage): string | undefined =>
  stage.kind === 'live' ? stage.life.invitation : stage.kind === 'awaiting' ? stage.model.invitation : undefined;

export interface RunSupervisorOptions extends Omit<StartRunOptions, 'emit'> {
  readonly port: HostPort;
  readonly cpu: SharedCpu;
  /** Whether this is a multi-run host, which resumes its runs when it starts. */
  readonly isLasting?: boolean;
  /** Folder of this machine's home (`siteFolder`), whose island the dashboard can control. */
  readonly home: string;
  readonly emit: (run: string, line: ServeLine) => void;
  /** Called on every stage change, so that the host can persist it. */
  readonly onStage: (run: RunSupervisor) => void;
}

/** Supervises one run on a host, and isolates its failures from the other runs. */
export class RunSupervisor {
  readonly run: string;
  /** Set for a run that is submitted for rented islands, before its placement is written. */
  rentsIslands = false;
  /** Reads the run's data and model. */
  readonly reader = new Reader();
  readonly #options: RunSupervisorOptions;
  #stage: Stage = { kind: 'preparing' };
  /** Settles when the current session has ended and the folder is unlocked. */
  #sessionEnded: Promise<void> = Promise.resolve();
  #isInterrupted = false;
  #pausing: (Stage & { readonly kind: 'paused' }) | undefined;
  #isBeingDescribed = false;
  /** The run as rebuilt from an island's model description; it starts once the current coordinator has closed. */
  #described: PreparedRun | undefined;
  readonly #concluded = Promise.withResolvers<Summary>();

  constructor(run: string, options: RunSupervisorOptions) {
    this.run = run;
    this.#options = options;
    // A multi-run host reads the stage instead of awaiting this promise.
    this.#concluded.promise.catch(() => {});
  }

  get stage(): Stage {
    return this.#stage;
  }

  /** Whether any island is connected. */
  get hasIslands(): boolean {
    const { islands } = this.#stage.kind === 'live' ? this.#stage.life.server.state : {};
    return (
      islands !== undefined &&
      allIslands(islands).some(({ status, rest }) => (status === 'away' ? rest?.connected === true : status !== 'gone'))
    );
  }

  /** Resolves with the summary when the run ends or is interrupted, but not on a pause. Rejects on failure. */
  get concluded(): Promise<Summary> {
    return this.#concluded.promise;
  }

  /** Restores the stage that an earlier host process persisted. */
  restore(stage: Stage & { readonly kind: 'paused' | 'failed' }): void {
    this.#stage = stage;
  }

  /** Starts or resumes the run, and resolves when islands can join. @throws HelioError and enters `failed` */
  async begin(open: () => Promise<OpenedRun | AwaitedRun>): Promise<void> {
    if (this.#stage.kind === 'live' || this.#stage.kind === 'awaiting') throw alreadyRunningError(this.run);
    this.#enter({ kind: 'preparing' });
    await this.#sessionEnded;
    return this.#begin(open);
  }

  async #begin(open: () => Promise<OpenedRun | AwaitedRun>): Promise<void> {
    const { cpu, port, emit } = this.#options;
    let opened: OpenedRun | AwaitedRun | undefined;
    let source: LiveRun | undefined;
    const since = countFromNow(cpu.begin());
    try {
      opened = await open();
      if ('awaits' in opened) {
        await this.#await(opened);
        return cpu.end();
      }
      const life = await startRun(opened, port, since, {
        ...this.#options,
        rentsIslands:
          this.rentsIslands || this.#options.rentsIslands || readPlacement(opened.folder)?.kind === 'market',
        emit: (line) => {
          if (line.kind === 'record') source?.saw(line.record);
          emit(this.run, line);
        },
      });
      source = new LiveRun(this.run, life, this.#options.home, (what) => this.#change(what));
      this.#enter({ kind: 'live', life, source });
      this.#sessionEnded = this.#watch(life, opened);
    } catch (error) {
      if (opened !== undefined) releaseRun(opened);
      cpu.end();
      // The previous process finished the run while it was shutting down.
      if (error instanceof AlreadyFinished) this.#enter({ kind: 'over', summary: readStoredSummary(opened!.folder)! });
      else this.#fail(error);
      throw error;
    }
  }

  /** Holds the locked folder and starts the run once an island has uploaded the model. */
  async #await(opened: AwaitedRun): Promise<void> {
    const { port, gatherS, waitsForIslands, emit, dashboard } = this.#options;
    const model = await AwaitedModel.begin(opened, port, waitsForIslands ? Number.POSITIVE_INFINITY : gatherS);
    const { folder, keptAs, unlock } = opened;
    this.#enter({ kind: 'awaiting', model });
    this.#sessionEnded = model.given.then(
      (prepared) => {
        if (prepared !== undefined) {
          this.#enter({ kind: 'preparing' });
          // The rejection can be ignored: `#begin` has already put the run into the `failed` stage.
          return this.#begin(async () => ({ folder, keptAs, unlock, prepared, isResumed: false })).catch(() => {});
        }
        unlock();
        return this.#enter({ kind: 'paused' });
      },
      (error: unknown) => {
        unlock();
        this.#fail(error);
      },
    );
    emit(this.run, {
      kind: 'awaits-model',
      invitation: model.invitation,
      dashboard: dashboard(this.run),
      port: port.listener.port,
      folder,
      keptAs: keptAs ?? null,
    });
  }

  /**
   * Handles the first island's description of its model. A run with `model.weights` is already live, for older islands
   * that send no description. It restarts with the described model unless such an island has joined.
   * @throws Refused if the description is not accepted
   */
  async describe(request: IncomingMessage): Promise<DescriptionAnswer> {
    const stage = this.#stage;
    if (stage.kind === 'awaiting') return stage.model.describe(request, this.#match);
    if (stage.kind === 'over') return { state: 'settled' };
    if (stage.kind !== 'live') throw new Refused(409, MODEL_AWAITED, this.absence.what, 'Try again.', 1);
    const { life } = stage;
    const { folder } = life.opened;
    const prepared: PreparedRun & Partial<ExternalRun> = life.opened.prepared;
    const { job, dataFolder } = prepared;
    await requireInvited(request, life.identity.publicKey, runIdentity(job.name, folder), folder);
    // The run may have restarted during the check. "Settled" would send the island to a run that is not live yet.
    if (this.#stage !== stage) return this.describe(request);
    if (this.#isBeingDescribed || this.#described !== undefined) throw uploadInProgressError();
    const isOpen = (): boolean =>
      this.#stage === stage &&
      runKindOf(job).name === 'external' &&
      job.model.weights !== undefined &&
      prepared.described === undefined &&
      life.server.state.fragments.every(({ version }) => version === 0) &&
      allIslands(life.server.state.islands).every(({ status }) => status === 'gone');
    this.#isBeingDescribed = true;
    try {
      return await takeDescription(request, {
        job,
        folder,
        dataFolder,
        config: prepared.beside?.get('config.json'),
        isOpen,
        match: this.#match,
        expectBody: () => this.#options.port.listener.expectBody(request.socket),
        begin: (described) => {
          this.#described = described;
          life.discard();
        },
      });
    } finally {
      this.#isBeingDescribed = false;
    }
  }

  readonly #match: ModelMatcher = matcherIn(this.reader);

  /** Ends the run with a checkpoint and a report. */
  stop(): void {
    if (this.#stage.kind === 'live') this.#stage.life.stop();
  }

  /** Ends this session with a report. The islands wait for the run to be resumed. */
  interrupt(): void {
    if (this.#stage.kind !== 'live') return;
    this.#isInterrupted = true;
    this.#stage.life.interrupt();
  }

  /** Resolves when all of the run's state is committed, so that another process can resume it. */
  async handOver(): Promise<void> {
    if (this.#stage.kind === 'live') this.#stage.life.handOver();
    if (this.#stage.kind === 'awaiting') this.#stage.model.end();
    await this.#sessionEnded;
    // The model may have arrived meanwhile and started the run.
    if (this.#stage.kind === 'live') await this.handOver();
  }

  /** Abandons the run because another host took it over. */
  lose(why: HelioError): void {
    if (this.#stage.kind === 'live') this.#stage.life.server.abandon(why);
    if (this.#stage.kind === 'awaiting') this.#stage.model.end();
  }

  /** Fails the run after an uncaught error. */
  broke(error: unknown): void {
    if (this.#stage.kind === 'live') this.#stage.life.server.fail(error);
  }

  /** The error returned to an island that connects while the run has no coordinator. */
  get absence(): HelioError {
    switch (this.#stage.kind) {
      case 'paused':
        return new RefusedForNow(`The run ${this.run} is paused by its host.`, 'The island retries automatically.', 10);
      case 'failed':
        return new RefusedForNow(
          `The run ${this.run} has stopped after an error, and its host can resume it.`,
          'The island retries automatically.',
          20,
        );
      case 'awaiting':
        return this.#stage.model.absence;
      case 'over':
        return new HelioError(
          'HELIO-4003',
          runEndedSentence(this.run),
          "Ask the host's operator for an invitation to another run.",
        );
      case 'live':
        return new RefusedForNow(
          `The run ${this.run} is being saved by its host.`,
          'The island retries automatically.',
          3,
        );
      default: {
        const state = this.#options.workerPool?.shortage ?? 'is being prepared';
        return new RefusedForNow(`The run ${this.run} ${state}.`, 'The island retries automatically.', 3);
      }
    }
  }

  async #change(what: 'stop' | 'pause' | 'resume' | 'remove'): Promise<void> {
    if (what === 'stop') return this.stop();
    if (what === 'pause') return this.pause();
    throw alreadyRunningError(this.run);
  }

  async pause(): Promise<void> {
    if (this.#stage.kind !== 'live') return this.#sessionEnded;
    const { life, source } = this.#stage;
    const present = source.islands().filter(({ status }) => status !== 'gone');
    this.#pausing = { kind: 'paused', waiting: new Set(present.map(({ island }) => island)) };
    life.pause();
    await this.#sessionEnded;
    this.#pausing = undefined;
    // The coordinator has closed, so emit the phase record here for clients that are watching.
    const reason = `training waits. To resume: \`heliotrope runs resume ${this.run}\``;
    this.#options.emit(this.run, {
      kind: 'record',
      record: { kind: 'phase', phase: 'paused', reason, atS: source.atS },
    });
  }

  async #watch(life: RunHandle, opened: OpenedRun): Promise<void> {
    let restart: OpenedRun | undefined;
    try {
      const summary = await life.over;
      if (summary === undefined && this.#described !== undefined) restart = { ...opened, prepared: this.#described };
      // The run may have finished just before the interrupt.
      const isLeft = this.#isInterrupted || this.#pausing !== undefined;
      const isResumable = summary === undefined || (isLeft && summary.status === 'interrupted');
      if (restart !== undefined) this.#enter({ kind: 'preparing' });
      else this.#enter(isResumable ? this.#pausedStage() : { kind: 'over', summary });
      if (summary !== undefined && !(isResumable && this.#pausing)) this.#concluded.resolve(summary);
    } catch (error) {
      this.#fail(error);
    } finally {
      this.#described = undefined;
      if (restart === undefined) releaseRun(opened);
      else opened.prepared.close?.();
      this.#options.cpu.end();
    }
    // The rejection can be ignored: `#begin` has already put the run into the `failed` stage.
    if (restart !== undefined) await this.#begin(async () => restart).catch(() => {});
  }

  #pausedStage(): Stage {
    if (this.#pausing !== undefined) return this.#pausing;
    return { kind: 'paused', restart: `heliotrope serve${this.#options.isLasting ? '' : ` --resume ${this.run}`}` };
  }

  #fail(cause: unknown): void {
    const error =
      cause instanceof HelioError
        ? cause
        : new HelioError(
            'HELIO-5003',
            `${this.run} failed with an unexpected error (${String(cause).slice(0, 500)}).`,
            `Resume from the last committed state with \`heliotrope runs resume ${this.run}\`, and report this error with the host's log.`,
            { cause },
          );
    this.#concluded.reject(cause);
    this.#enter({ kind: 'failed', error });
  }

  #enter(stage: Stage): void {
    this.#stage = stage;
    this.#options.onStage(this);
  }
}

const alreadyRunningError = (run: string): HelioError =>
  new HelioError(
    'HELIO-1005',
    `The run ${run} is already running.`,
    `Stop or pause it first: \`heliotrope runs stop ${run}\`.`,
  );
