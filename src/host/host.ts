/**
 * The host process. `HostPort` accepts connections, `hostApi` serves the HTTP API, and one supervisor per run drives
 * that run's lifecycle. In a cluster, `failover/` decides which runs this host owns.
 */

import { AsyncLocalStorage } from 'node:async_hooks';
import { existsSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import path from 'node:path';
import { getRequestListener } from '@hono/node-server';
import { type Submission, submittedJob } from '../config/submitted-run.ts';
import type { MarketRules } from '../market/core/model/state.ts';
import { MarketHost, marketFolder } from '../market/server/market-host.ts';
import { pathOf } from '../net/paths.ts';
import { isHandedOn } from '../net/request-address.ts';
import { RefusedForNow } from '../protocol/refusal.ts';
import { RESULT_PATH } from '../protocol/result.ts';
import type { RunLine } from '../report/api/runs.ts';
import type { ServeLine } from '../report/records.ts';
import { faultText } from '../report/records.ts';
import { type Hosting, readHosting, writeHosting } from '../run/folder/hosting-file.ts';
import { latestRun, listRuns } from '../run/folder/run-folder.ts';
import { lockFolder } from '../run/folder/run-lock.ts';
import { removeRunFolder } from '../run/folder/run-secrets.ts';
import { SharedCpu } from '../run/lifecycle/costs.ts';
import { type AwaitedRun, type OpenedRun, openRun } from '../run/lifecycle/open-run.ts';
import { answerGift } from '../run/model-upload/awaited-model.ts';
import type { DescriptionAnswer } from '../run/model-upload/model-description.ts';
import { type HostAddress, hostFolder, writeHostAddress } from '../run/network/host-address.ts';
import { HostPort, namesOf, type PortOptions } from '../run/network/port.ts';
import { Refused } from '../run/network/refused.ts';
import { ResultDownloads } from '../run/result/result-downloads.ts';
import { EndedRuns } from '../run/views/ended-runs.ts';
import { lineOf } from '../run/views/overview.ts';
import { pagesFolder } from '../run/views/pages-folder.ts';
import type { RunSource, Runs } from '../run/views/run-source.ts';
import { withHomes } from '../run/views/with-homes.ts';
import { HelioError } from '../util/errors.ts';
import { makeFolder } from '../util/files.ts';
import { PACKAGE_FOLDER, VERSION } from '../util/package.ts';
import { hostApi } from './api/api.ts';
import { Grants } from './auth/grants.ts';
import type { Cluster } from './failover/cluster.ts';
import { BEAT_MS } from './failover/failure-detector.ts';
import { LeftRuns } from './failover/moved-runs.ts';
import type { Held } from './failover/owned-run.ts';
import { answerLater } from './failover/proxy.ts';
import { ClusterDoors } from './failover/router.ts';
import { RunTaking } from './failover/run-failover.ts';
import { atRest, type ChangeAtRest, standingAtRest } from './inactive-run.ts';
import { HostedRun, type HostedRunOptions, invitationOf, type Stage } from './run-supervisor.ts';

export interface RunHostOptions
  extends Pick<PortOptions, 'host' | 'port' | 'announced' | 'origins' | 'tls'>,
    Omit<HostedRunOptions, 'port' | 'cpu' | 'emit' | 'onStage' | 'dashboard'> {
  /** Directory that contains the run folders. */
  readonly runs: string;
  /** Directory of the TLS certificate. */
  readonly folder: string;
  /** Local directories that submitted runs may read. */
  readonly dataRoots: readonly string[];
  /**
   * Whether the host accepts submissions and resumes its runs after a restart. False for a host that serves a single
   * run.
   */
  readonly isLasting: boolean;
  /** Whether the host also runs a market. */
  readonly hasMarket?: boolean;
  /** The cluster that this host belongs to, for failover. */
  readonly cluster?: Cluster | undefined;
  /** Overrides of the default market rules. */
  readonly marketRules?: Partial<MarketRules>;
  /** @param run undefined for output about the host itself */
  readonly emit: (run: string | undefined, line: ServeLine) => void;
}

/** The model upload route, and all routes that only the run's owner can handle. */
const MODEL = /^\/v1\/runs\/([^/]+)\/model$/;
const COORDINATOR = /^\/v1\/runs\/([^/]+)\/(?:model$|result(?:$|\/)|coordinator\/)/;

/** Lifetime of the dashboard link printed at startup. The operator may not open it until the next morning. */
const LINK_LIFETIME_S = 43_200;

/**
 * Serves any number of runs on one port. Each run has its own state machine, store, key and threads, and fails
 * independently.
 */
export class RunHost implements Runs {
  readonly #options: RunHostOptions;
  readonly #runs = new Map<string, HostedRun>();
  readonly #ended: EndedRuns;
  readonly #grants: Grants;
  readonly results: ResultDownloads;
  readonly #cpu = new SharedCpu();
  /** Tracks the run that each async callback belongs to, so that an uncaught error fails only that run. */
  readonly #currentRun = new AsyncLocalStorage<HostedRun>();
  #port!: HostPort;
  #market: MarketHost | undefined;
  #isClosing = false;
  #closeApi: () => void = () => {};
  readonly #router: ClusterDoors | undefined;
  readonly #failover: RunTaking | undefined;
  readonly #moved: LeftRuns | undefined;
  #partitionTimer: NodeJS.Timeout | undefined;

  private constructor(options: RunHostOptions) {
    this.#options = options;
    this.#ended = new EndedRuns(options.runs, (run) => !this.#isLive(run) && this.#isOwn(run));
    this.#grants = new Grants(options.runs);
    this.results = new ResultDownloads({
      runs: options.runs,
      isRunning: (run) => ['preparing', 'awaiting', 'live'].includes(this.#runs.get(run)?.stage.kind ?? ''),
      letIn: (socket) => this.#port.listener.guard.letIn(socket),
      pace: async (bytes) => options.up?.turn(bytes),
    });
    const { cluster, isLasting } = options;
    if (cluster === undefined) return;
    this.#router = new ClusterDoors(cluster);
    this.#moved = isLasting ? new LeftRuns(cluster) : undefined;
    this.#failover = new RunTaking(
      cluster,
      {
        begin: (held) => this.#adopt(held),
        lose: (run, why) => this.#lose(run, why),
        fail: (run, why) => this.#runs.get(run)?.broke(why),
        line: (run) => this.#lineOf(run),
      },
      isLasting,
    );
  }

  /** @throws HelioError HELIO-4001 if the port is in use */
  static async open(options: RunHostOptions): Promise<RunHost> {
    const host = new RunHost(options);
    await host.#listen();
    if (options.isLasting) {
      process.on('uncaughtException', host.#onUncaught);
      process.on('unhandledRejection', host.#onUncaught);
    }
    return host;
  }

  async #listen(): Promise<void> {
    const { runs, folder, emit, host, announced, origins, tls, hasMarket = false, marketRules } = this.#options;
    makeFolder(folder);
    const { cluster } = this.#options;
    if (this.#options.isLasting) await cluster?.shareCertificate(tls, folder);
    const onFault = (error: unknown, place: string): void =>
      emit(undefined, { kind: 'fault', place, what: faultText(error) });
    const secure = tls.tls !== undefined || tls.tlsCert !== undefined;
    this.#market = hasMarket
      ? await MarketHost.open({ folder: marketFolder(runs), store: this.#options.store, rules: marketRules, onFault })
      : undefined;
    const { app, close } = hostApi({
      version: VERSION,
      runs: this,
      market: this.#market,
      folder: runs,
      grants: this.#grants,
      known: { hosts: namesOf({ host, announced }), origins },
      secure,
      isPublic: false,
      whyNotReady: () => (this.#isClosing ? 'this host is shutting down' : (cluster?.whyNotReady ?? null)),
      introduced: this.#router?.introduced,
      elsewhere: this.#router?.requestElsewhere,
      pages: pagesFolder(PACKAGE_FOLDER),
      onFault,
      onKnown: (socket) => this.#port.listener.guard.letIn(socket),
    });
    this.#closeApi = close;
    const answer = getRequestListener(app.fetch, { overrideGlobalObjects: false });
    this.#port = await HostPort.open({
      ...this.#options,
      say: (sentence) => emit(undefined, { kind: 'notice', sentence }),
      onFault,
      front: async (request, response) => {
        const path = pathOf(request.url) ?? '';
        try {
          const proxy = await this.#proxyFor(request, COORDINATOR.exec(path)?.[1]);
          if (proxy !== undefined) return await proxy(request, response, null);
        } catch (error) {
          return answerLater(response, error);
        }
        const [, ended, file] = (request.method === 'GET' && RESULT_PATH.exec(path)) || [];
        if (ended !== undefined) return this.results.answer(request, response, ended, file);
        const run = request.method === 'PUT' || request.method === 'POST' ? MODEL.exec(path)?.[1] : undefined;
        if (run === undefined) await answer(request, response);
        else await answerGift(request, response, this.#receiveModel(run, request));
      },
      absent: (run) => this.#absence(run),
      // On a single-run host, the run's coordinator handles the readiness check.
      ofAll: this.#options.isLasting ? ['/metrics', '/readyz'] : ['/metrics'],
      handedOn: this.#router?.handedOn,
      elsewhere: this.#router?.socketElsewhere,
      others: () => cluster?.peers.map(({ addresses }) => addresses) ?? [],
    });
    cluster?.tellPlace(this.#port.place);
    if (cluster !== undefined)
      this.#partitionTimer = setInterval(() => void this.#failover?.stepDown(), BEAT_MS).unref();
    cluster?.hear((snapshot) => {
      const hosts = snapshot.peers.flatMap(({ addresses }) => addresses.map((address) => address.replace(/:\d+$/, '')));
      this.#port.listener.guard.trust(hosts);
      cluster.tellPlace(this.#port.place);
      this.#failover?.see(snapshot);
      void this.#moved?.look(snapshot);
    });
  }

  /** A request is proxied at most once, which prevents loops. */
  async #proxyFor(request: IncomingMessage, run: string | undefined) {
    return run === undefined || isHandedOn(request) ? undefined : this.#router?.requestElsewhere(run);
  }

  /** The host's address, for local CLI commands. */
  get address(): HostAddress {
    return this.#port.served('', '');
  }

  /** The URL that market participants pass to `--market`. */
  get marketUrl(): string {
    const { addresses, secure, fingerprint } = this.#port.served('', '');
    return `${secure ? 'https' : 'http'}://${addresses[0]}${fingerprint === null ? '' : `/#fingerprint=${fingerprint}`}`;
  }

  /** Creates a single-use sign-in link for the dashboard. */
  get dashboard(): string {
    const terms = { name: 'the start of a host', role: 'operator', run: null, island: null } as const;
    return `${this.#port.page}/#open=${this.#grants.make({ kind: 'link', ...terms, forS: LINK_LIFETIME_S }).secret}`;
  }

  /** Writes the host's address for local CLI commands, then resumes the previous process's runs one at a time. */
  async resumeAll(): Promise<void> {
    const { runs, emit } = this.#options;
    writeHostAddress(hostFolder(runs), this.address);
    const found = listRuns(runs).flatMap((run) => {
      const hosting = readHosting(path.join(runs, run));
      return hosting === undefined || hosting.stage === 'over' ? [] : [{ run, hosting }];
    });
    // Failover resumes runs that are in the cluster database. Runs from before the cluster belong to this host.
    const { cluster } = this.#options;
    const local = cluster === undefined ? found : found.filter(({ hosting }) => hosting.copy === undefined);
    for (const { run } of local)
      await cluster
        ?.add(run)
        .catch((error: unknown) =>
          emit(run, { kind: 'notice', sentence: `Could not register the local run ${run} in the database: ${error}` }),
        );
    for (const { run, hosting } of local) this.#restore(run, hosting);
    for (const { run, hosting } of local)
      if (hosting.stage === 'live')
        await this.#resume(run).catch((error: unknown) =>
          emit(run, { kind: 'notice', sentence: `Could not resume ${run}: ${String(error)}` }),
        );
  }

  /** Starts a run whose folder this process has already locked. */
  async begin(opened: OpenedRun | AwaitedRun): Promise<HostedRun> {
    const hosted = this.#newRun(path.basename(opened.folder));
    await this.#currentRun.run(hosted, () => hosted.begin(async () => opened));
    await this.#publishRun(hosted.run);
    return hosted;
  }

  /**
   * Publishes a run to the cluster. Once this resolves, every host lists the run, and it survives a failure of this
   * host.
   */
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
   * Starts a submitted run, and resolves when islands can join.
   * @throws HelioError if the submission is invalid or the host is full
   */
  async submit(submission: Submission): Promise<{ readonly run: string; readonly invitation: string }> {
    const { dataRoots, runs, isLasting } = this.#options;
    if (!isLasting)
      throw new HelioError(
        'HELIO-1006',
        'This host serves a single run and does not accept submissions.',
        'Start a host that does: `heliotrope serve`, without a run file.',
      );
    const job = await submittedJob(submission, dataRoots);
    const before = this.#runs.get(job.name);
    if (before !== undefined && before.stage.kind !== 'over')
      throw new HelioError(
        'HELIO-1006',
        `This host already has an unfinished run named ${job.name}.`,
        `Rename the new run, or end the existing one: \`heliotrope run ${before.stage.kind === 'live' ? 'stop' : 'remove'} ${job.name}\`.`,
      );
    const { cluster } = this.#options;
    if (cluster?.isFull === true) throw hostFullError(cluster.mostRuns);
    const keepAs = await cluster?.add(job.name);
    const hosted = this.#newRun(job.name);
    const opened = await this.#currentRun
      .run(hosted, () => openRun({ kind: 'job', job, dataFolder: '/', runs, keepAs }))
      .catch(async (error: unknown) => {
        // Roll back, so that an earlier run with this name is unchanged and the client can submit again.
        if (before === undefined) this.#runs.delete(job.name);
        else this.#runs.set(job.name, before);
        await cluster?.remove(job.name, keepAs);
        throw error;
      });
    await this.#currentRun.run(hosted, () => hosted.begin(async () => opened));
    await this.#publishRun(job.name);
    const { stage } = hosted;
    return { run: job.name, invitation: invitationOf(stage) ?? '' };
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
    return ended && atRest(ended, hosted?.stage, (what) => this.#changeInactive(ended.run, what));
  }

  async #fetched(run: string | undefined): Promise<boolean> {
    return run !== undefined && (await this.#options.cluster?.fetch(run)) === true;
  }

  /** The supervisor of a run that this process hosts or has hosted. */
  hosted(run: string): HostedRun | undefined {
    return this.#runs.get(run);
  }

  /** Shuts down and hands over every run, so that the next host resumes them. */
  async close(): Promise<void> {
    process.off('uncaughtException', this.#onUncaught);
    process.off('unhandledRejection', this.#onUncaught);
    this.#isClosing = true;
    clearInterval(this.#partitionTimer);
    await Promise.all([...this.#runs.values()].map((run) => run.handOver()));
    await this.#options.cluster?.end();
    this.#closeApi();
    await this.#port.close();
    await this.#market?.close();
    await this.#ended.close();
  }

  #newRun(run: string): HostedRun {
    const { emit } = this.#options;
    const hosted = new HostedRun(run, {
      ...this.#options,
      port: this.#port,
      cpu: this.#cpu,
      emit,
      given: () => this.#options.cluster?.given(run),
      isRoomElsewhere: () => this.#options.cluster?.isRoomElsewhere === true,
      onWritten: async () => this.#options.cluster?.held.get(run)?.copyLogs(),
      dashboard: () => this.#link(),
      onStage: (changed) => this.#persistStage(changed),
    });
    this.#runs.set(run, hosted);
    return hosted;
  }

  /** Persists a stage change for the next process. A full disk loses only this record. */
  #persistStage(hosted: HostedRun): void {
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
      emit(run, { kind: 'notice', sentence: `Could not save the stage of ${run} for the next restart: ${error}` });
    }
  }

  #resume(run: string): Promise<void> {
    const hosted = this.#runs.get(run) ?? this.#newRun(run);
    const folder = path.join(this.#options.runs, run);
    return this.#currentRun.run(hosted, () => hosted.begin(() => openRun({ kind: 'resume', folder })));
  }

  /**
   * Continues a run that was taken over and whose folder has been restored.
   * @returns whether the run resumed, or was restored as paused or failed
   */
  async #adopt({ name, hosting }: Held): Promise<boolean> {
    if (hosting.stage === 'live')
      return this.#resume(name).then(
        () => true,
        () => false,
      );
    this.#restore(name, hosting);
    return true;
  }

  #restore(run: string, hosting: Held['hosting']): void {
    const hosted = this.#newRun(run);
    if (hosting.stage === 'paused') hosted.restore({ kind: 'paused' });
    if (hosting.stage === 'failed')
      hosted.restore({ kind: 'failed', error: new HelioError(hosting.code, hosting.what, hosting.remedy) });
  }

  /** Abandons a run that another host took over. Nothing more is written for it. */
  #lose(run: string, why: HelioError): void {
    const hosted = this.#runs.get(run);
    this.#options.emit(run, { kind: 'notice', sentence: why.message });
    this.#runs.delete(run);
    this.#moved?.add(run);
    hosted?.lose(why);
  }

  async #changeInactive(run: string, what: ChangeAtRest): Promise<void> {
    // The local folder is only a copy, so take ownership first. This succeeds only if no live host owns the run.
    if (!this.#isOwn(run) && !(await this.#fetched(run)))
      throw new HelioError(
        'HELIO-1005',
        `The run ${run} is no longer on this host: another host owns it or has removed it.`,
        'List the runs with `heliotrope run list`.',
      );
    if (what === 'resume') return this.#resume(run);
    if (what === 'stop') {
      // Only a live run can write its model and report, so resume it before stopping it.
      await this.#resume(run);
      return this.#runs.get(run)?.stop();
    }
    // A run that is waiting for its model holds the folder lock.
    await this.#runs.get(run)?.handOver();
    const folder = path.join(this.#options.runs, run);
    const unlock = lockFolder(folder);
    try {
      await this.#options.cluster?.remove(run);
      removeRunFolder(folder);
      this.#runs.delete(run);
    } finally {
      unlock();
    }
  }

  /** Returns null if the link cannot be stored, so that a full disk does not fail the run. */
  #link(): string | null {
    try {
      return this.dashboard;
    } catch {
      return null;
    }
  }

  /**
   * Accepts a model description (POST) or weights (PUT) from an island.
   * @throws Refused if the run already has a model or is not on this host
   */
  async #receiveModel(run: string, request: IncomingMessage): Promise<DescriptionAnswer | undefined> {
    const hosted = this.#runs.get(run);
    if (hosted !== undefined && request.method === 'POST') return hosted.describe(request);
    const stage = hosted?.stage;
    if (stage?.kind === 'awaiting') return stage.model.take(request).then(() => undefined);
    throw stage === undefined
      ? new Refused(404, 'HELIO-1005', `There is no run ${run} here.`, 'Ask its host for a new invitation.')
      : new Refused(
          409,
          'HELIO-1006',
          `The run ${run} already has a model.`,
          'Join the run: the coordinator sends the model.',
        );
  }

  #isLive(run: string): boolean {
    return this.#runs.get(run)?.stage.kind === 'live';
  }

  /** In a cluster, a local folder may belong to a run that another host now owns. */
  #isOwn(run: string): boolean {
    const { cluster, runs } = this.#options;
    if (cluster === undefined || cluster.held.has(run)) return true;
    return readHosting(path.join(runs, run))?.copy === undefined;
  }

  #inactiveStatus(run: string): Partial<Pick<RunLine, 'state' | 'standing'>> {
    const stage = this.#runs.get(run)?.stage;
    return stage === undefined ? {} : standingAtRest(run, stage);
  }

  #absence(run: string | undefined): HelioError | undefined {
    const [only] = this.#runs.values();
    const hosted = run === undefined ? (this.#runs.size === 1 ? only : undefined) : this.#runs.get(run);
    const { cluster } = this.#options;
    const isLeaving = this.#isClosing && (cluster?.peers.length ?? 0) > 0;
    if (run !== undefined && (isLeaving || (hosted === undefined && cluster?.isMoving(run) === true)))
      return new RefusedForNow(`The run ${run} is moving to another host.`, 'The island retries automatically.', 1);
    return hosted?.absence;
  }

  readonly #onUncaught = (error: unknown): void => {
    const hosted = this.#currentRun.getStore();
    // The error belongs to no run, so it terminates the process as usual.
    if (hosted === undefined) {
      process.off('uncaughtException', this.#onUncaught);
      process.off('unhandledRejection', this.#onUncaught);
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
      ? "Check the host's log: its disk is full, or a newer version of Heliotrope has migrated its database."
      : 'Wait for a run to end, raise --most-runs, or start another host.',
  );

/** The stage to persist for the next process. A run that is waiting for its model is stored as live and waits again. */
function hostingOf(stage: Exclude<Stage, { readonly kind: 'preparing' }>): Hosting {
  if (stage.kind === 'failed') return { stage: 'failed', ...stage.error.toJSON() };
  return { stage: stage.kind === 'awaiting' ? 'live' : stage.kind };
}
