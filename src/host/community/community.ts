/**
 * A community server: the host and its market, with tenant accounts and a queue of jobs.
 *
 * - Every host authenticates tenants (`Tenants`) and runs the jobs that are assigned to it (`JobRunner`).
 * - The primary host also has the market, the uploads, the `Scheduler`, and the handlers of the tenants' requests
 *   (`Jobs`, `Quotes`, `Accounts`). Other hosts forward those requests to it, and one of them takes over if it fails.
 */

import { readFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import type { Registry } from 'prom-client';
import type { CommunityInfo } from '../../api/schemas/community.ts';
import { PROVIDERS_TEXT } from '../../api/schemas/machine-text.ts';
import { loadOrCreateIdentity } from '../../coordinator/config/identity-file.ts';
import type { ServeLine } from '../../coordinator/report/records.ts';
import { recordRevoked } from '../../coordinator/run-folder/invitations-file.ts';
import { newIdentity } from '../../exchange/protocol/identity.ts';
import { providerModeOf } from '../../market/core/matching/trust.ts';
import type { ProviderMode } from '../../market/core/model/machines.ts';
import { MarketHost, type MarketHostOptions } from '../../market/server/market-host.ts';
import { releaseForStart } from '../../util/disk-reserve.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { PACKAGE_FOLDER } from '../../util/package.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { tenantOfRun } from '../auth/visitor.ts';
import type { Cluster } from '../failover/cluster.ts';
import type { HostVerification } from '../new-run/host-verification.ts';
import { dropHubCredentials } from '../user-input/run-file-limits.ts';
import { Accounts } from './accounts.ts';
import { dropLostChallenges, LostPeriods, revokeIfMarked } from './after-restore.ts';
import { Archives } from './archives.ts';
import { Ticker } from './background.ts';
import { type CommunityDatabase, openDatabase, setOnce } from './database.ts';
import { Disk } from './disk.ts';
import { electPrimary } from './election.ts';
import { type GridSource, GridSources } from './grid-sources.ts';
import { JobNames } from './job-names.ts';
import { JobRunner, type RunnerOptions } from './job-runner.ts';
import { JobStore } from './job-store.ts';
import { Jobs } from './jobs.ts';
import { type LiveRunOf, Machines, prepareRegistry } from './machines.ts';
import { communityMetrics } from './metrics.ts';
import { OperatorPassword } from './operator-password.ts';
import { Quotes } from './quotes.ts';
import { Scheduler } from './scheduler.ts';
import type { Services } from './services.ts';
import { snapshotsFolder, takeSnapshot } from './snapshot.ts';
import { Sweeps } from './sweeps.ts';
import { ServerPaths } from './tenant-errors.ts';
import { TenantFiles, type TenantWorkspace } from './tenant-files.ts';
import { Tenants } from './tenants.ts';

export interface CommunitySettings extends CommunityInfo {
  /** Jobs that one host runs at the same time. */
  readonly maxJobs: number;
  /** Sources of grid rates for providers that have none. */
  readonly gridSources?: readonly GridSource[] | undefined;
  /** Replaces the stored choice of which machines get jobs. */
  readonly providers?: ProviderMode | undefined;
}

interface CommunityOptions extends CommunitySettings {
  readonly runs: string;
  /** Folders that every tenant may read. */
  readonly shared: readonly string[];
  readonly market: MarketHostOptions;
  readonly liveRun: LiveRunOf;
  readonly verification?: HostVerification;
  readonly cluster: Cluster | undefined;
  readonly say: (sentence: string) => void;
}

/** The parts that exist only on the primary host. */
interface Primary {
  readonly market: MarketHost;
  readonly scheduler: Scheduler;
  readonly jobs: Jobs;
  readonly sweeps: Sweeps;
  readonly quotes: Quotes;
  readonly accounts: Accounts;
  readonly machines: Machines;
}

const ELECTION_MS = 1_000;
const MACHINE_COMMANDS: Readonly<Record<ProviderMode, string>> = {
  open: 'To require your approval, start with --providers approved, or run: heliotrope community providers approved',
  approved: 'To invite one: heliotrope community machines invite NAME',
};

export const communityFolder = (runs: string): string => path.join(runs, '.community');

export class Community {
  readonly info: CommunityInfo;
  readonly tenants: Tenants;
  readonly names: JobNames;
  readonly gridSources: GridSources;
  readonly password: OperatorPassword;
  readonly disk: Disk;
  readonly archives: Archives;
  readonly paths: ServerPaths;
  /** The market of the current primary. Routes are added once, while a host can gain and lose the market. */
  readonly market = new Proxy({} as MarketHost, {
    get: (_, name: keyof MarketHost) => {
      const { market } = this.#requirePrimary();
      const member = market[name];
      return typeof member === 'function' ? member.bind(market) : member;
    },
  });
  readonly #options: CommunityOptions;
  readonly #database: CommunityDatabase;
  readonly #services: Services;
  readonly #restoreEnvironment: () => void;
  #primary: Primary | undefined;
  #primaryHost: string | undefined;
  #election: Ticker | undefined;
  #runner: JobRunner | undefined;
  #isStopped = false;

  private constructor(options: CommunityOptions, database: CommunityDatabase) {
    const { runs, shared, cluster, maxJobs, isFree, operator } = options;
    const folder = communityFolder(runs);
    const store = new JobStore(database.ask);
    this.info = { isFree, operator };
    this.tenants = new Tenants(database.ask);
    this.disk = new Disk({ runs, folder, store, tenants: this.tenants, say: options.say });
    this.archives = new Archives(path.join(folder, 'archives'));
    this.names = new JobNames(store);
    const deps = { nowMs: Date.now, random: Math.random, env: process.env, say: options.say };
    this.gridSources = new GridSources(options.gridSources ?? [], deps);
    this.password = new OperatorPassword(database.ask);
    const internal = [runs, stateFolder(process.env), tmpdir(), PACKAGE_FOLDER];
    this.paths = new ServerPaths({ uploads: path.join(folder, 'uploads'), shared, internal });
    this.#options = options;
    this.#database = database;
    this.#services = {
      tenants: this.tenants,
      store,
      ask: database.ask,
      disk: this.disk,
      paths: this.paths,
      files: new TenantFiles({
        folder: path.join(folder, 'uploads'),
        runs,
        shared,
        jobs: store,
        checkRestriction: async (restrictTo) => this.#primary?.machines.requireKnownGroup(restrictTo),
        verification: options.verification,
        cluster,
      }),
      cluster,
      host: cluster?.host ?? 'single',
      maxJobs,
      wake: () => {
        this.#primary?.scheduler.wake();
        this.#runner?.wake();
      },
      uploadNotice: () => this.machines.uploadNotice(),
      updateReport: async (job) => this.#runner?.updateReport(job),
      onFault: options.market.onFault,
    };
    this.#restoreEnvironment = dropHubCredentials(process.env, folder);
  }

  /** @throws HelioError if the stores are unusable, or another server uses them */
  static async open(options: CommunityOptions): Promise<Community> {
    const { cluster, runs, market } = options;
    await releaseForStart(runs);
    const community = new Community(options, await openDatabase(communityFolder(runs), cluster?.ask));
    try {
      await community.disk.maintain();
      await community.names.titleRuns(runs);
      if (cluster === undefined) await community.#promote();
      else {
        // Signed messages name the market's key, so all hosts need the same.
        const file = path.join(market.folder, 'market.key');
        await loadOrCreateIdentity(file);
        writeFileAtomic(file, await setOnce(cluster.ask, 'market key', readFileSync(file, 'utf8')), 0o600);
        const onError = (error: unknown): void =>
          options.say(`Could not determine or become the primary host yet: ${error}`);
        await community.#elect(cluster).catch(onError);
        if (community.#primary === undefined && options.providers !== undefined)
          options.say('Only the primary host applies --providers. To check the choice: heliotrope community providers');
        community.#election = new Ticker(ELECTION_MS, () => community.#elect(cluster), onError);
      }
      return community;
    } catch (error) {
      await community.close();
      throw error;
    }
  }

  /** Starts running jobs. Called once the previous process's runs are resumed. */
  start(host: Pick<RunnerOptions, 'runs' | 'connect'>): void {
    if (this.#isStopped) return;
    this.#runner = new JobRunner(this.#services, { ...host, folder: this.#options.runs, say: this.#options.say });
    this.#runner.wake();
  }

  /** The host to which tenants' requests are forwarded, or undefined if this host answers them. */
  get primaryElsewhere(): string | undefined {
    return this.#primaryHost === this.#services.host ? undefined : this.#primaryHost;
  }

  get jobs(): Jobs {
    return this.#requirePrimary().jobs;
  }

  get sweeps(): Sweeps {
    return this.#requirePrimary().sweeps;
  }

  get quotes(): Quotes {
    return this.#requirePrimary().quotes;
  }

  get machines(): Machines {
    return this.#requirePrimary().machines;
  }

  get accounts(): Accounts {
    return this.#requirePrimary().accounts;
  }

  async workspaceOf(tenant: string): Promise<TenantWorkspace> {
    this.#requirePrimary();
    return this.#services.files.of(await this.tenants.get(tenant));
  }

  metrics(): Promise<Registry> {
    return communityMetrics(this.#services, this.#primary);
  }

  /** @returns the name of a new snapshot of the runs folder */
  async snapshot(): Promise<string> {
    const { runs, cluster } = this.#options;
    if (cluster === undefined) return path.basename(await takeSnapshot(runs, snapshotsFolder(runs)));
    throw new HelioError(
      'HELIO-1006',
      'This server keeps its state in PostgreSQL and S3.',
      'Give its --store and --blobs to `heliotrope community backup`.',
    );
  }

  /** Brings a job's uploads and a run's revoked invitations to this host, before the run is resumed. */
  async prepareResume(run: string): Promise<void> {
    const [tenant, folder] = [tenantOfRun(run), path.join(this.#options.runs, run)];
    const held = this.#options.cluster?.held.get(run);
    if (held !== undefined) await revokeIfMarked(this.#database.ask, held);
    if (tenant === undefined) return;
    const { files, store } = this.#services;
    await files.of(await this.tenants.get(tenant));
    await dropLostChallenges(store, run, folder);
    recordRevoked(folder, (await store.find(run))?.revokedInvitations ?? []);
  }

  log(run: string, line: ServeLine): void {
    this.#runner?.log(run, line);
  }

  /** Stops scheduling, and leaves the leases to the next process. */
  async stop(): Promise<void> {
    this.#isStopped = true;
    await this.#election?.stop();
    await this.#primary?.scheduler.close();
    await Promise.all([this.#runner?.close(), this.#services.files.close()]);
  }

  async close(): Promise<void> {
    await this.stop();
    await this.#demote();
    await this.disk.close();
    await this.#database.close();
    this.#restoreEnvironment();
  }

  async #elect(cluster: Cluster): Promise<void> {
    this.#primaryHost = await electPrimary(cluster);
    const isPrimary = this.#primaryHost === cluster.host;
    if (isPrimary === (this.#primary !== undefined)) return;
    await (isPrimary ? this.#promote() : this.#demote());
    this.#options.say(
      isPrimary ? 'This host is the primary: it has the market and the queue.' : 'Another host is now the primary.',
    );
  }

  async #promote(): Promise<void> {
    const { isFree } = this.info;
    const services = this.#services;
    const pool = await setOnce(this.#database.ask, 'pool', (await newIdentity()).publicKey);
    const lost = new LostPeriods();
    const market = await MarketHost.open({ ...this.#options.market, isUndone: lost.isUndone });
    // A failover must not reopen a server on which the operator has required approval since this host started.
    const { providers, say } = this.#options;
    const isFailover = this.#election !== undefined;
    await lost
      .load(services.ask, market)
      .then(() => prepareRegistry(services, market, isFailover && providers === 'open' ? undefined : providers))
      .catch(async (error: unknown) => {
        await market.close();
        throw error;
      });
    const mode = await market.look(providerModeOf);
    say(`${PROVIDERS_TEXT[mode]} ${MACHINE_COMMANDS[mode]}`);
    services.files.isPrimary = true;
    const scheduler = new Scheduler(services, market);
    const jobs = new Jobs(services, scheduler, isFree ? pool : undefined);
    const quotes = new Quotes(services, market, isFree, scheduler);
    const sweeps = new Sweeps(services, scheduler, jobs);
    this.#primary = {
      market,
      scheduler,
      jobs,
      sweeps,
      quotes,
      machines: new Machines(services, market, scheduler.placer.health, this.#options.liveRun),
      accounts: new Accounts(services, market, scheduler, jobs, isFree),
    };
  }

  async #demote(): Promise<void> {
    const primary = this.#primary;
    this.#primary = undefined;
    this.#services.files.isPrimary = false;
    await primary?.scheduler.close();
    await primary?.machines.close();
    await primary?.market.close();
  }

  #requirePrimary(): Primary {
    if (this.#primary !== undefined) return this.#primary;
    throw new HelioError(
      'HELIO-4002',
      "The server's market and queue are moving to another host.",
      'Try again in a few seconds.',
    );
  }
}
