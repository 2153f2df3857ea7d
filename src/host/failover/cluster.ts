import { randomBytes } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { hostname } from 'node:os';
import path from 'node:path';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import { explainDatabase, type GivenRun } from '../../coordinator/store/postgres.ts';
import { SessionPool } from '../../coordinator/store/session-pool.ts';
import { type RunLine, runLineSchema } from '../../report/api-schema.ts';
import { nameIn } from '../../run/folder/run-identity.ts';
import { openBlobs } from '../../run/folder/stores.ts';
import type { HostPort } from '../../run/network/port.ts';
import { type TlsOptions, tlsOf } from '../../run/network/tls.ts';
import { lastKnown } from '../../run/views/memoize.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writeWhole } from '../../util/files.ts';
import { VERSION } from '../../util/package.ts';
import { ThreadClient } from '../../util/threads.ts';
import { isRoomElsewhere } from './choice.ts';
import { Misfits } from './config-mismatch.ts';
import { DiskRoom } from './disk-space.ts';
import { SILENT_MS } from './failure-detector.ts';
import { mostBytesOf, type Restored, renewFolder, requireKnown, restoreFolder } from './folder-copy.ts';
import { Held } from './owned-run.ts';
import type { Look } from './presence.ts';
import { Statements } from './statements.ts';
import {
  type Ask,
  addRun,
  agreeOn,
  filesOf,
  freeRun,
  linesOfOthers,
  makeTables,
  type Peer,
  removeRun,
  renameRun,
  runNamed,
  type SharedRun,
  type Told,
  takeRun,
} from './tables.ts';

export interface ClusterOptions {
  /** postgres://…, which all hosts name, as well as s3://…: what of a run is in neither, dies with its host. */
  readonly store: string;
  readonly blobs: string;
  /** Folder of runs. */
  readonly runs: string;
  readonly mostRuns: number;
  /** HOST:PORT where the other hosts reach this one; empty: where it listens. */
  readonly reachedAt: readonly string[];
  readonly say: (sentence: string) => void;
}

const PULSE_MS = 1_000;
const LOOKED_UP_MS = 2_000;
const MOST_LOOKED_UP = 1_000;
const NO_LOOK: Look = { peers: [], gone: [], runs: [], isOutdated: false };

/** Hosts of one database and one blob store, as one of them sees it: who is there, who has which run, and what this one has. */
export class Cluster {
  /** This process. */
  readonly host = randomBytes(8).toString('hex');
  readonly options: ClusterOptions;
  /** By the run's name. */
  readonly held = new Map<string, Held>();
  /** With which hosts tell each other who asks. */
  key = '';
  readonly ask: Ask;
  /** Where its runs are. */
  readonly disk: DiskRoom;
  readonly misfits: Misfits;
  readonly #statements: Statements;
  /** Of its runs' stores. */
  readonly #sessions: SessionPool;
  readonly #thread: ThreadClient;
  readonly #pulse = new SharedArrayBuffer(4);
  #beating: NodeJS.Timeout | undefined;
  #told: Told;
  #look = NO_LOOK;
  readonly #joinedMs = performance.now();
  #lookedMs = performance.now();
  readonly #lookedUp = new Map<string, { readonly host: string; readonly untilMs: number }>();
  #onLook: (look: Look) => void = () => {};

  private constructor(options: ClusterOptions) {
    this.options = options;
    const name = `process ${process.pid} on ${hostname()}`;
    const { mostRuns, runs, blobs } = options;
    this.disk = new DiskRoom(runs);
    this.misfits = new Misfits(options.say);
    this.#told = { name, version: VERSION, addresses: [], fingerprint: null, blobs, runs: 0, mostRuns };
    this.#statements = new Statements(options.store, `heliotrope runs ${this.host}`);
    this.#sessions = new SessionPool(options.store, `heliotrope ${this.host}`);
    this.ask = async (sql, values) => {
      try {
        return await this.#statements.ask(sql, values);
      } catch (error) {
        throw explainDatabase(error, placeOf(options.store));
      }
    };
    this.#thread = new ThreadClient(new URL('./presence-thread', import.meta.url), 'hosts', (look) =>
      this.#sees(look as Look),
    );
  }

  /** @throws HelioError HELIO-3006 when the database or the blobs cannot be used */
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

  /** All show one certificate, so that a link is good wherever its run is. @param folder where this host keeps its own */
  async shareCertificate(tls: TlsOptions, folder: string): Promise<void> {
    if (tls.tls === undefined) return;
    makeFolder(folder);
    const files = ['tls.key.pem', 'tls.cert.pem'].map((file) => path.join(folder, file));
    await tlsOf(tls, folder);
    const own = JSON.stringify(files.map((file) => readFileSync(file, 'utf8')));
    const common = await agreeOn(this.ask, 'certificate', own);
    if (common === own) return;
    const pair = JSON.parse(common) as readonly string[];
    for (const [i, file] of files.entries()) writeWhole(file, pair[i]!, 0o600);
  }

  /** From now on the others know of this host. */
  async #begin(): Promise<void> {
    this.#beating = setInterval(() => Atomics.add(new Int32Array(this.#pulse), 0, 1), PULSE_MS).unref();
    const options = { url: this.options.store, host: this.host, told: this.#told, pulse: this.#pulse };
    await this.#thread.call('begin', [options]);
  }

  /** @param onLook hears once a second what the database says */
  hear(onLook: (look: Look) => void): void {
    this.#onLook = onLook;
  }

  /** Tells where the others reach this host, and what it shows there. */
  tellPlace({ addresses, fingerprint }: HostPort['place']): void {
    const { reachedAt } = this.options;
    this.#tell({ addresses: [...(reachedAt.length > 0 ? reachedAt : addresses)], fingerprint });
  }

  get peers(): readonly Peer[] {
    return this.#look.peers;
  }

  /** Why nothing can be decided with the others at this moment; null where it can. */
  get whyNotReady(): string | null {
    const silentMs = performance.now() - this.#lookedMs;
    return silentMs < SILENT_MS ? null : `the database has not answered for ${Math.round(silentMs / 1000)} s`;
  }

  /** How many runs this host has under way. */
  get load(): number {
    return [...this.held.values()].filter(({ isUnderWay }) => isUnderWay).length;
  }

  /** None where a newer version has changed the database, or the disk is full. */
  get mostRuns(): number {
    return this.#look.isOutdated || this.disk.isFull ? 0 : this.options.mostRuns;
  }

  get isFull(): boolean {
    return this.load >= this.mostRuns;
  }

  /** Whether another host has room for a run of this one, as far as can be said: the database knows. */
  get isRoomElsewhere(): boolean {
    return this.whyNotReady === null && isRoomElsewhere(this.#look.peers);
  }

  /** Who takes a new run in place of this host, where it is full. */
  get withRoom(): Peer | undefined {
    return this.isFull ? this.#look.peers.find(({ runs, mostRuns }) => runs < mostRuns) : undefined;
  }

  /** What the run's store asks for: that it is this host's. */
  given(run: string): GivenRun | undefined {
    const held = this.held.get(run);
    return held && { ...held.given, sessions: this.#sessions };
  }

  /** Who has a run that is not here; undefined where nobody has, or knows it. @param called its name, or the identity by which islands ask for its data */
  async whoHas(called: string): Promise<Peer | undefined> {
    for (const name of new Set([called, nameIn(called)])) {
      if (this.held.has(name)) return undefined;
      const known = this.#look.runs.find((run) => run.name === name)?.host ?? (await this.#lookUp(name));
      if (known !== '') return this.#look.peers.find(({ host }) => host === known);
    }
    return undefined;
  }

  /** Of a run that is over, or that there is none of: whoever asks again and again asks the database once in a while. */
  async #lookUp(name: string): Promise<string> {
    const nowMs = performance.now();
    const before = this.#lookedUp.get(name);
    if (before !== undefined && nowMs < before.untilMs) return before.host;
    const host = (await runNamed(this.ask, name))?.host ?? '';
    if (this.#lookedUp.size >= MOST_LOOKED_UP) this.#lookedUp.clear();
    this.#lookedUp.set(name, { host, untilMs: nowMs + LOOKED_UP_MS });
    return host;
  }

  /** Whether a run is under way, and between two hosts at this moment. @param called as for {@link whoHas} */
  isMoving(called: string): boolean {
    const names = [called, nameIn(called)];
    return this.#look.runs.some(({ name }) => names.includes(name) && !this.held.has(name));
  }

  /**
   * Makes room for a new run in the database.
   *
   * @returns what the earlier run of that name is called from now on, where there is one
   * @throws HelioError HELIO-1006 where there is one that is not over, or that another host has
   */
  async add(name: string): Promise<string | undefined> {
    const before = await runNamed(this.ask, name);
    const keptAs = before === undefined ? undefined : `${name}-${before.copy}`;
    if (before !== undefined) {
      const peer = this.#look.peers.find(({ host }) => host === before.host);
      if (before.hosting.stage !== 'over' || peer !== undefined) throw isTaken(name, peer);
      await renameRun(this.ask, before, keptAs!);
      const own = this.held.get(name);
      if (own !== undefined) this.held.set(keptAs!, own);
      own?.rename(keptAs!);
    }
    if (!(await this.tryAdd(name))) throw isTaken(name, undefined);
    return keptAs;
  }

  /** @returns whether a run of that name is this host's now: false where there is one already */
  async tryAdd(name: string): Promise<boolean> {
    const run = { name, copy: randomBytes(4).toString('hex'), host: this.host };
    if (!(await addRun(this.ask, run))) return false;
    this.#hold({ ...run, term: 1, hosting: { stage: 'preparing' } });
    return true;
  }

  /** Takes a run whose host is gone, and makes its folder anew. @returns undefined where another host was faster */
  async take(run: SharedRun): Promise<Held | undefined> {
    const term = await takeRun(this.ask, run, this.host);
    if (term === undefined) return undefined;
    const taken = { ...run, host: this.host, term };
    const folder = path.join(this.options.runs, run.name);
    try {
      const files = await filesOf(this.ask, run.copy);
      const restored = await restoreFolder(folder, run, files, this.#blobsOf(run.copy));
      requireKnown(path.join(folder, 'run.yaml'));
      return this.#hold(taken, restored);
    } catch (error) {
      await freeRun(this.ask, taken);
      throw error;
    }
  }

  /** A run that is over, and whose host is gone, comes to whoever is asked for it. @returns whether it did */
  async fetch(name: string): Promise<boolean> {
    // Who else is there is known for certain only after a while.
    if (this.held.has(name) || this.whyNotReady !== null || performance.now() - this.#joinedMs < SILENT_MS)
      return false;
    const run = await runNamed(this.ask, name);
    if (run?.hosting.stage !== 'over' || this.#look.peers.some(({ host }) => host === run.host)) return false;
    return (await this.take(run)) !== undefined;
  }

  /** As the database has it, whoever its host is. */
  find(name: string): Promise<SharedRun | undefined> {
    return runNamed(this.ask, name);
  }

  /**
   * Makes the folder anew of a run that another host has, and goes on having.
   *
   * @throws HelioError HELIO-1005 when the folder is in use, or of another run by now, HELIO-3002 when the disk has no room for it
   */
  async copyHere({ name, copy }: SharedRun): Promise<void> {
    const files = await filesOf(this.ask, copy);
    await this.disk.requireRoom(mostBytesOf(files));
    await renewFolder(path.join(this.options.runs, name), copy, files, this.#blobsOf(copy));
  }

  /** A run that never began goes, with all that is there of it. */
  async drop(run: SharedRun): Promise<void> {
    const term = await takeRun(this.ask, run, this.host);
    if (term !== undefined) await removeRun(this.ask, { ...run, host: this.host, term });
  }

  /** A run that this host has goes for good. @param before its name goes back to the earlier run that had it */
  async remove(name: string, before?: string): Promise<void> {
    await this.held.get(name)?.remove();
    this.forget(name);
    const earlier = before === undefined ? undefined : await runNamed(this.ask, before);
    if (earlier === undefined) return;
    await renameRun(this.ask, earlier, name);
    const own = this.held.get(before!);
    this.held.delete(before!);
    own?.rename(name);
    if (own !== undefined) this.held.set(name, own);
  }

  /** It is another's now, or nobody's. */
  forget(name: string): void {
    this.held.delete(name);
    this.#tell();
  }

  #hold(run: SharedRun, restored?: Restored): Held {
    const { ask, options } = this;
    const held = new Held(run, { ask, runs: options.runs, blobs: this.#blobsOf(run.copy), restored });
    this.held.set(run.name, held);
    this.#tell();
    return held;
  }

  #tell(change: Partial<Told> = {}): void {
    const told = { ...this.#told, ...change, runs: this.load, mostRuns: this.mostRuns };
    if (JSON.stringify(told) === JSON.stringify(this.#told)) return;
    this.#told = told;
    void this.#thread.call('tell', [told]).catch(() => {});
  }

  /** A run's files; those of its coordinator are elsewhere. */
  #blobsOf(copy: string): BlobStore {
    return openBlobs(this.options.blobs, '', `files-${copy}`, {});
  }

  /** What lists show of the runs of others; while the database is away, what they showed before. */
  async lines(): Promise<readonly RunLine[]> {
    const all = await lastKnown(this, 'lines', 0, [], () => linesOfOthers(this.ask, this.host));
    // Another version may write others.
    return all.flatMap(({ name, line }) => {
      const { data } = runLineSchema.safeParse(JSON.parse(line));
      return data === undefined ? [] : [{ ...data, run: name }];
    });
  }

  /** Lets all runs go: another host takes them at once. */
  async end(): Promise<void> {
    this.#onLook = () => {};
    await Promise.all(
      [...this.held.values()].map((held) =>
        held.free().catch((error: unknown) => this.options.say(`${held.name} is left to its lease: ${error}`)),
      ),
    );
    await this.#close();
  }

  async #close(): Promise<void> {
    clearInterval(this.#beating);
    await this.#thread.call('end', []).catch(() => {});
    await this.#thread.end();
    await this.#statements.close();
    await this.#sessions.close();
  }

  #sees(look: Look): void {
    if (look.isOutdated && !this.#look.isOutdated)
      this.options.say(
        `This host takes no runs any more: a newer version of Heliotrope has changed the tables of ${placeOf(this.options.store)}. Update it; the runs that it has go on.`,
      );
    void this.disk.look();
    this.#look = look;
    this.#lookedMs = performance.now();
    this.#tell();
    this.misfits.look(this.#told, look.peers);
    this.#onLook(look);
  }
}

const placeOf = (store: string): string => {
  const { host, pathname } = new URL(store);
  return `postgres://${host}${pathname}`;
};

const isTaken = (name: string, peer: Peer | undefined): HelioError =>
  new HelioError(
    'HELIO-1006',
    `The hosts of this database have a run ${name} already${peer === undefined ? '' : `, at ${peer.name}`}.`,
    `Give the new one another name; or end that one and remove it: \`heliotrope run stop ${name}\`, \`heliotrope run remove ${name}\`.`,
  );
