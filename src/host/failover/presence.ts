import { SCHEMA_VERSION } from '../../migrations/store-schema.ts';
import { HOST_HEARTBEAT_MS, HostFailureDetector, type HostHeartbeat } from './failure-detector.ts';
import { Statements } from './sql-connection.ts';
import { type HostInfo, type Peer, peerIn, type SharedRun, type SqlQuery, unfinishedRuns } from './tables.ts';

/** Heartbeats stop when the main thread has been blocked for this long, so that another host takes over. */
const HANG_TIMEOUT_MS = 60_000;
/** Rows of hosts that have been down for longer than this are deleted. */
const FORGET_S = 86_400;

/** The cluster's state from one poll of the database. */
export interface ClusterSnapshot {
  /** Live hosts, excluding this one. */
  readonly peers: readonly Peer[];
  /** Hosts that are down. */
  readonly gone: readonly string[];
  /** Unfinished runs. */
  readonly runs: readonly SharedRun[];
  /** Whether a newer version has migrated the run tables. If so, this host must not accept runs. */
  readonly isOutdated: boolean;
}

export interface PresenceOptions {
  readonly url: string;
  readonly host: string;
  readonly told: HostInfo;
  /** A counter that the main thread increments while its event loop is responsive. */
  readonly pulse: SharedArrayBuffer;
}

/** Writes this host's heartbeat to the database once a second, and polls those of its peers. */
export class Presence {
  readonly #statements: Statements;
  readonly #host: string;
  readonly #pulse: Int32Array;
  readonly #onSnapshot: (look: ClusterSnapshot) => void;
  readonly #detector = new HostFailureDetector();
  #info: HostInfo;
  #lastPulse = { pulse: 0, ms: performance.now() };
  #timer: NodeJS.Timeout | undefined;
  #isEnded = false;

  constructor({ url, host, told, pulse }: PresenceOptions, onSnapshot: (look: ClusterSnapshot) => void) {
    this.#statements = new Statements(url, `heliotrope host ${host}`);
    this.#host = host;
    this.#info = told;
    this.#pulse = new Int32Array(pulse);
    this.#onSnapshot = onSnapshot;
  }

  /** Awaits the first heartbeat so that database errors reach the caller. @throws the driver's error */
  async begin(): Promise<void> {
    await this.#beat();
    this.#schedule();
  }

  tell(told: HostInfo): void {
    this.#info = told;
  }

  /** Deletes this host's row, so that peers need not wait for the heartbeat timeout. */
  async end(): Promise<void> {
    this.#isEnded = true;
    clearTimeout(this.#timer);
    await this.#statements.ask('DELETE FROM helio_hosts WHERE host = $1', [this.#host]).catch(() => {});
    await this.#statements.close();
  }

  #schedule(): void {
    this.#timer = setTimeout(() => {
      const work = this.#isMainThreadHung() ? Promise.resolve() : this.#beat();
      // Errors are retried at the next heartbeat. During a database outage no host is declared down and no run moves.
      void work.catch(() => {}).then(() => this.#isEnded || this.#schedule());
    }, HOST_HEARTBEAT_MS);
  }

  #isMainThreadHung(): boolean {
    const nowMs = performance.now();
    const pulse = Atomics.load(this.#pulse, 0);
    if (pulse !== this.#lastPulse.pulse) this.#lastPulse = { pulse, ms: nowMs };
    return nowMs - this.#lastPulse.ms > HANG_TIMEOUT_MS;
  }

  async #beat(): Promise<void> {
    const ask: SqlQuery = (sql, values) => this.#statements.ask(sql, values);
    const nowS = 'EXTRACT(EPOCH FROM clock_timestamp())::DOUBLE PRECISION';
    const [own] = await ask(
      `INSERT INTO helio_hosts (host, beat, session, told, beaten_s) VALUES ($1, 1, pg_backend_pid(), $2, ${nowS})
        ON CONFLICT (host) DO UPDATE SET beat = helio_hosts.beat + 1, session = EXCLUDED.session, told = EXCLUDED.told, beaten_s = EXCLUDED.beaten_s
        RETURNING (SELECT value FROM helio_meta WHERE name = 'schema') AS tables`,
      [this.#host, JSON.stringify(this.#info)],
    );
    // Read runs before hosts, so that every owner is either in the host list or has exited since.
    const runs = await unfinishedRuns(ask);
    const rows = await ask(
      `SELECT host, beat, told, beaten_s < ${nowS} - ${FORGET_S} AS is_old,
        EXISTS (SELECT 1 FROM pg_stat_activity WHERE pid = session) AS is_connected FROM helio_hosts WHERE host <> $1`,
      [this.#host],
    );
    const heartbeats = rows.map(
      (row): HostHeartbeat => ({
        host: String(row.host),
        beat: Number(row.beat),
        isConnected: row.is_connected === true,
      }),
    );
    const gone = this.#detector.look(heartbeats, performance.now());
    const known = new Set(heartbeats.map(({ host }) => host));
    // A host that shut down cleanly has no row.
    const left = runs.flatMap(({ host }) => (host === '' || host === this.#host || known.has(host) ? [] : [host]));
    for (const { host, is_old } of rows)
      if (is_old === true && gone.has(String(host)))
        await ask('DELETE FROM helio_hosts WHERE host = $1', [host as string]);
    const peers = rows.flatMap((row) => peerIn(row) ?? []).filter(({ host }) => !gone.has(host));
    const isOutdated = Number(own?.tables) > SCHEMA_VERSION;
    this.#onSnapshot({ peers, gone: [...gone, ...new Set(left)], runs, isOutdated });
  }
}
