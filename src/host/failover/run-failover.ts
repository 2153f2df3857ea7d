import { isReportedFinished } from '../../coordinator/run-folder/summary-file.ts';
import { type ErrorCode, HelioError } from '../../util/errors.ts';
import type { Cluster } from './cluster.ts';
import { PartitionDetector } from './failure-detector.ts';
import type { OwnedRun } from './owned-run.ts';
import type { ClusterSnapshot } from './presence.ts';
import { isReady } from './proxy.ts';
import type { SharedRun } from './tables.ts';
import { hasPeerCapacity, isStranded, lostRuns, runsToRelease, runsToTake, unownedRuns } from './takeover-policy.ts';

/** Intervals at which run changes and list entries are written to the database. */
const SYNC_MS = 2_000;
const LINE_MS = 5_000;
/** A run that this host failed to resume is left to other hosts for this long. */
const AVOID_MS = 60_000;
/** A run started by a newer version is left to other hosts for this long: this host needs an update to resume it. */
const AVOID_NEWER_MS = 3_600_000;
const SHUTDOWN_GRACE_MS = 10_000;
/** Errors caused by the host rather than the run, such as missing data or a full disk. Another host may succeed. */
const HOST_SPECIFIC_ERRORS: ReadonlySet<ErrorCode> = new Set([
  'HELIO-1003',
  'HELIO-1005',
  'HELIO-1007',
  'HELIO-3002',
  'HELIO-3003',
  'HELIO-3004',
  'HELIO-3006',
  'HELIO-4002',
]);

export interface FailoverCallbacks {
  /** Resumes a run whose folder has been restored. @returns whether it resumed; the callee reports failures */
  readonly begin: (held: OwnedRun) => Promise<boolean>;
  /** Whether an island is connected to the run on this host. */
  readonly hasIslands: (name: string) => boolean;
  /** Abandons a run that another host now owns. */
  readonly lose: (name: string, why: HelioError) => void;
  /** Marks a run as failed because this host cannot continue it. The host then calls `RunFailover.failed`. */
  readonly fail: (name: string, why: HelioError) => void;
  /** The run's list entry as JSON. Rejects if it cannot be read right now. */
  readonly line: (name: string) => Promise<string | undefined>;
}

/** Takes over runs that have no host, abandons runs that another host took, and replicates the rest to the database. */
export class RunFailover {
  readonly #cluster: Cluster;
  readonly #local: FailoverCallbacks;
  readonly #seen = new Map<string, { readonly looks: number; readonly sinceMs: number }>();
  readonly #avoidedMs = new Map<string, number>();
  readonly #taking = new Set<string>();
  #syncing: Promise<void> | undefined;
  #syncMs = 0;
  #lineMs = 0;
  #isFailing = false;
  #isProbingPeers = false;
  readonly #partition = new PartitionDetector();

  readonly #takes: boolean;

  /** @param takes whether to take over other hosts' runs; false for a host that serves a single run */
  constructor(cluster: Cluster, local: FailoverCallbacks, takes: boolean) {
    this.#cluster = cluster;
    this.#local = local;
    this.#takes = takes;
  }

  /** Called once a second with the latest snapshot. */
  see(snapshot: ClusterSnapshot): void {
    const { host, mostRuns, load, disk, options } = this.#cluster;
    const nowMs = performance.now();
    const held = new Map([...this.#cluster.held.values()].map(({ given }) => [given.copy, given]));
    for (const run of lostRuns(snapshot, { held })) this.#lose(run, snapshot);
    for (const { name } of runsToRelease(this.#cluster.held.values(), snapshot.peers, disk.isFull))
      this.#local.fail(name, diskFullError(options.runs));
    for (const { name, hosting } of [...this.#cluster.held.values()])
      if (hosting.stage === 'live' && isStranded(snapshot.peers, host, name) && !this.#local.hasIslands(name))
        this.#local.fail(name, unreachableError());
    const free = unownedRuns(snapshot, { host, held });
    const gone = new Set(this.#seen.keys());
    for (const { copy } of free) {
      const before = this.#seen.get(copy) ?? { looks: 0, sinceMs: nowMs };
      this.#seen.set(copy, { ...before, looks: before.looks + 1 });
      gone.delete(copy);
    }
    for (const copy of gone) this.#seen.delete(copy);
    for (const [copy, untilMs] of this.#avoidedMs) if (untilMs <= nowMs) this.#avoidedMs.delete(copy);
    const chosen = runsToTake(snapshot, {
      host,
      held,
      load,
      mostRuns,
      taking: this.#taking.size,
      seen: new Map([...this.#seen].map(([copy, { looks }]) => [copy, looks])),
      avoided: new Set([...this.#taking, ...this.#avoidedMs.keys()]),
    });
    if (this.#takes) for (const run of chosen) void this.#take(run);
    if (nowMs - this.#syncMs >= SYNC_MS) void this.sync();
  }

  /**
   * Called once a second, even during a database outage. Abandons all runs if peers can reach the database and this
   * host cannot. The peers will take them over, and islands that stayed here would wait for merges that cannot be
   * committed.
   */
  async stepDown(): Promise<void> {
    const { held, peers, whyNotReady } = this.#cluster;
    if (whyNotReady === null) this.#partition.look(false, performance.now());
    if (this.#isProbingPeers || whyNotReady === null || held.size === 0) return;
    this.#isProbingPeers = true;
    const ready = await Promise.all(peers.map(isReady)).finally(() => {
      this.#isProbingPeers = false;
    });
    if (!this.#partition.look(ready.includes(true), performance.now()) || this.#cluster.whyNotReady === null) return;
    for (const [name, { hosting, given }] of [...held]) {
      if (hosting.stage === 'over') continue;
      this.#cluster.forget(name);
      // Do not take the run again until this host's previous coordinator for it has shut down.
      this.#avoid(given.copy, SHUTDOWN_GRACE_MS);
      const what = `The run ${name} is left to other hosts: ${whyNotReady} on this host, but they can reach it.`;
      this.#local.lose(
        name,
        new HelioError('HELIO-3006', what, 'Check the network between this host and its database.'),
      );
    }
  }

  /** Writes changes to the database. A failure is logged once and retried. */
  sync(): Promise<void> {
    this.#syncing ??= this.#sync().finally(() => {
      this.#syncing = undefined;
      this.#syncMs = performance.now();
    });
    return this.#syncing;
  }

  /**
   * Handles a run that failed on this host.
   * @returns whether the run was released to other hosts: the failure is specific to this host and a peer has capacity,
   * or the run needs a newer version or another blob store
   */
  failed(name: string, error: HelioError): boolean {
    const { held, peers, options, misfits } = this.#cluster;
    const run = held.get(name);
    const isHostSpecific = hasPeerCapacity(peers) && HOST_SPECIFIC_ERRORS.has(error.code);
    const isInOtherStore = misfits.isApart && error.code === 'HELIO-3001';
    if (run === undefined || !(isHostSpecific || isInOtherStore || needsNewerVersion(error))) return false;
    this.#avoid(run.given.copy, avoidMs(error));
    this.#cluster.forget(name);
    options.say(`${name} is left to another host: ${error.what}`);
    run
      .free()
      .catch((why: unknown) =>
        options.say(`${name} could not be released, so failover waits for its lease to expire: ${String(why)}`),
      );
    return true;
  }

  async #sync(): Promise<void> {
    const withLines = performance.now() - this.#lineMs >= LINE_MS;
    if (withLines) this.#lineMs = performance.now();
    let why: unknown;
    for (const held of [...this.#cluster.held.values()]) {
      const line = withLines || held.hasNews ? await this.#local.line(held.name).catch(() => undefined) : undefined;
      // One run's failure must not stop the others from being synced.
      await held.sync(line).catch((error: unknown) => {
        why ??= error;
      });
    }
    if (why !== undefined && !this.#isFailing)
      this.#cluster.options.say(`Could not replicate the run state that failover needs: ${String(why)}`);
    this.#isFailing = why !== undefined;
  }

  async #take(run: SharedRun): Promise<void> {
    const { options } = this.#cluster;
    this.#taking.add(run.copy);
    try {
      // The host exited while the run was being prepared, so its submission has already failed.
      if (run.hosting.stage === 'preparing') return await this.#cluster.drop(run);
      const held = await this.#cluster.take(run);
      if (held === undefined) return;
      if (isReportedFinished(held.folder)) return held.enter({ stage: 'over' });
      const nowMs = performance.now();
      const sinceMs = this.#seen.get(run.copy)?.sinceMs ?? nowMs;
      if (await this.#local.begin(held))
        options.say(
          `${run.name} lost its host: failed over to this host in ${((performance.now() - sinceMs) / 1000).toFixed(1)} s`,
        );
    } catch (error) {
      this.#avoid(run.copy, avoidMs(error));
      options.say(
        `${run.name} could not be resumed on this host: ${error instanceof HelioError ? error.message : String(error)}`,
      );
    } finally {
      this.#taking.delete(run.copy);
    }
  }

  #avoid(copy: string, forMs: number): void {
    this.#avoidedMs.set(copy, performance.now() + forMs);
  }

  #lose({ name, copy, host }: SharedRun, { peers }: ClusterSnapshot): void {
    const by = peers.find((peer) => peer.host === host)?.name ?? 'another host';
    this.#cluster.forget(name);
    // Let the local instance shut down before taking the run again.
    this.#avoid(copy, SHUTDOWN_GRACE_MS);
    this.#local.lose(
      name,
      new HelioError(
        'HELIO-3005',
        `The run ${name} was taken over by ${by}, because this host missed its heartbeats.`,
        'The run continues there, and its islands reconnect. No decision that this host made after the takeover was committed.',
      ),
    );
  }
}

const diskFullError = (runs: string): HelioError =>
  new HelioError(
    'HELIO-3002',
    `No space left on the disk of ${runs}.`,
    'Free some disk space. Until then, this host accepts no runs.',
  );

const unreachableError = (): HelioError =>
  new HelioError(
    'HELIO-4002',
    'Neither its islands nor the other hosts can reach this host.',
    "Check this host's firewall and --peer-address.",
  );

const needsNewerVersion = (error: unknown): boolean => error instanceof HelioError && error.code === 'HELIO-3007';

const avoidMs = (error: unknown): number => (needsNewerVersion(error) ? AVOID_NEWER_MS : AVOID_MS);
