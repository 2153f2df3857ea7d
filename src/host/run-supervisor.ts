import type { IncomingMessage } from 'node:http';
import { allIslands } from '../coordinator/roster.ts';
import { MODEL_AWAITED, RefusedForNow } from '../protocol/refusal.ts';
import { isExternal } from '../protocol/run-file/external.ts';
import type { ServeLine, Summary } from '../report/records.ts';
import { runIdentity } from '../run/folder/run-identity.ts';
import { AwaitedModel, anotherIslandSends } from '../run/lifecycle/awaited-model.ts';
import { countFromNow, type SharedCpu } from '../run/lifecycle/costs.ts';
import type { AwaitedRun, OpenedRun } from '../run/lifecycle/open-run.ts';
import { Refused } from '../run/lifecycle/receive-model.ts';
import { beginLife, type LifeOptions, type RunLife } from '../run/lifecycle/run-handle.ts';
import { type DescriptionAnswer, requireInvited, takeDescription } from '../run/lifecycle/take-description.ts';
import type { HostPort } from '../run/network/port.ts';
import type { ExternalRun } from '../run/prepare/external/prepare-external.ts';
import type { PreparedRun } from '../run/prepare/prepare-run.ts';
import { HelioError } from '../util/errors.ts';
import { LiveRun } from './live/live-run.ts';

/**
 * Where a run is on its host:
 *
 * ```
 * awaiting ──► preparing ──► live ──► over
 *                  │  ▲       │ │
 *                  │  │ pause │ └──► failed      every state but live leaves by `begin`
 *                  ▼  │       ▼                   an interrupted one is paused, too
 *                failed     paused
 * ```
 */
export type Stage =
  | { readonly kind: 'preparing' }
  /** Its first island is to give its model; then it goes on by itself. */
  | { readonly kind: 'awaiting'; readonly model: AwaitedModel }
  | { readonly kind: 'live'; readonly life: RunLife; readonly source: LiveRun }
  /** Its islands look for it until it goes on. */
  | { readonly kind: 'paused' }
  | { readonly kind: 'over'; readonly summary: Summary }
  | { readonly kind: 'failed'; readonly error: HelioError };

/** A link that islands join with, while they may. */
export const invitationOf = (stage: Stage): string | undefined =>
  stage.kind === 'live' ? stage.life.invitation : stage.kind === 'awaiting' ? stage.model.invitation : undefined;

export interface HostedRunOptions extends Omit<LifeOptions, 'emit'> {
  readonly port: HostPort;
  readonly cpu: SharedCpu;
  /** Folder of this machine's own home (`siteFolder`), whose island is steered from its page. */
  readonly home: string;
  readonly emit: (run: string, line: ServeLine) => void;
  /** Hears of every change, to remember it for the next process. */
  readonly onStage: (run: HostedRun) => void;
}

/** One run of a host: whatever happens to it happens to it alone. */
export class HostedRun {
  /** The name of its folder. */
  readonly run: string;
  readonly #options: HostedRunOptions;
  #stage: Stage = { kind: 'preparing' };
  /** Settled when the life that is going on is over, and its folder is free. */
  #rest: Promise<void> = Promise.resolve();
  #isInterrupted = false;
  #isBeingDescribed = false;
  /** What the run begins again with, once its coordinator has closed. */
  #described: PreparedRun | undefined;
  readonly #concluded = Promise.withResolvers<Summary>();

  constructor(run: string, options: HostedRunOptions) {
    this.run = run;
    this.#options = options;
    // Whoever hosts many looks at their stages.
    this.#concluded.promise.catch(() => {});
  }

  get stage(): Stage {
    return this.#stage;
  }

  /** Its summary, also of a run that was interrupted, or what it failed of; a pause is no end. */
  get concluded(): Promise<Summary> {
    return this.#concluded.promise;
  }

  /** As an earlier process of the host left it. */
  restore(stage: Stage & { readonly kind: 'paused' | 'failed' }): void {
    this.#stage = stage;
  }

  /** Islands may come from when this resolves. @throws HelioError what it failed of, which its stage says as well */
  async begin(open: () => Promise<OpenedRun | AwaitedRun>): Promise<void> {
    if (this.#stage.kind === 'live' || this.#stage.kind === 'awaiting') throw alreadyThere(this.run);
    this.#enter({ kind: 'preparing' });
    await this.#rest;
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
      const life = await beginLife(opened, port, since, {
        ...this.#options,
        emit: (line) => {
          if (line.kind === 'record') source?.saw(line.record);
          emit(this.run, line);
        },
      });
      source = new LiveRun(this.run, life, this.#options.home, (what) => this.#change(what));
      this.#enter({ kind: 'live', life, source });
      this.#rest = this.#watch(life, opened);
    } catch (error) {
      opened?.unlock();
      cpu.end();
      this.#fail(error);
      throw error;
    }
  }

  /** Its folder is this process's. It begins as soon as an island has given its model. */
  async #await(opened: AwaitedRun): Promise<void> {
    const { port, gatherS, emit, dashboard } = this.#options;
    const model = await AwaitedModel.begin(opened, port, gatherS);
    const { folder, keptAs, unlock } = opened;
    this.#enter({ kind: 'awaiting', model });
    this.#rest = model.given.then(
      (prepared) => {
        if (prepared !== undefined) {
          this.#enter({ kind: 'preparing' });
          // What it fails of its stage says.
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
   * The first island describes its model. A run with `model.weights` is live before that, for islands of earlier versions, which describe nothing: it begins
   * again with the described model, unless one of those has joined.
   *
   * @throws Refused why the description is not accepted
   */
  async describe(request: IncomingMessage): Promise<DescriptionAnswer> {
    const stage = this.#stage;
    if (stage.kind === 'awaiting') return stage.model.describe(request);
    if (stage.kind === 'over') return { state: 'settled' };
    if (stage.kind !== 'live') throw new Refused(409, MODEL_AWAITED, this.absence.what, 'Ask again.', 1);
    const { life } = stage;
    const { folder } = life.opened;
    const prepared: PreparedRun & Partial<ExternalRun> = life.opened.prepared;
    const { job, dataFolder } = prepared;
    await requireInvited(request, life.identity.publicKey, runIdentity(job.name, folder));
    // The run may have restarted during the check. "Settled" would send the island to a run that is not live yet.
    if (this.#stage !== stage) return this.describe(request);
    if (this.#isBeingDescribed || this.#described !== undefined) throw anotherIslandSends();
    const isOpen = (): boolean =>
      this.#stage === stage &&
      isExternal(job) &&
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

  /** It ends with a checkpoint, and a report. */
  stop(): void {
    if (this.#stage.kind === 'live') this.#stage.life.stop();
  }

  /** It ends here with a report, and its islands wait for whoever resumes it. */
  interrupt(): void {
    if (this.#stage.kind !== 'live') return;
    this.#isInterrupted = true;
    this.#stage.life.interrupt();
  }

  /** Resolves when everything of it is committed: another process may go on with it. */
  async handOver(): Promise<void> {
    if (this.#stage.kind === 'live') this.#stage.life.handOver();
    if (this.#stage.kind === 'awaiting') this.#stage.model.end();
    await this.#rest;
    // Its model may have come at this very moment.
    if (this.#stage.kind === 'live') await this.handOver();
  }

  /** Another host has it: nothing more is decided here. */
  lose(why: HelioError): void {
    if (this.#stage.kind === 'live') this.#stage.life.server.abandon(why);
    if (this.#stage.kind === 'awaiting') this.#stage.model.end();
  }

  /** Something of it went wrong that nobody caught. */
  broke(error: unknown): void {
    if (this.#stage.kind === 'live') this.#stage.life.server.fail(error);
  }

  /** What an island is told that looks for it while it is not there. */
  get absence(): HelioError {
    switch (this.#stage.kind) {
      case 'paused':
        return new RefusedForNow(`The run ${this.run} is paused by its host.`, 'It asks again by itself.', 10);
      case 'failed':
        return new RefusedForNow(
          `The run ${this.run} has stopped after an error, and its host can resume it.`,
          'It asks again by itself.',
          20,
        );
      case 'awaiting':
        return this.#stage.model.absence;
      case 'over':
        return new HelioError('HELIO-4003', `The run ${this.run} is over.`, 'Ask its host for another run to join.');
      case 'live':
        return new RefusedForNow(`The run ${this.run} is being saved by its host.`, 'It asks again by itself.', 3);
      default:
        return new RefusedForNow(`The run ${this.run} is being prepared.`, 'It asks again by itself.', 3);
    }
  }

  async #change(what: 'stop' | 'pause' | 'resume' | 'remove'): Promise<void> {
    if (what === 'stop') return this.stop();
    if (what === 'pause') return this.#pause();
    throw alreadyThere(this.run);
  }

  async #pause(): Promise<void> {
    if (this.#stage.kind !== 'live') return this.#rest;
    const { life, source } = this.#stage;
    life.pause();
    await this.#rest;
    // Its coordinator is gone, and whoever watches would hear nothing until it goes on.
    const reason = `its islands wait. To go on: \`heliotrope run resume ${this.run}\``;
    this.#options.emit(this.run, {
      kind: 'record',
      record: { kind: 'phase', phase: 'paused', reason, atS: source.atS },
    });
  }

  async #watch(life: RunLife, opened: OpenedRun): Promise<void> {
    let again: OpenedRun | undefined;
    try {
      const summary = await life.over;
      if (summary === undefined && this.#described !== undefined) again = { ...opened, prepared: this.#described };
      // It may have come to its end at this very moment.
      const goesOn = summary === undefined || (this.#isInterrupted && summary.status === 'interrupted');
      if (again !== undefined) this.#enter({ kind: 'preparing' });
      else this.#enter(goesOn ? { kind: 'paused' } : { kind: 'over', summary });
      if (summary !== undefined) this.#concluded.resolve(summary);
    } catch (error) {
      this.#fail(error);
    } finally {
      this.#described = undefined;
      if (again === undefined) opened.unlock();
      this.#options.cpu.end();
    }
    // A failure shows in the stage.
    if (again !== undefined) await this.#begin(async () => again).catch(() => {});
  }

  #fail(cause: unknown): void {
    const error =
      cause instanceof HelioError
        ? cause
        : new HelioError(
            'HELIO-5003',
            `${this.run} ended after an error that nobody foresaw (${String(cause).slice(0, 500)}).`,
            `Go on from what it has committed: \`heliotrope run resume ${this.run}\`; and report this with the log of its host.`,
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

const alreadyThere = (run: string): HelioError =>
  new HelioError(
    'HELIO-1005',
    `The run ${run} is under way.`,
    `Stop or pause it first: \`heliotrope run stop ${run}\`.`,
  );
