/**
 * The host process. `HostPort` accepts connections, `hostApi` serves the HTTP API, and `RunRegistry` holds one
 * supervisor per run. In a cluster, `failover/` decides which runs this host owns and routes requests to their owners.
 */

import type { IncomingMessage } from 'node:http';
import { getRequestListener } from '@hono/node-server';
import type { Placement } from '../api/schemas/commands.ts';
import type { RunLine } from '../api/schemas/runs.ts';
import type { Submission } from '../coordinator/config/submitted-run.ts';
import { faultText } from '../coordinator/report/records.ts';
import type { AwaitedRun, OpenedRun } from '../coordinator/run/lifecycle/open-run.ts';
import { handleModelUpload } from '../coordinator/run/model-upload/awaited-model.ts';
import { ResultDownloads } from '../coordinator/run/result/result-downloads.ts';
import { Verifiers } from '../coordinator/run/verification/trusted/verifiers.ts';
import { VERIFIER_PATH } from '../coordinator/run/verification/trusted/wire.ts';
import { pagesFolder } from '../coordinator/run/views/pages-folder.ts';
import type { RunSource, Runs } from '../coordinator/run/views/run-source.ts';
import { connectionLimits } from '../exchange/net/limits.ts';
import { pathOf } from '../exchange/net/paths.ts';
import { isProxied } from '../exchange/net/request-address.ts';
import { RESULT_PATH } from '../exchange/protocol/result.ts';
import { MarketClient } from '../market/agents/market-client.ts';
import type { MarketRules } from '../market/core/model/state.ts';
import { MarketHost, marketFolder } from '../market/server/market-host.ts';
import { whyUnwritable } from '../util/disk-space.ts';
import { makeFolder } from '../util/files.ts';
import { PACKAGE_FOLDER, VERSION } from '../util/package.ts';
import { type HostApi, hostApi } from './api/api.ts';
import { SHARED_ADDRESS_RATE } from './api/guard.ts';
import { Grants } from './auth/grants.ts';
import { tenantOfRun } from './auth/visitor.ts';
import { Community, type CommunitySettings } from './community/community.ts';
import { respondRetryLater } from './failover/proxy.ts';
import { ClusterRouter } from './failover/router.ts';
import { hasSecureLinks, writeServed } from './listener/addresses.ts';
import { type HostAddress, hostFolder, localAddressOf, writeHostAddress } from './listener/host-address.ts';
import { HostPort, namesOf, type PortOptions } from './listener/port.ts';
import { originOf, publicAddressOf } from './listener/public-address.ts';
import { DataFolders } from './new-run/data-folders.ts';
import type { HostVerification } from './new-run/host-verification.ts';
import { type RentalMarket, Workspace } from './new-run/workspace.ts';
import { OPENAI_ADAPTER } from './openai/routes.ts';
import { Placements } from './placement.ts';
import { RunRegistry, type RunRegistryOptions } from './run-registry.ts';
import type { RunSupervisor } from './run-supervisor.ts';

export interface RunHostOptions
  extends Pick<PortOptions, 'host' | 'port' | 'announced' | 'proxies' | 'origins' | 'tls'>,
    RunRegistryOptions {
  readonly folder: string;
  /** Whether the host also runs a market. */
  readonly hasMarket?: boolean;
  /** The market on which submitted runs rent islands. Default: the host's own. */
  readonly rentsAt?: string | undefined;
  /** The folder for uploaded data, which submitted runs may also read. */
  readonly uploads?: string | undefined;
  readonly marketRules?: Partial<MarketRules>;
  /** Makes the host a community server, which has a market, tenants and a queue of jobs. */
  readonly community?: CommunitySettings | undefined;
}

/** The model upload route, and all routes that only the run's owner can handle. */
const MODEL = /^\/v1\/runs\/([^/]+)\/model$/;
const COORDINATOR = /^\/v1\/runs\/([^/]+)\/(?:model$|result(?:$|\/)|coordinator\/)/;

/** Lifetime of the dashboard link printed at startup. The operator may not open it until the next morning. */
const LINK_LIFETIME_S = 43_200;

/** Serves many runs on one port. Each has its own state machine, store, key and threads, and fails independently. */
export class RunHost implements Runs {
  readonly results: ResultDownloads;
  readonly #options: RunHostOptions;
  readonly #runs: RunRegistry;
  readonly #grants: Grants;
  readonly #verifiers: Verifiers;
  readonly #verification: HostVerification;
  readonly #workspace: Workspace;
  readonly #placements: Placements;
  readonly #router: ClusterRouter | undefined;
  #port!: HostPort;
  #market: MarketHost | undefined;
  #community: Community | undefined;
  #api: HostApi | undefined;

  private constructor(options: RunHostOptions) {
    this.#options = options;
    const data = new DataFolders(options.dataRoots, options.uploads);
    this.#placements = new Placements(
      options.runs,
      (run, sentence) => options.emit(run, { kind: 'notice', sentence }),
      options.cluster?.ask,
    );
    this.#verifiers = new Verifiers({
      grantOf: (token) => this.#grants.find(token, 'verifier'),
      letIn: (socket) => this.#port.listener.guard.letIn(socket),
      pace: async (bytes) => options.up?.turn(bytes),
      nowMs: () => performance.now(),
      say: (sentence) => options.emit(undefined, { kind: 'notice', sentence }),
    });
    this.#verification = { verifiers: this.#verifiers };
    this.#workspace = new Workspace(options.runs, data, () => this.#rentalMarket(), this.#verification);
    this.#runs = new RunRegistry(
      {
        ...options,
        ...this.#verification,
        dataRoots: data.roots,
        emit: (run, line) => {
          options.emit(run, line);
          if (run !== undefined) this.#community?.log(run, line);
        },
      },
      {
        port: () => this.#port,
        // Nobody would open the link of a tenant's job.
        dashboard: (run) => (run !== undefined && tenantOfRun(run) !== undefined ? null : this.#link()),
        onStage: (hosted) => options.isLasting && this.#placements.follow(hosted),
        beforeResume: (run) => this.#community?.prepareResume(run),
        onGone: (run) => this.#placements.release(run),
      },
    );
    this.#grants = new Grants(options.runs, undefined, (sentence) =>
      options.emit(undefined, { kind: 'notice', sentence }),
    );
    this.#router = options.cluster && new ClusterRouter(options.cluster);
    this.results = new ResultDownloads({
      runs: options.runs,
      isRunning: (run) => ['preparing', 'awaiting', 'live'].includes(this.hosted(run)?.stage.kind ?? ''),
      letIn: (socket) => this.#port.listener.guard.letIn(socket),
      pace: async (bytes) => options.up?.turn(bytes),
    });
  }

  /** @throws HelioError HELIO-4001 if the port is in use */
  static async open(options: RunHostOptions): Promise<RunHost> {
    const host = new RunHost(options);
    await host.#listen();
    host.#runs.start();
    return host;
  }

  async #listen(): Promise<void> {
    const { runs, folder, emit, host, announced, origins, tls, hasMarket = false, marketRules } = this.#options;
    makeFolder(folder);
    const { cluster } = this.#options;
    if (this.#options.isLasting) await cluster?.shareCertificate(tls, folder);
    const onFault = (error: unknown, place: string): void =>
      emit(undefined, { kind: 'fault', place, what: faultText(error) });
    const hasTls = tls.tls !== undefined || tls.tlsCert !== undefined;
    const secure = publicAddressOf(announced, hasTls).isBehindTlsProxy || hasTls;
    const { store, community, dataRoots: shared } = this.#options;
    const market = { folder: marketFolder(runs), store, rules: marketRules, onFault };
    const say = (sentence: string): void => emit(undefined, { kind: 'notice', sentence });
    const liveRun = (run: string): RunSource['live'] => {
      const stage = this.hosted(run)?.stage;
      return stage?.kind === 'live' ? stage.source.live : undefined;
    };
    this.#community =
      community &&
      (await Community.open({
        ...community,
        liveRun,
        verification: this.#verification,
        runs,
        shared,
        market,
        cluster,
        say,
      }));
    this.#market = this.#community?.market ?? (hasMarket ? await MarketHost.open(market) : undefined);
    const api = hostApi(
      {
        version: VERSION,
        runs: this,
        market: this.#market,
        community: this.#community,
        publicUrl: () => this.marketUrl,
        fingerprint: () => this.#port.served('', '').fingerprint,
        workspace: this.#options.isLasting ? this.#workspace : undefined,
        folder: runs,
        grants: this.#grants,
        known: { hosts: namesOf({ host, announced }), origins },
        secure,
        isPublic: false,
        whyNotReady: () =>
          this.#runs.isClosing ? 'this host is shutting down' : (cluster?.whyNotReady ?? whyUnwritable(runs)),
        introduced: this.#router?.introduced,
        elsewhere: this.#router?.requestElsewhere,
        toHost: this.#router?.toHost,
        pages: pagesFolder(PACKAGE_FOLDER),
        onFault,
        say,
        onKnown: (socket) => this.#port.listener.guard.letIn(socket),
        visitors: {
          pass: (socket) => this.#port.listener.guard.pass(socket),
          pace: async (bytes) => this.#options.up?.turn(bytes),
        },
        expectBody: (socket) => this.#port.listener.expectBody(socket),
      },
      [OPENAI_ADAPTER],
    );
    this.#api = api;
    const answer = getRequestListener(api.app.fetch, { overrideGlobalObjects: false });
    this.#port = await HostPort.open({
      ...this.#options,
      limits: this.#options.community && { ...connectionLimits(), requests: SHARED_ADDRESS_RATE },
      say,
      onFault,
      front: async (request, response) => {
        const path = pathOf(request.url) ?? '';
        if (path.startsWith(`${VERIFIER_PATH}/`)) return this.#verifiers.answer(request, response);
        try {
          const proxy = await this.#proxyFor(request, COORDINATOR.exec(path)?.[1]);
          if (proxy !== undefined) return await proxy(request, response, null);
        } catch (error) {
          return respondRetryLater(response, error);
        }
        const [, ended, file] = (request.method === 'GET' && RESULT_PATH.exec(path)) || [];
        if (ended !== undefined) return this.results.answer(request, response, ended, file);
        const run = request.method === 'POST' ? MODEL.exec(path)?.[1] : undefined;
        if (run === undefined) await answer(request, response);
        else await handleModelUpload(request, response, this.#runs.receiveModel(run, request));
      },
      absent: (run) => this.#runs.absence(run),
      // On a single-run host, the run's coordinator handles the readiness check.
      ofAll: this.#options.isLasting ? ['/metrics', '/readyz'] : ['/metrics'],
      handedOn: this.#router?.handedOn,
      elsewhere: this.#router?.socketElsewhere,
      others: () => cluster?.peers.map(({ addresses }) => addresses) ?? [],
    });
    this.#options.workerPool?.listen(this.#port);
    cluster?.tellPlace(this.#port.place);
    cluster?.hear((snapshot) => {
      const hosts = snapshot.peers.flatMap(({ addresses }) => addresses.map((address) => address.replace(/:\d+$/, '')));
      this.#port.listener.guard.trust(hosts);
      cluster.tellPlace(this.#port.place);
      this.#runs.onSnapshot(snapshot);
    });
  }

  /** A request is proxied at most once, which prevents loops. */
  async #proxyFor(request: IncomingMessage, run: string | undefined) {
    return run === undefined || isProxied(request) ? undefined : this.#router?.requestElsewhere(run);
  }

  /** The host's address, for local CLI commands. */
  get address(): HostAddress {
    return this.#port.served('', '');
  }

  get marketUrl(): string {
    const served = this.#port.served('', '');
    const { addresses, fingerprint } = served;
    return `${originOf(addresses[0]!, hasSecureLinks(served))}${fingerprint === null ? '' : `/#fingerprint=${fingerprint}`}`;
  }

  #rentalMarket(): RentalMarket | undefined {
    const { rentsAt } = this.#options;
    if (rentsAt !== undefined) return { url: rentsAt, isOwn: false };
    return this.#market && { url: this.marketUrl, isOwn: true };
  }

  get dashboard(): string {
    const terms = { name: 'the start of a host', role: 'operator', run: null, island: null } as const;
    return `${this.#port.page}/#open=${this.#grants.make({ kind: 'link', ...terms, forS: LINK_LIFETIME_S }).secret}`;
  }

  /** Returns null if the link cannot be stored, so that a full disk does not fail the run. */
  #link(): string | null {
    try {
      return this.dashboard;
    } catch {
      return null;
    }
  }

  /** Writes the host's address for local CLI commands, then resumes the previous process's runs. */
  async resumeAll(): Promise<void> {
    writeHostAddress(hostFolder(this.#options.runs), this.address);
    writeServed(hostFolder(this.#options.runs), this.#port.served('', ''));
    await this.#runs.resumeAll();
    this.#community?.start({
      runs: this.#runs,
      connect: (identity) => MarketClient.at(localAddressOf(this.address), identity),
    });
  }

  begin(opened: OpenedRun | AwaitedRun): Promise<RunSupervisor> {
    return this.#runs.begin(opened);
  }

  async submit({
    on,
    ...submission
  }: Submission & { readonly on?: Placement | undefined }): ReturnType<Runs['submit']> {
    if (on === undefined) return this.#runs.submit(submission);
    const submitted = await this.#runs.submit(
      submission,
      (job) => this.#workspace.checkPlacement(job, on),
      on.kind === 'local' || on.kind === 'market' ? on.kind : undefined,
    );
    this.#placements.place(this.#runs.hosted(submitted.run)!, on, this.#rentalMarket()?.url);
    return submitted;
  }

  list(): Promise<readonly RunLine[]> {
    return this.#runs.list();
  }

  async find(run: string): Promise<RunSource | undefined> {
    const source = await this.#runs.find(run);
    if (source !== undefined || tenantOfRun(run) === undefined) return source;
    // The primary host serves a job's result files, wherever the job has run.
    await this.#runs.copyEnded(run);
    return this.#runs.find(run);
  }

  hosted(run: string): RunSupervisor | undefined {
    return this.#runs.hosted(run);
  }

  /** The API's routes, as registered. */
  get routes(): readonly { readonly method: string; readonly path: string }[] {
    return this.#api?.app.routes ?? [];
  }

  /** Lets open pages keep showing `run` after this host has exited. */
  async sendFinal(run: string): Promise<void> {
    await this.#api?.sendFinal(run);
  }

  /** Shuts down and hands over every run, so that the next host resumes them. */
  async close(): Promise<void> {
    // Orders settle with the market and the coordinators, which must still be running.
    await Promise.all([this.#placements.close(), this.#workspace.close(), this.#community?.stop()]);
    const handedOver = this.#runs.handOver();
    // Only now, so that a run that lacks a worker is not recorded as failed.
    this.#options.workerPool?.stopWaiting();
    await handedOver;
    await this.#community?.close();
    await this.#options.cluster?.end();
    this.#api?.close();
    this.#verifiers.close();
    this.#options.workerPool?.close(false);
    await this.#port.close();
    if (this.#community === undefined) await this.#market?.close();
    await this.#runs.close();
  }
}
