import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { hostname } from 'node:os';
import path from 'node:path';
import { type RunLine, runLineSchema } from '../../api/schemas/runs.ts';
import { lastKnown } from '../../coordinator/run/views/memoize.ts';
import { nameIn } from '../../coordinator/run-folder/run-identity.ts';
import { openBlobs } from '../../coordinator/run-folder/stores.ts';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import { type AssignedRun, explainDatabase } from '../../coordinator/store/postgres.ts';
import { SessionPool } from '../../coordinator/store/session-pool.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { VERSION } from '../../util/package.ts';
import { ThreadClient } from '../../util/threads.ts';
import type { HostPort } from '../listener/port.ts';
import { type TlsOptions, tlsOf } from '../listener/tls.ts';
import { ConfigMismatchCheck } from './config-mismatch.ts';
import { DiskSpaceMonitor } from './disk-space.ts';
import { HOST_TIMEOUT_MS } from './failure-detector.ts';
import { maxReplicaBytes, type RestoredFiles, readTakenRunFile, renewFolder, restoreFolder } from './folder-copy.ts';
import { OwnedRun } from './owned-run.ts';
import type { ClusterSnapshot } from './presence.ts';
import { Statements } from './sql-connection.ts';
import { StrandedRuns } from './stranded-runs.ts';
import {
  addRun,
  agreeOn,
  filesOf,
  type HostInfo,
  linesOfOthers,
  makeTables,
  type Peer,
  peerNamed,
  releaseRun,
  removeRun,
  renameRun,
  runNamed,
  type SharedRun,
  type SqlQuery,
  takeRun,
} from './tables.ts';
import { hasPeerCapacity } from './takeover-policy.ts';

export interface ClusterOptions {
  /** URLs of the shared database (postgres://…) and blob store (s3://…). Only state in them survives a host. */
  readonly store: string;
  readonly blobs: string;
  readonly runs: string;
  readonly mostRuns: number;
  /** HOST:PORT addresses at which peers reach this host. Empty means the listening addresses. */
  readonly reachedAt: readonly string[];
  readonly say: (sentence: string) => void;
}

const PULSE_MS = 1_000;
const LOOKUP_CACHE_MS = 2_000;
const MAX_CACHED_LOOKUPS = 1_000;
const EMPTY_SNAPSHOT: ClusterSnapshot = { peers: [], gone: [], runs: [], isOutdated: false };

interface Owner {
  /** Empty if the run has none. */
  readonly host: string;
  /** From the database, because a host that has just joined is in no snapshot yet. */
  readonly peer?: Peer | undefined;
}

/** One host's view of the hosts that share a database and a blob store: the live peers and the owner of each run. */
export class Cluster {
  /** Random ID of this process. */
  readonly host = randomBytes(8).toString('hex');
  readonly options: ClusterOptions;
  /** Runs that this host owns, by name. */
  readonly held = new Map<string, OwnedRun>();
  /** Shared HMAC key that signs proxied requests. */
  key = '';
  readonly ask: SqlQuery;
  readonly disk: DiskSpaceMonitor;
  readonly misfits: ConfigMismatchCheck;
  readonly stranded = new StrandedRuns();
  readonly #statements: Statements;
  readonly #sessions: SessionPool;
  readonly #thread: ThreadClient;
  readonly #pulse = new SharedArrayBuffer(4);
  #pulseTimer: NodeJS.Timeout | undefined;
  #info: HostInfo;
  #snapshot = EMPTY_SNAPSHOT;
  readonly #joinedMs = performance.now();
  #snapshotMs = performance.now();
  readonly #lookupCache = new Map<string, Owner & { readonly untilMs: number }>();
  /** Stable IDs of runs that this host has removed, until the snapshots no longer list them. */
  readonly #removed = new Set<string>();
  #onSnapshot: (look: ClusterSnapshot) => void = () => {};

  private constructor(options: ClusterOptions) {
    this.options = options;
    const name = `process ${process.pid} on ${hostname()}`;
    const { mostRuns, runs, blobs } = options;
    this.disk = new DiskSpaceMonitor(runs);
    this.misfits = new ConfigMismatchCheck(options.say);
    this.#info = { name, version: VERSION, addresses: [], fingerprint: null, blobs, runs: 0, mostRuns };
    this.#statements = new Statements(options.store, `heliotrope runs ${this.host}`);
    this.#sessions = new SessionPool(options.store, `heliotrope ${this.host}`);
    this.ask = async (sql, values) => {
      try {
        return await this.#statements.ask(sql, values);
      } catch (error) {
        throw explainDatabase(error, databaseLabel(options.store));
      }
    };
    this.#thread = new ThreadClient(new URL('./presence-thread', import.meta.url), 'hosts', (look) =>
      this.#receiveSnapshot(look as ClusterSnapshot),
    );
  }

  /** @throws HelioError HELIO-3006 if the database or the blob store is unavailable */
  static async join(options: ClusterOptions): Promise<Cluster> {
    const cluster = new Cluster(options);
    try {
      await makeTables(cluster.ask);
      cluster.key = await agreeOn(cluster.ask, 'key', randomBytes(32).toString('base64url'));
      await cluster.#blobsOf('hosts').ping();
      await cluster.#begin();
      return cluster;
    } catch (error) {
      await cluster.#close();
      throw error;
    }
  }

  /** Stores the cluster's certificate in `folder`. All hosts present it, so invitations survive a failover. */
  async shareCertificate(tls: TlsOptions, folder: string): Promise<void> {
    if (tls.tls === undefined) return;
    makeFolder(folder);
    const files = ['tls.key.pem', 'tls.cert.pem'].map((file) => path.join(folder, file));
    await tlsOf(tls, folder);
    const own = JSON.stringify(files.map((file) => readFileSync(file, 'utf8')));
    const common = await agreeOn(this.ask, 'certificate', own);
    if (common === own) return;
    const pair = JSON.parse(common) as readonly string[];
    for (const [i, file] of files.entries()) writeFileAtomic(file, pair[i]!, 0o600);
  }

  /** Starts the heartbeat, which makes this host visible to its peers. */
  async #begin(): Promise<void> {
    this.#pulseTimer = setInterval(() => Atomics.add(new Int32Array(this.#pulse), 0, 1), PULSE_MS).unref();
    const options = { url: this.options.store, host: this.host, told: this.#info, pulse: this.#pulse };
    await this.#thread.call('begin', [options]);
  }

  /** Subscribes to the cluster's state. @param onLook called once a second with a snapshot of the database */
  hear(onLook: (look: ClusterSnapshot) => void): void {
    this.#onSnapshot = onLook;
  }

  /** Publishes this host's addresses and certificate fingerprint to its peers. */
  tellPlace({ addresses, fingerprint }: HostPort['place']): void {
    const { reachedAt } = this.options;
    this.#publish({ addresses: [...(reachedAt.length > 0 ? reachedAt : addresses)], fingerprint });
  }

  get peers(): readonly Peer[] {
    return this.#snapshot.peers;
  }

  /** Why this host cannot coordinate with its peers right now, or null if it can. */
  get whyNotReady(): string | null {
    const silentMs = performance.now() - this.#snapshotMs;
    return silentMs < HOST_TIMEOUT_MS ? null : `the database has not responded for ${Math.round(silentMs / 1000)} s`;
  }

  /** Whether a host has failed or shut down. A host that has just joined is in the table, but in no snapshot yet. */
  async isGone(host: string): Promise<boolean> {
    if (this.whyNotReady === null && this.#snapshot.gone.includes(host)) return true;
    return (await this.ask('SELECT host FROM helio_hosts WHERE host = $1', [host])).length === 0;
  }

  get load(): number {
    return [...this.held.values()].filter(({ isUnderWay }) => isUnderWay).length;
  }

  /** How many runs this host accepts: zero if a newer version has migrated the database, or the disk is full. */
  get mostRuns(): number {
    return this.#snapshot.isOutdated || this.disk.isFull ? 0 : this.options.mostRuns;
  }

  get isFull(): boolean {
    return this.load >= this.mostRuns;
  }

  /** Whether the latest snapshot shows a peer with capacity. False if the snapshot is stale. */
  get isRoomElsewhere(): boolean {
    return this.whyNotReady === null && hasPeerCapacity(this.#snapshot.peers);
  }

  /** If this host is full, a peer that can accept a new run. */
  get withRoom(): Peer | undefined {
    return this.isFull ? this.#snapshot.peers.find(({ runs, mostRuns }) => runs < mostRuns) : undefined;
  }

  /** This host's ownership of a run, with the fencing token that the run's store checks on each write. */
  given(run: string): AssignedRun | undefined {
    const held = this.held.get(run);
    return held && { ...held.given, sessions: this.#sessions };
  }

  /** The peer that owns a run, given its name or its identity (name plus suffix). Undefined if no peer owns it. */
  async whoHas(called: string): Promise<Peer | undefined> {
    for (const name of new Set([called, nameIn(called)])) {
      if (this.held.has(name)) return undefined;
      const owner: Owner = this.#snapshot.runs.find((run) => run.name === name) ?? (await this.#lookUp(name));
      if (owner.host === '') continue;
      const { peers, gone } = this.#snapshot;
      return peers.find(({ host }) => host === owner.host) ?? (gone.includes(owner.host) ? undefined : owner.peer);
    }
    return undefined;
  }

  /** Looks up the owner of a new, finished or unknown run. Results are cached briefly to protect the database. */
  async #lookUp(name: string): Promise<Owner> {
    const nowMs = performance.now();
    const before = this.#lookupCache.get(name);
    if (before !== undefined && nowMs < before.untilMs) return before;
    const host = (await runNamed(this.ask, name))?.host ?? '';
    const peer = host === '' || host === this.host ? undefined : await peerNamed(this.ask, host);
    if (this.#lookupCache.size >= MAX_CACHED_LOOKUPS) this.#lookupCache.clear();
    this.#lookupCache.set(name, { host, peer, untilMs: nowMs + LOOKUP_CACHE_MS });
    return { host, peer };
  }

  /** Whether a run is unfinished and not owned here, as during a failover. @param called its name or identity */
  isMoving(called: string): boolean {
    const names = [called, nameIn(called)];
    return this.#snapshot.runs.some(
      ({ name, copy }) => names.includes(name) && !this.held.has(name) && !this.#removed.has(copy),
    );
  }

  /**
   * Registers a new run in the database.
   * @returns the new name of an earlier run that had this name, if there is one
   * @throws HelioError HELIO-1006 if that run is unfinished or owned by another host
   */
  async add(name: string): Promise<string | undefined> {
    const before = await runNamed(this.ask, name);
    const renamedTo = before === undefined ? undefined : `${name}-${before.copy}`;
    if (before !== undefined) {
      const peer = this.#snapshot.peers.find(({ host }) => host === before.host);
      if (before.hosting.stage !== 'over' || peer !== undefined) throw nameTakenError(name, peer);
      await renameRun(this.ask, before, renamedTo!);
      const own = this.held.get(name);
      if (own !== undefined) this.held.set(renamedTo!, own);
      own?.rename(renamedTo!);
    }
    if (!(await this.tryAdd(name))) throw nameTakenError(name, undefined);
    return renamedTo;
  }

  /** @returns whether this host now owns a run of that name; false if the name was taken */
  async tryAdd(name: string): Promise<boolean> {
    const run = { name, copy: randomBytes(4).toString('hex'), host: this.host };
    if (!(await addRun(this.ask, run))) return false;
    this.#own({ ...run, term: 1, hosting: { stage: 'preparing' } });
    return true;
  }

  /** Takes over a failed host's run and restores its folder. @returns undefined if another host was faster */
  async take(run: SharedRun): Promise<OwnedRun | undefined> {
    const term = await takeRun(this.ask, run, this.host);
    if (term === undefined) return undefined;
    const taken = { ...run, host: this.host, term };
    const folder = path.join(this.options.runs, run.name);
    try {
      const files = await filesOf(this.ask, run.copy);
      const restored = await restoreFolder(folder, run, files, this.#blobsOf(run.copy));
      await readTakenRunFile(folder);
      return this.#own(taken, restored);
    } catch (error) {
      await releaseRun(this.ask, taken);
      throw error;
    }
  }

  /** Takes over a finished run on demand if its host is down. @returns whether this host took the run */
  async fetch(name: string): Promise<boolean> {
    // The list of live peers is reliable only after one heartbeat timeout.
    if (this.held.has(name) || this.whyNotReady !== null || performance.now() - this.#joinedMs < HOST_TIMEOUT_MS)
      return false;
    const run = await runNamed(this.ask, name);
    if (run?.hosting.stage !== 'over' || this.#snapshot.peers.some(({ host }) => host === run.host)) return false;
    return (await this.take(run)) !== undefined;
  }

  /** The run's row in the database, regardless of its owner. */
  find(name: string): Promise<SharedRun | undefined> {
    return runNamed(this.ask, name);
  }

  /**
   * Refreshes the local folder of a run that another host owns.
   * @throws HelioError HELIO-1005 if the folder is in use or now belongs to another run, HELIO-3002 if the disk is too
   * full
   */
  async copyHere({ name, copy }: SharedRun): Promise<void> {
    const files = await filesOf(this.ask, copy);
    await this.disk.requireRoom(maxReplicaBytes(files));
    await renewFolder(path.join(this.options.runs, name), copy, files, this.#blobsOf(copy));
  }

  /** Deletes a run that never started, with its files. */
  async drop(run: SharedRun): Promise<void> {
    const term = await takeRun(this.ask, run, this.host);
    if (term !== undefined) await removeRun(this.ask, { ...run, host: this.host, term });
  }

  /** Permanently deletes a run that this host owns. @param before an earlier run that gets its original name back */
  async remove(name: string, before?: string): Promise<void> {
    const held = this.held.get(name);
    await held?.remove();
    if (held !== undefined) this.#removed.add(held.given.copy);
    this.forget(name);
    const earlier = before === undefined ? undefined : await runNamed(this.ask, before);
    if (earlier === undefined) return;
    await renameRun(this.ask, earlier, name);
    const own = this.held.get(before!);
    this.held.delete(before!);
    own?.rename(name);
    if (own !== undefined) this.held.set(name, own);
  }

  /** Drops the local record of a run that this host no longer owns. */
  forget(name: string): void {
    this.held.delete(name);
    this.#publish();
  }

  #own(run: SharedRun, restored?: RestoredFiles): OwnedRun {
    const { ask, options } = this;
    const held = new OwnedRun(run, { ask, runs: options.runs, blobs: this.#blobsOf(run.copy), restored });
    this.held.set(run.name, held);
    this.#publish();
    return held;
  }

  #publish(change: Partial<HostInfo> = {}): void {
    const stranded = this.stranded.list(performance.now());
    const told = { ...this.#info, ...change, runs: this.load, mostRuns: this.mostRuns, stranded };
    if (JSON.stringify(told) === JSON.stringify(this.#info)) return;
    this.#info = told;
    void this.#thread.call('tell', [told]).catch(() => {});
  }

  /** Blob store for the run's folder. The coordinator's blobs are stored separately. */
  #blobsOf(copy: string): BlobStore {
    return openBlobs(this.options.blobs, '', `files-${copy}`, {});
  }

  /** List entries of the peers' runs. Returns the last known entries while the database is unavailable. */
  async lines(): Promise<readonly RunLine[]> {
    const all = await lastKnown(this, 'lines', 0, [], () => linesOfOthers(this.ask, this.host));
    // Skip entries that another version wrote in a different format.
    return all.flatMap(({ name, line }) => {
      const { data } = runLineSchema.safeParse(JSON.parse(line));
      return data === undefined ? [] : [{ ...data, run: name }];
    });
  }

  /** Releases all runs so that other hosts take them over immediately. */
  async end(): Promise<void> {
    this.#onSnapshot = () => {};
    await Promise.all(
      [...this.held.values()].map((held) =>
        held
          .free()
          .catch((error: unknown) =>
            this.options.say(`${held.name} could not be released, so failover waits for its lease to expire: ${error}`),
          ),
      ),
    );
    await this.#close();
  }

  async #close(): Promise<void> {
    clearInterval(this.#pulseTimer);
    await this.#thread.call('end', []).catch(() => {});
    await this.#thread.end();
    await this.#statements.close();
    await this.#sessions.close();
  }

  #receiveSnapshot(look: ClusterSnapshot): void {
    if (look.isOutdated && !this.#snapshot.isOutdated)
      this.options.say(
        `This host no longer accepts runs: a newer version of Heliotrope has migrated the tables of ${databaseLabel(this.options.store)}. Update this host. Its current runs continue.`,
      );
    void this.disk.look();
    for (const copy of this.#removed) if (!look.runs.some((run) => run.copy === copy)) this.#removed.delete(copy);
    this.#snapshot = look;
    this.#snapshotMs = performance.now();
    this.#publish();
    this.misfits.look(this.#info, look.peers);
    this.#onSnapshot(look);
  }
}

const databaseLabel = (store: string): string => {
  const { host, pathname } = new URL(store);
  return `postgres://${host}${pathname}`;
};

const nameTakenError = (name: string, peer: Peer | undefined): HelioError =>
  new HelioError(
    'HELIO-1006',
    `A run named ${name} already exists in this database${peer === undefined ? '' : `, at ${peer.name}`}.`,
    `Rename the new run, or stop and remove the existing one: \`heliotrope runs stop ${name}\`, \`heliotrope runs remove ${name}\`.`,
  );
