import { AsyncLocalStorage } from 'node:async_hooks';
import { existsSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import path from 'node:path';
import type { RunLine } from '../api/schemas/runs.ts';
import type { Submission } from '../coordinator/config/submitted-run.ts';
import { faultText, type ServeLine } from '../coordinator/report/records.ts';
import { addSteps } from '../coordinator/run/lifecycle/add-steps.ts';
import { SharedCpu } from '../coordinator/run/lifecycle/costs.ts';
import { type AwaitedRun, type OpenedRun, openRun, type RunOrigin } from '../coordinator/run/lifecycle/open-run.ts';
import type { DescriptionAnswer } from '../coordinator/run/model-upload/model-description.ts';
import { knownRunOf } from '../coordinator/run/prepare/key-warnings.ts';
import { EndedRuns } from '../coordinator/run/views/ended-runs.ts';
import { lineOf } from '../coordinator/run/views/overview.ts';
import { noSuchRunError, type RunSource, type Runs } from '../coordinator/run/views/run-source.ts';
import { withHomes } from '../coordinator/run/views/with-homes.ts';
import { type Hosting, readHosting, writeHosting } from '../coordinator/run-folder/hosting-file.ts';
import { isRunFolder, latestRun, listRuns } from '../coordinator/run-folder/run-folder.ts';
import { lockFolder } from '../coordinator/run-folder/run-lock.ts';
import { removeRunFolder } from '../coordinator/run-folder/run-secrets.ts';
import { RefusedForNow } from '../exchange/protocol/refusal.ts';
import type { Job } from '../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../util/errors.ts';
import { ifDamaged } from '../util/json-file.ts';
import { holdParsedFiles } from '../util/parsed-files.ts';
import { cancelledError } from '../util/process-pool.ts';
import { SettingError } from '../util/setting-error.ts';
import { tenantOfRun } from './auth/visitor.ts';
import type { Cluster } from './failover/cluster.ts';
import { HOST_HEARTBEAT_MS } from './failover/failure-detector.ts';
import { MovedRuns } from './failover/moved-runs.ts';
import type { OwnedRun } from './failover/owned-run.ts';
import type { ClusterSnapshot } from './failover/presence.ts';
import { RunFailover } from './failover/run-failover.ts';
import { type InactiveRunChange, inactiveRunSource, inactiveRunStatus } from './inactive-run.ts';
import type { HostPort } from './listener/port.ts';
import { Refused } from './listener/refused.ts';
import { Reader } from './new-run/reader.ts';
import { preparerIn, readStoredRunFile } from './new-run/run-preparer.ts';
import { invitationOf, RunSupervisor, type RunSupervisorOptions, type Stage } from './run-supervisor.ts';

export interface RunRegistryOptions
  extends Omit<RunSupervisorOptions, 'port' | 'cpu' | 'emit' | 'onStage' | 'dashboard'> {
  readonly runs: string;
  /** Local directories that submitted runs may read. */
  readonly dataRoots: readonly string[];
  /** Whether the host accepts submissions and resumes runs after a restart. False for a single-run host. */
  readonly isLasting: boolean;
  readonly cluster?: Cluster | undefined;
  /** Writes a line of output. @param run undefined for output about the host itself */
  readonly emit: (run: string | undefined, line: ServeLine) => void;
}

/** The parts of the host that runs need. They are functions, because the port opens after the registry is created. */
interface HostServices {
  readonly port: () => HostPort;
  readonly dashboard: (run?: string) => string | null;
  readonly onStage: (hosted: RunSupervisor) => void;
  /** Fetches what a run needs from outside its folder. */
  readonly beforeResume?: (run: string) => Promise<void> | undefined;
  /** Called when a run is removed, or taken over by another host. */
  readonly onGone: (run: string) => void;
}

/** The runs of one host: starts, resumes, lists and removes them, persists their stages, and applies failovers. */
export class RunRegistry implements Runs {
  readonly #options: RunRegistryOptions;
  readonly #host: HostServices;
  readonly #runs = new Map<string, RunSupervisor>();
  /** Removals in progress, by run. Requests no longer find these runs. The promises never reject. */
  readonly #removals = new Map<string, Promise<unknown>>();
  /** Names that a submission is taking over in the database. The earlier run must not be changed meanwhile. */
  readonly #registering = new Set<string>();
  readonly #ended: EndedRuns;
  readonly #endedReader = new Reader();
  readonly #cpu = new SharedCpu();
  /** Tracks the run that each async callback belongs to, so that an uncaught error fails only that run. */
  readonly #currentRun = new AsyncLocalStorage<RunSupervisor>();
  readonly #failover: RunFailover | undefined;
  readonly #moved: MovedRuns | undefined;
  #partitionTimer: NodeJS.Timeout | undefined;
  #isClosing = false;

  constructor(options: RunRegistryOptions, host: HostServices) {
    this.#options = options;
    this.#host = host;
    this.#ended = new EndedRuns(
      options.runs,
      (run) => !this.#isLive(run) && !this.#removals.has(run) && this.#isOwn(run),
      (folder) => readStoredRunFile(this.#endedReader, folder),
    );
    const { cluster, isLasting } = options;
    if (cluster === undefined) return;
    this.#moved = isLasting ? new MovedRuns(cluster) : undefined;
    this.#failover = new RunFailover(
      cluster,
      {
        begin: (held) => this.#adopt(held),
        hasIslands: (run) => this.#runs.get(run)?.hasIslands === true,
        lose: (run, why) => this.#lose(run, why),
        fail: (run, why) => this.#runs.get(run)?.broke(why),
        line: (run) => this.#lineOf(run),
      },
      isLasting,
    );
  }

  /** Starts watching for network partitions and uncaught errors. Called once the port is open. */
  start(): void {
    if (this.#failover !== undefined)
      this.#partitionTimer = setInterval(() => void this.#failover?.stepDown(), HOST_HEARTBEAT_MS).unref();
    if (!this.#options.isLasting) return;
    process.on('uncaughtException', this.#onUncaught);
    process.on('unhandledRejection', this.#onUncaught);
  }

  get isClosing(): boolean {
    return this.#isClosing;
  }

  /** Resumes the previous process's runs one at a time. */
  async resumeAll(): Promise<void> {
    const { runs, emit } = this.#options;
    const found = listRuns(runs).flatMap((run) => {
      const hosting = ifDamaged(
        () => readHosting(path.join(runs, run)),
        ({ message }) => void emit(run, operatorNotice(`Could not resume ${run}: ${message}`)),
      );
      return hosting === undefined || hosting.stage === 'over' ? [] : [{ run, hosting }];
    });
    // Failover resumes runs that are in the cluster database. Runs from before the cluster belong to this host.
    const { cluster } = this.#options;
    const local = cluster === undefined ? found : found.filter(({ hosting }) => hosting.copy === undefined);
    for (const { run } of local)
      await cluster
        ?.add(run)
        .catch((error: unknown) =>
          emit(run, operatorNotice(`Could not register the local run ${run} in the database: ${error}`)),
        );
    for (const { run, hosting } of local) this.#restore(run, hosting);
    for (const { run, hosting } of local)
      if (hosting.stage === 'live')
        await this.#resume(run).catch((error: unknown) =>
          emit(run, operatorNotice(`Could not resume ${run}: ${String(error)}`)),
        );
  }

  /** Starts a run whose folder this process has already locked. */
  async begin(opened: OpenedRun | AwaitedRun): Promise<RunSupervisor> {
    const hosted = this.#newRun(path.basename(opened.folder));
    await this.#currentRun.run(hosted, () => hosted.begin(async () => opened));
    await this.#publishRun(hosted.run);
    return hosted;
  }

  /** Publishes a run to the cluster. Afterward, every host lists the run, and it survives a failure of this host. */
  async #publishRun(run: string): Promise<void> {
    const held = this.#options.cluster?.held.get(run);
    await held?.sync(await this.#lineOf(run));
  }

  /** The run's list entry as JSON, for other hosts. */
  async #lineOf(run: string): Promise<string | undefined> {
    const source = await this.find(run);
    return source && JSON.stringify(await lineOf(source));
  }

  /**
   * Starts a submitted run and resolves when islands can join.
   * @param check throws to refuse the job before anything is stored
   * @param dataRoots the folders that the run may read
   * @throws HelioError if invalid or the host is full
   */
  async submit(
    submission: Submission,
    check?: (job: Job) => Promise<Job> | Promise<void>,
    place?: 'local' | 'market',
    dataRoots = this.#options.dataRoots,
  ): ReturnType<Runs['submit']> {
    if (!this.#options.isLasting)
      throw new HelioError(
        'HELIO-1006',
        'This host serves a single run and does not accept submissions.',
        'Start a host that does: `heliotrope serve`, without a run file.',
      );
    const reader = new Reader();
    const { job, config } = await reader.call('submitted', [submission, dataRoots]);
    const release = holdParsedFiles(config);
    return this.#startSubmitted(submission, job, reader, check, place).finally(release);
  }

  async #startSubmitted(
    submission: Submission,
    read: Job,
    reader: Reader,
    check: ((job: Job) => Promise<Job> | Promise<void>) | undefined,
    place: 'local' | 'market' | undefined,
  ): ReturnType<Runs['submit']> {
    const { runs } = this.#options;
    const throwAtLine = async (error: unknown): Promise<never> => {
      if (error instanceof SettingError) await reader.call('locate', [error.toJSON(), error.keys, submission]);
      throw error;
    };
    const job = (await check?.(read).catch(throwAtLine)) ?? read;
    while (this.#removals.has(job.name)) await this.#removals.get(job.name);
    const before = this.#runs.get(job.name);
    if (before !== undefined && before.stage.kind !== 'over')
      throw new HelioError(
        'HELIO-1006',
        `This host already has an unfinished run named ${job.name}.`,
        `Rename the new run, or end the existing one: \`heliotrope runs ${before.stage.kind === 'live' ? 'stop' : 'remove'} ${job.name}\`.`,
      );
    const { cluster } = this.#options;
    if (cluster?.isFull === true) throw hostFullError(cluster.mostRuns);
    this.#registering.add(job.name);
    const keepAs = await Promise.resolve(cluster?.add(job.name)).finally(() => this.#registering.delete(job.name));
    const hosted = this.#newRun(job.name);
    hosted.rentsIslands = place === 'market';
    const opened = await this.#currentRun
      .run(hosted, () => this.#open(hosted, { kind: 'job', job, dataFolder: '/', runs, keepAs }))
      .catch(async (error: unknown) => {
        // Roll back, so that an earlier run with this name is unchanged and the client can submit again.
        if (before === undefined) this.#runs.delete(job.name);
        else this.#runs.set(job.name, before);
        await cluster?.remove(job.name, keepAs);
        return throwAtLine(error);
      });
    await this.#currentRun.run(hosted, () => hosted.begin(async () => opened));
    await this.#publishRun(job.name);
    const { stage } = hosted;
    const known = 'awaits' in opened ? { job } : knownRunOf(opened.prepared);
    // The run has started, so its submission must not fail for lack of a reader.
    const warnings = await reader
      .call('keyWarnings', [submission.file, known, place === 'local' ? place : undefined])
      .catch((error: unknown) => [`The run file was not checked for keys without effect: ${String(error)}`]);
    for (const sentence of warnings) this.#options.emit(job.name, { kind: 'notice', sentence });
    return {
      run: job.name,
      invitation: invitationOf(stage) ?? '',
      ...(warnings.length > 0 && { warnings: [...warnings] }),
    };
  }

  async list(): Promise<readonly RunLine[]> {
    const here = [...this.#runs.values()].flatMap(({ stage }) =>
      stage.kind === 'live' ? [withHomes(stage.source)] : [],
    );
    const live = await Promise.all(here.map(lineOf));
    const ended = (await this.#ended.list()).map((line) => ({ ...line, ...this.#inactiveStatus(line.run) }));
    const own = new Set([...live, ...ended].map(({ run }) => run));
    const others = ((await this.#options.cluster?.lines()) ?? []).filter(({ run }) => !own.has(run));
    return [...live, ...ended, ...others].toSorted((a, b) => (b.startedAtS ?? 0) - (a.startedAtS ?? 0));
  }

  async find(run: string): Promise<RunSource | undefined> {
    const name = run === 'latest' ? latestRun(this.#options.runs) : run;
    const hosted = name === undefined ? undefined : this.#runs.get(name);
    if (hosted?.stage.kind === 'live') return withHomes(hosted.stage.source);
    const ended =
      (await this.#ended.find(run)) ?? ((await this.#fetched(name)) ? await this.#ended.find(run) : undefined);
    if (ended === undefined || this.#removals.has(ended.run)) return undefined;
    return inactiveRunSource(ended, hosted?.stage, (what, moreSteps) =>
      this.#changeInactive(ended.run, what, moreSteps),
    );
  }

  async #fetched(run: string | undefined): Promise<boolean> {
    return run !== undefined && (await this.#options.cluster?.fetch(run)) === true;
  }

  /** Copies a run that has ended on another host, so that this host can read it too. */
  async copyEnded(run: string): Promise<void> {
    await this.#moved?.copy(run);
  }

  /** Resumes a run that is not live, also one that has finished and was given more steps. */
  resume(run: string): Promise<void> {
    return this.#changeInactive(run, 'resume');
  }

  /** Removes a run that is not live, if it exists. */
  async remove(run: string): Promise<void> {
    if (isRunFolder(path.join(this.#options.runs, run))) await this.#changeInactive(run, 'remove');
  }

  /** The supervisor of a run that this process hosts or has hosted. */
  hosted(run: string): RunSupervisor | undefined {
    return this.#runs.get(run);
  }

  /** Takes over or abandons runs according to the latest state of the cluster. */
  onSnapshot(snapshot: ClusterSnapshot): void {
    this.#failover?.see(snapshot);
    void this.#moved?.look(snapshot);
  }

  /** Hands over every run, so that the next host resumes them. */
  async handOver(): Promise<void> {
    this.#stopCatching();
    this.#isClosing = true;
    clearInterval(this.#partitionTimer);
    await Promise.all([...this.#runs.values()].flatMap((run) => [run.reader.close(), run.handOver()]));
  }

  async close(): Promise<void> {
    await Promise.all([this.#endedReader.close(), this.#ended.close()]);
  }

  #newRun(run: string): RunSupervisor {
    const { emit } = this.#options;
    const hosted = new RunSupervisor(run, {
      ...this.#options,
      port: this.#host.port(),
      cpu: this.#cpu,
      isJob: tenantOfRun(run) !== undefined,
      emit,
      given: () => this.#options.cluster?.given(run),
      isRoomElsewhere: () => this.#options.cluster?.isRoomElsewhere === true,
      onWritten: async () => this.#options.cluster?.held.get(run)?.copyLogs(),
      dashboard: this.#host.dashboard,
      onStage: (changed) => {
        this.#persistStage(changed);
        this.#host.onStage(changed);
      },
    });
    this.#runs.set(run, hosted);
    return hosted;
  }

  /** Saves a run's new stage for the next host process. If the disk is full, the run continues without saving it. */
  #persistStage(hosted: RunSupervisor): void {
    const { run, stage } = hosted;
    const { isLasting, runs, emit, cluster } = this.#options;
    const folder = path.join(runs, run);
    // Another host has taken over the run.
    if (this.#runs.get(run) !== hosted) return;
    if (stage.kind === 'failed' && this.#failover?.failed(run, stage.error) === true) {
      this.#moved?.add(run);
      return void this.#runs.delete(run);
    }
    if (stage.kind === 'failed') emit(run, { kind: 'error', ...stage.error.toJSON() });
    if (this.#isClosing || stage.kind === 'preparing' || !existsSync(folder)) return;
    const hosting = hostingOf(stage);
    const held = cluster?.held.get(run);
    held?.enter(hosting);
    if (!isLasting) return;
    try {
      writeHosting(folder, { ...hosting, copy: held?.given.copy, host: held?.given.host });
    } catch (error) {
      emit(run, operatorNotice(`Could not save the stage of ${run} for the next restart: ${error}`));
    }
  }

  #open({ reader }: RunSupervisor, origin: RunOrigin): Promise<OpenedRun | AwaitedRun> {
    if (this.#isClosing) return Promise.reject(cancelledError());
    return openRun(origin, undefined, preparerIn(reader));
  }

  #resume(run: string): Promise<void> {
    const hosted = this.#runs.get(run) ?? this.#newRun(run);
    const folder = path.join(this.#options.runs, run);
    return this.#currentRun.run(hosted, () =>
      hosted.begin(async () => {
        await this.#host.beforeResume?.(run);
        return this.#open(hosted, { kind: 'resume', folder });
      }),
    );
  }

  /** Continues a run that was taken over. @returns whether it resumed, or was restored as paused or failed */
  async #adopt({ name, hosting }: OwnedRun): Promise<boolean> {
    if (hosting.stage === 'live')
      return this.#resume(name).then(
        () => true,
        () => false,
      );
    this.#restore(name, hosting);
    return true;
  }

  #restore(run: string, hosting: OwnedRun['hosting']): void {
    const hosted = this.#newRun(run);
    if (hosting.stage === 'paused') hosted.restore({ kind: 'paused' });
    if (hosting.stage === 'failed')
      hosted.restore({ kind: 'failed', error: new HelioError(hosting.code, hosting.what, hosting.remedy) });
  }

  /** Abandons a run that another host took over. Nothing more is written for it. */
  #lose(run: string, why: HelioError): void {
    const hosted = this.#runs.get(run);
    this.#options.emit(run, operatorNotice(why.message));
    this.#runs.delete(run);
    this.#moved?.add(run);
    hosted?.lose(why);
    this.#host.onGone(run);
  }

  async #changeInactive(run: string, what: InactiveRunChange, moreSteps?: number): Promise<void> {
    // The local folder is only a copy, so take ownership first. This succeeds only if no live host owns the run.
    if (!this.#isOwn(run) && !(await this.#fetched(run)))
      throw new HelioError(
        'HELIO-1005',
        `The run ${run} is no longer on this host: another host owns it or has removed it.`,
        'List the runs with `heliotrope runs status`.',
      );
    // Another request or host may have removed or resumed the run since this request found it.
    if (this.#removals.has(run) || !isRunFolder(path.join(this.#options.runs, run))) throw noSuchRunError(run);
    const stage = this.#runs.get(run)?.stage.kind;
    if (stage === 'preparing' || stage === 'live' || this.#registering.has(run))
      throw new HelioError(
        'HELIO-1006',
        `Cannot ${what} ${run}: another request has just started a run of that name.`,
        `Check its status: \`heliotrope status ${run}\`.`,
      );
    if (moreSteps !== undefined) addSteps(path.join(this.#options.runs, run), moreSteps);
    if (what === 'resume') return this.#resume(run);
    if (what === 'stop') {
      // Only a live run can write its model and report, so resume it before stopping it.
      await this.#resume(run);
      return this.#runs.get(run)?.stop();
    }
    const removal = this.#remove(run).finally(() => this.#removals.delete(run));
    this.#removals.set(run, Promise.allSettled([removal]));
    return removal;
  }

  async #remove(run: string): Promise<void> {
    // A run that is waiting for its model holds the folder lock.
    await this.#runs.get(run)?.handOver();
    this.#host.onGone(run);
    const folder = path.join(this.#options.runs, run);
    const unlock = lockFolder(folder);
    try {
      await this.#options.cluster?.remove(run);
      removeRunFolder(folder, unlock);
      this.#runs.delete(run);
    } finally {
      unlock();
    }
  }

  /** Accepts a model description. @throws Refused if it is rejected, or the run is not here */
  async receiveModel(run: string, request: IncomingMessage): Promise<DescriptionAnswer> {
    const hosted = this.#runs.get(run);
    if (hosted === undefined)
      throw new Refused(404, 'HELIO-1005', `There is no run ${run} here.`, 'Ask its host for a new invitation.');
    return hosted.describe(request);
  }

  #isLive(run: string): boolean {
    return this.#runs.get(run)?.stage.kind === 'live';
  }

  /** Whether this host owns the run. In a cluster, a local folder may belong to a run that another host now owns. */
  #isOwn(run: string): boolean {
    const { cluster, runs } = this.#options;
    if (cluster === undefined || cluster.held.has(run)) return true;
    return ifDamaged(
      () => readHosting(path.join(runs, run))?.copy === undefined,
      () => false,
    );
  }

  #inactiveStatus(run: string): Partial<Pick<RunLine, 'state' | 'standing'>> {
    const stage = this.#runs.get(run)?.stage;
    return stage === undefined ? {} : inactiveRunStatus(run, stage);
  }

  /** The error for an island whose run has no coordinator here, or undefined for an unknown run. */
  absence(run: string | undefined): HelioError | undefined {
    const [only] = this.#runs.values();
    const hosted = run === undefined ? (this.#runs.size === 1 ? only : undefined) : this.#runs.get(run);
    const { cluster } = this.#options;
    const isLeaving = this.#isClosing && (cluster?.peers.length ?? 0) > 0;
    if (run !== undefined && (isLeaving || (hosted === undefined && cluster?.isMoving(run) === true)))
      return new RefusedForNow(`The run ${run} is moving to another host.`, 'The island retries automatically.', 1);
    return hosted?.absence;
  }

  #stopCatching(): void {
    process.off('uncaughtException', this.#onUncaught);
    process.off('unhandledRejection', this.#onUncaught);
  }

  readonly #onUncaught = (error: unknown): void => {
    const hosted = this.#currentRun.getStore();
    // The error belongs to no run, so it terminates the process as usual.
    if (hosted === undefined) {
      this.#stopCatching();
      throw error;
    }
    this.#options.emit(hosted.run, { kind: 'fault', place: 'a callback of the run', what: faultText(error) });
    hosted.broke(error);
  };
}

const hostFullError = (mostRuns: number): HelioError =>
  new HelioError(
    'HELIO-1006',
    `This host accepts at most ${mostRuns} runs, and no other host has capacity.`,
    mostRuns === 0
      ? "Check the host's log: the disk of --runs is full, or a newer version of Heliotrope has migrated its database."
      : 'Wait for a run to end, raise --max-runs, or start another host.',
  );

/** The stage to persist for the next process. A run that is waiting for its model is stored as live and waits again. */
function hostingOf(stage: Exclude<Stage, { readonly kind: 'preparing' }>): Hosting {
  if (stage.kind === 'failed') return { stage: 'failed', ...stage.error.toJSON() };
  return { stage: stage.kind === 'awaiting' ? 'live' : stage.kind };
}

const operatorNotice = (sentence: string) => ({ kind: 'notice', sentence, code: 'operator-only' }) as const;
