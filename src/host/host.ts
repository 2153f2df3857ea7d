import { AsyncLocalStorage } from 'node:async_hooks';
import { existsSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import path from 'node:path';
import { getRequestListener } from '@hono/node-server';
import type { MarketRules } from '../market/core/model/state.ts';
import { MarketHost, marketFolder } from '../market/server/market-host.ts';
import { pathOf } from '../net/paths.ts';
import { isHandedOn } from '../net/request-address.ts';
import { RefusedForNow } from '../protocol/refusal.ts';
import { RESULT_PATH } from '../protocol/result.ts';
import type { RunLine } from '../report/api-schema.ts';
import type { ServeLine } from '../report/records.ts';
import { type Hosting, readHosting, writeHosting } from '../run/folder/hosting-file.ts';
import { latestRun, listRuns } from '../run/folder/run-folder.ts';
import { lockFolder } from '../run/folder/run-lock.ts';
import { removeRunFolder } from '../run/folder/run-secrets.ts';
import { answerGift } from '../run/lifecycle/awaited-model.ts';
import { SharedCpu } from '../run/lifecycle/costs.ts';
import { type AwaitedRun, type OpenedRun, openRun } from '../run/lifecycle/open-run.ts';
import { Refused } from '../run/lifecycle/receive-model.ts';
import { faultText } from '../run/lifecycle/run-handle.ts';
import { type Submission, submittedJob } from '../run/lifecycle/submitted-run.ts';
import type { DescriptionAnswer } from '../run/lifecycle/take-description.ts';
import { type HostAddress, hostFolder, writeHostAddress } from '../run/network/host-address.ts';
import { HostPort, namesOf, type PortOptions } from '../run/network/port.ts';
import { ResultDownloads } from '../run/result/result-downloads.ts';
import { EndedRuns } from '../run/views/ended-runs.ts';
import { pagesFolder } from '../run/views/pages-folder.ts';
import { lineOf } from '../run/views/run.ts';
import type { RunSource, Runs } from '../run/views/run-source.ts';
import { withHomes } from '../run/views/with-homes.ts';
import { HelioError } from '../util/errors.ts';
import { makeFolder } from '../util/files.ts';
import { PACKAGE_FOLDER, VERSION } from '../util/package.ts';
import { hostApi } from './api/api.ts';
import { Grants } from './auth/grants.ts';
import type { Cluster } from './failover/cluster.ts';
import { BEAT_MS } from './failover/failure-detector.ts';
import { LeftRuns } from './failover/orphaned-runs.ts';
import type { Held } from './failover/owned-run.ts';
import { answerLater } from './failover/proxy.ts';
import { ClusterDoors } from './failover/router.ts';
import { RunTaking } from './failover/run-failover.ts';
import { atRest, type ChangeAtRest, standingAtRest } from './live/at-rest.ts';
import { HostedRun, type HostedRunOptions, invitationOf, type Stage } from './run-supervisor.ts';

export interface RunHostOptions
  extends Pick<PortOptions, 'host' | 'port' | 'announced' | 'origins' | 'tls'>,
    Omit<HostedRunOptions, 'port' | 'cpu' | 'emit' | 'onStage' | 'dashboard'> {
  /** Folder of runs. */
  readonly runs: string;
  /** Where the port's certificate is. */
  readonly folder: string;
  /** Folders of this machine in which submitted runs may read. */
  readonly dataRoots: readonly string[];
  /** Whether it takes runs, and goes on with them after a restart; one that was begun for a single run does neither. */
  readonly isLasting: boolean;
  /** Whether it also has a market. */
  readonly hasMarket?: boolean;
  /** Hosts that share their runs, of which this is one. */
  readonly cluster?: Cluster | undefined;
  /** Of its market, where they are not the usual ones. */
  readonly marketRules?: Partial<MarketRules>;
  /** @param run undefined: it is the host's own matter */
  readonly emit: (run: string | undefined, line: ServeLine) => void;
}

/** Where an island gives the model of a run, and what its coordinator answers itself. */
const MODEL = /^\/v1\/runs\/([^/]+)\/model$/;
const COORDINATOR = /^\/v1\/runs\/([^/]+)\/(?:model$|result(?:$|\/)|coordinator\/)/;

/** How long the link is good that a run's start prints: whoever started it may be asleep when it is opened. */
const LINK_S = 43_200;

/** One process, one port, any number of runs. Each has its own state machine, store, key and threads, and fails alone. */
export class RunHost implements Runs {
  readonly #options: RunHostOptions;
  readonly #runs = new Map<string, HostedRun>();
  readonly #ended: EndedRuns;
  readonly #grants: Grants;
  readonly results: ResultDownloads;
  readonly #cpu = new SharedCpu();
  /** Which run a callback belongs to, whatever it came of: an error that nobody catches ends that run alone. */
  readonly #at = new AsyncLocalStorage<HostedRun>();
  #port!: HostPort;
  #market: MarketHost | undefined;
  #isClosing = false;
  #closeApi: () => void = () => {};
  readonly #doors: ClusterDoors | undefined;
  readonly #taking: RunTaking | undefined;
  readonly #left: LeftRuns | undefined;
  #minding: NodeJS.Timeout | undefined;

  private constructor(options: RunHostOptions) {
    this.#options = options;
    this.#ended = new EndedRuns(options.runs, (run) => !this.#isHere(run) && this.#isOwn(run));
    this.#grants = new Grants(options.runs);
    this.results = new ResultDownloads({
      runs: options.runs,
      isRunning: (run) => ['preparing', 'awaiting', 'live'].includes(this.#runs.get(run)?.stage.kind ?? ''),
      letIn: (socket) => this.#port.listener.guard.letIn(socket),
      pace: async (bytes) => options.up?.turn(bytes),
    });
    const { cluster, isLasting } = options;
    if (cluster === undefined) return;
    this.#doors = new ClusterDoors(cluster);
    this.#left = isLasting ? new LeftRuns(cluster) : undefined;
    this.#taking = new RunTaking(
      cluster,
      {
        begin: (held) => this.#goOnWith(held),
        lose: (run, why) => this.#lose(run, why),
        fail: (run, why) => this.#runs.get(run)?.broke(why),
        line: (run) => this.#lineOf(run),
      },
      isLasting,
    );
  }

  /** @throws HelioError HELIO-4001 when the port is in use */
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
      whyNotReady: () => (this.#isClosing ? 'this host is ending' : (cluster?.whyNotReady ?? null)),
      introduced: this.#doors?.introduced,
      elsewhere: this.#doors?.requestElsewhere,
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
          const there = await this.#elsewhere(request, COORDINATOR.exec(path)?.[1]);
          if (there !== undefined) return await there(request, response, null);
        } catch (error) {
          return answerLater(response, error);
        }
        const [, ended, file] = (request.method === 'GET' && RESULT_PATH.exec(path)) || [];
        if (ended !== undefined) return this.results.answer(request, response, ended, file);
        const run = request.method === 'PUT' || request.method === 'POST' ? MODEL.exec(path)?.[1] : undefined;
        if (run === undefined) await answer(request, response);
        else await answerGift(request, response, this.#takeModel(run, request));
      },
      absent: (run) => this.#absence(run),
      // Whether islands may come is a matter of its run, where a host has one alone.
      ofAll: this.#options.isLasting ? ['/metrics', '/readyz'] : ['/metrics'],
      handedOn: this.#doors?.handedOn,
      elsewhere: this.#doors?.socketElsewhere,
      others: () => cluster?.peers.map(({ addresses }) => addresses) ?? [],
    });
    cluster?.tellPlace(this.#port.place);
    if (cluster !== undefined) this.#minding = setInterval(() => void this.#taking?.stepDown(), BEAT_MS).unref();
    cluster?.hear((look) => {
      const hosts = look.peers.flatMap(({ addresses }) => addresses.map((address) => address.replace(/:\d+$/, '')));
      this.#port.listener.guard.trust(hosts);
      cluster.tellPlace(this.#port.place);
      this.#taking?.see(look);
      void this.#left?.look(look);
    });
  }

  /** Nobody hands on what was handed on. */
  async #elsewhere(request: IncomingMessage, run: string | undefined) {
    return run === undefined || isHandedOn(request) ? undefined : this.#doors?.requestElsewhere(run);
  }

  /** Where it is, for commands on this machine. */
  get address(): HostAddress {
    return this.#port.served('', '');
  }

  /** Where participants of its market find it: an address for `--market`. */
  get marketUrl(): string {
    const { addresses, secure, fingerprint } = this.#port.served('', '');
    return `${secure ? 'https' : 'http'}://${addresses[0]}${fingerprint === null ? '' : `/#fingerprint=${fingerprint}`}`;
  }

  /** A link that opens its pages in one browser. */
  get dashboard(): string {
    const terms = { name: 'the start of a host', role: 'operator', run: null, island: null } as const;
    return `${this.#port.page}/#open=${this.#grants.make({ kind: 'link', ...terms, forS: LINK_S }).secret}`;
  }

  /** Tells commands on this machine where it is, and goes on with the runs that an earlier process hosted, one after the other. */
  async resumeAll(): Promise<void> {
    const { runs, emit } = this.#options;
    writeHostAddress(hostFolder(runs), this.address);
    const found = listRuns(runs).flatMap((run) => {
      const hosting = readHosting(path.join(runs, run));
      return hosting === undefined || hosting.stage === 'over' ? [] : [{ run, hosting }];
    });
    // Of a run that hosts share the database says who goes on with it; one of before is this host's.
    const { cluster } = this.#options;
    const left = cluster === undefined ? found : found.filter(({ hosting }) => hosting.copy === undefined);
    for (const { run } of left)
      await cluster
        ?.add(run)
        .catch((error: unknown) =>
          emit(run, { kind: 'notice', sentence: `${run} of this folder has no place in the database: ${error}` }),
        );
    for (const { run, hosting } of left) this.#restore(run, hosting);
    for (const { run, hosting } of left)
      if (hosting.stage === 'live')
        await this.#resume(run).catch((error: unknown) =>
          emit(run, { kind: 'notice', sentence: `${run} does not go on: ${String(error)}` }),
        );
  }

  /** Begins with a run whose folder is this process's already. */
  async begin(opened: OpenedRun | AwaitedRun): Promise<HostedRun> {
    const hosted = this.#newRun(path.basename(opened.folder));
    await this.#at.run(hosted, () => hosted.begin(async () => opened));
    await this.#tellHosts(hosted.run);
    return hosted;
  }

  /** Once this resolves, the other hosts know of the run: it goes on, whatever becomes of this one, and all of them list it. */
  async #tellHosts(run: string): Promise<void> {
    const held = this.#options.cluster?.held.get(run);
    await held?.sync(await this.#lineOf(run));
  }

  /** What lists of other hosts show of a run. */
  async #lineOf(run: string): Promise<string | undefined> {
    const source = await this.find(run);
    return source && JSON.stringify(await lineOf(source));
  }

  /** Resolves when islands may come. @throws HelioError what is wrong with it */
  async submit(submission: Submission): Promise<{ readonly run: string; readonly invitation: string }> {
    const { dataRoots, runs, isLasting } = this.#options;
    if (!isLasting)
      throw new HelioError(
        'HELIO-1006',
        'This host has one run, and takes no others.',
        'Start one that does: `heliotrope serve`, without a run file.',
      );
    const job = await submittedJob(submission, dataRoots);
    const before = this.#runs.get(job.name);
    if (before !== undefined && before.stage.kind !== 'over')
      throw new HelioError(
        'HELIO-1006',
        `This host has a run ${job.name} that is not over.`,
        `Give the new one another name, or end that one: \`heliotrope run ${before.stage.kind === 'live' ? 'stop' : 'remove'} ${job.name}\`.`,
      );
    const { cluster } = this.#options;
    if (cluster?.isFull === true) throw isFull(cluster.mostRuns);
    const keepAs = await cluster?.add(job.name);
    const hosted = this.#newRun(job.name);
    const opened = await this.#at
      .run(hosted, () => openRun({ kind: 'job', job, dataFolder: '/', runs, keepAs }))
      .catch(async (error: unknown) => {
        // Nothing was made: whoever sent it sends it again, and what had its name before is as it was.
        if (before === undefined) this.#runs.delete(job.name);
        else this.#runs.set(job.name, before);
        await cluster?.remove(job.name, keepAs);
        throw error;
      });
    await this.#at.run(hosted, () => hosted.begin(async () => opened));
    await this.#tellHosts(job.name);
    const { stage } = hosted;
    return { run: job.name, invitation: invitationOf(stage) ?? '' };
  }

  async list(): Promise<readonly RunLine[]> {
    const here = [...this.#runs.values()].flatMap(({ stage }) =>
      stage.kind === 'live' ? [withHomes(stage.source)] : [],
    );
    const live = await Promise.all(here.map(lineOf));
    const ended = (await this.#ended.list()).map((line) => ({ ...line, ...this.#restOf(line.run) }));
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
    return ended && atRest(ended, hosted?.stage, (what) => this.#changeAtRest(ended.run, what));
  }

  async #fetched(run: string | undefined): Promise<boolean> {
    return run !== undefined && (await this.#options.cluster?.fetch(run)) === true;
  }

  /** A run that this process hosts, or has hosted. */
  hosted(run: string): HostedRun | undefined {
    return this.#runs.get(run);
  }

  /** Hands every run over: the next host of these runs goes on with them. */
  async close(): Promise<void> {
    process.off('uncaughtException', this.#onUncaught);
    process.off('unhandledRejection', this.#onUncaught);
    this.#isClosing = true;
    clearInterval(this.#minding);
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
      onStage: (changed) => this.#remember(changed),
    });
    this.#runs.set(run, hosted);
    return hosted;
  }

  /** What a run does next time is written down; a disk that is full costs that, and nothing else. */
  #remember(hosted: HostedRun): void {
    const { run, stage } = hosted;
    const { isLasting, runs, emit, cluster } = this.#options;
    const folder = path.join(runs, run);
    // Another host has it by now.
    if (this.#runs.get(run) !== hosted) return;
    if (stage.kind === 'failed' && this.#taking?.failed(run, stage.error) === true) {
      this.#left?.add(run);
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
      emit(run, { kind: 'notice', sentence: `What becomes of ${run} after a restart is not written down: ${error}` });
    }
  }

  #resume(run: string): Promise<void> {
    const hosted = this.#runs.get(run) ?? this.#newRun(run);
    const folder = path.join(this.#options.runs, run);
    return this.#at.run(hosted, () => hosted.begin(() => openRun({ kind: 'resume', folder })));
  }

  /** A run that had no host any more: its folder is there. @returns whether it goes on, or rests as before */
  async #goOnWith({ name, hosting }: Held): Promise<boolean> {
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

  /** Another host has it: it ends here, and nothing of it is written any more. */
  #lose(run: string, why: HelioError): void {
    const hosted = this.#runs.get(run);
    this.#options.emit(run, { kind: 'notice', sentence: why.message });
    this.#runs.delete(run);
    this.#left?.add(run);
    hosted?.lose(why);
  }

  async #changeAtRest(run: string, what: ChangeAtRest): Promise<void> {
    // Its folder here is a copy: the run comes with it only if nobody else has it.
    if (!this.#isOwn(run) && !(await this.#fetched(run)))
      throw new HelioError(
        'HELIO-1005',
        `The run ${run} is not at this host any more: another has it, or it was removed there.`,
        'See which runs there are: `heliotrope run list`.',
      );
    if (what === 'resume') return this.#resume(run);
    if (what === 'stop') {
      // Its model and its report are written by a run that ends.
      await this.#resume(run);
      return this.#runs.get(run)?.stop();
    }
    // One that awaits its model holds its folder.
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

  /** A disk that is full costs the link, and not the run. */
  #link(): string | null {
    try {
      return this.dashboard;
    } catch {
      return null;
    }
  }

  /** What an island gives a run that has all but its model. @throws Refused where it has one, or is not here */
  async #takeModel(run: string, request: IncomingMessage): Promise<DescriptionAnswer | undefined> {
    const hosted = this.#runs.get(run);
    if (hosted !== undefined && request.method === 'POST') return hosted.describe(request);
    const stage = hosted?.stage;
    if (stage?.kind === 'awaiting') return stage.model.take(request).then(() => undefined);
    throw stage === undefined
      ? new Refused(404, 'HELIO-1005', `There is no run ${run} here.`, 'Ask its host for a new invitation.')
      : new Refused(409, 'HELIO-1006', `The run ${run} awaits no model.`, 'Join it: it sends its own.');
  }

  #isHere(run: string): boolean {
    return this.#runs.get(run)?.stage.kind === 'live';
  }

  /** Where hosts share their runs, a folder may be that of a run which another has by now. */
  #isOwn(run: string): boolean {
    const { cluster, runs } = this.#options;
    if (cluster === undefined || cluster.held.has(run)) return true;
    return readHosting(path.join(runs, run))?.copy === undefined;
  }

  #restOf(run: string): Partial<Pick<RunLine, 'state' | 'standing'>> {
    const stage = this.#runs.get(run)?.stage;
    return stage === undefined ? {} : standingAtRest(run, stage);
  }

  #absence(run: string | undefined): HelioError | undefined {
    const [only] = this.#runs.values();
    const hosted = run === undefined ? (this.#runs.size === 1 ? only : undefined) : this.#runs.get(run);
    const { cluster } = this.#options;
    const isLeaving = this.#isClosing && (cluster?.peers.length ?? 0) > 0;
    if (run !== undefined && (isLeaving || (hosted === undefined && cluster?.isMoving(run) === true)))
      return new RefusedForNow(`The run ${run} is between two hosts.`, 'It asks again by itself.', 1);
    return hosted?.absence;
  }

  readonly #onUncaught = (error: unknown): void => {
    const hosted = this.#at.getStore();
    // It is nobody's run: the process ends with it, as it would without a host.
    if (hosted === undefined) {
      process.off('uncaughtException', this.#onUncaught);
      process.off('unhandledRejection', this.#onUncaught);
      throw error;
    }
    this.#options.emit(hosted.run, { kind: 'fault', place: 'a callback of the run', what: faultText(error) });
    hosted.broke(error);
  };
}

const isFull = (mostRuns: number): HelioError =>
  new HelioError(
    'HELIO-1006',
    `This host takes ${mostRuns} runs at most, and no other host has room.`,
    mostRuns === 0
      ? 'Look at what it has said: its disk is full, or a newer version of Heliotrope has changed its database.'
      : 'Wait until one is over, raise --most-runs, or start another host.',
  );

/** What the next process is to do with a run. One that awaits its model waits on. */
function hostingOf(stage: Exclude<Stage, { readonly kind: 'preparing' }>): Hosting {
  if (stage.kind === 'failed') return { stage: 'failed', ...stage.error.toJSON() };
  return { stage: stage.kind === 'awaiting' ? 'live' : stage.kind };
}
