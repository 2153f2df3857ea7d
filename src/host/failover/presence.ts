import { SCHEMA_VERSION } from '../../coordinator/store/migrations.ts';
import { BEAT_MS, type Heard, SilenceWatch } from './failure-detector.ts';
import { Statements } from './statements.ts';
import { type Ask, type Peer, runsUnderWay, type SharedRun, type Told, toldSchema } from './tables.ts';

/** A host whose main thread has done nothing for so long hangs: another is to take its runs. */
const HANGS_MS = 60_000;
/** Rows of hosts that were gone for longer are removed. */
const FORGET_S = 86_400;

/** What one look at the database shows. */
export interface Look {
  /** Hosts that are there, without this one. */
  readonly peers: readonly Peer[];
  /** Hosts that are gone. */
  readonly gone: readonly string[];
  /** Runs that are not over. */
  readonly runs: readonly SharedRun[];
  /** Whether a newer version has changed the tables that runs are kept in: they are for hosts of that version. */
  readonly isOutdated: boolean;
}

export interface PresenceOptions {
  readonly url: string;
  readonly host: string;
  readonly told: Told;
  /** Its only number changes as long as the main thread works. */
  readonly pulse: SharedArrayBuffer;
}

/** Shows the others that a host is there, once a second, and sees who else is. */
export class Presence {
  readonly #statements: Statements;
  readonly #host: string;
  readonly #pulse: Int32Array;
  readonly #onLook: (look: Look) => void;
  readonly #watch = new SilenceWatch();
  #told: Told;
  #felt = { pulse: 0, ms: performance.now() };
  #timer: NodeJS.Timeout | undefined;
  #isEnded = false;

  constructor({ url, host, told, pulse }: PresenceOptions, onLook: (look: Look) => void) {
    this.#statements = new Statements(url, `heliotrope host ${host}`);
    this.#host = host;
    this.#told = told;
    this.#pulse = new Int32Array(pulse);
    this.#onLook = onLook;
  }

  /** The first time by itself, so that what is wrong with the database is said. @throws the driver's error */
  async begin(): Promise<void> {
    await this.#beat();
    this.#later();
  }

  tell(told: Told): void {
    this.#told = told;
  }

  /** The others need not wait until it is gone. */
  async end(): Promise<void> {
    this.#isEnded = true;
    clearTimeout(this.#timer);
    await this.#statements.ask('DELETE FROM helio_hosts WHERE host = $1', [this.#host]).catch(() => {});
    await this.#statements.close();
  }

  #later(): void {
    this.#timer = setTimeout(() => {
      const work = this.#hangs() ? Promise.resolve() : this.#beat();
      // A database that is away is asked again: until then nobody is gone, and no run changes hands.
      void work.catch(() => {}).then(() => this.#isEnded || this.#later());
    }, BEAT_MS);
  }

  #hangs(): boolean {
    const nowMs = performance.now();
    const pulse = Atomics.load(this.#pulse, 0);
    if (pulse !== this.#felt.pulse) this.#felt = { pulse, ms: nowMs };
    return nowMs - this.#felt.ms > HANGS_MS;
  }

  async #beat(): Promise<void> {
    const ask: Ask = (sql, values) => this.#statements.ask(sql, values);
    const nowS = 'EXTRACT(EPOCH FROM clock_timestamp())::DOUBLE PRECISION';
    const [own] = await ask(
      `INSERT INTO helio_hosts (host, beat, session, told, beaten_s) VALUES ($1, 1, pg_backend_pid(), $2, ${nowS})
        ON CONFLICT (host) DO UPDATE SET beat = helio_hosts.beat + 1, session = EXCLUDED.session, told = EXCLUDED.told, beaten_s = EXCLUDED.beaten_s
        RETURNING (SELECT value FROM helio_meta WHERE name = 'schema') AS tables`,
      [this.#host, JSON.stringify(this.#told)],
    );
    // Before the hosts: whoever has a run is among them, or has ended since.
    const runs = await runsUnderWay(ask);
    const rows = await ask(
      `SELECT host, beat, told, beaten_s < ${nowS} - ${FORGET_S} AS is_old,
        EXISTS (SELECT 1 FROM pg_stat_activity WHERE pid = session) AS is_connected FROM helio_hosts WHERE host <> $1`,
      [this.#host],
    );
    const heard = rows.map(
      (row): Heard => ({
        host: String(row.host),
        beat: Number(row.beat),
        isConnected: row.is_connected === true,
      }),
    );
    const gone = this.#watch.look(heard, performance.now());
    const known = new Set(heard.map(({ host }) => host));
    // One that ended in good order has no row any more.
    const left = runs.flatMap(({ host }) => (host === '' || host === this.#host || known.has(host) ? [] : [host]));
    for (const { host, is_old } of rows)
      if (is_old === true && gone.has(String(host)))
        await ask('DELETE FROM helio_hosts WHERE host = $1', [host as string]);
    const peers = rows.flatMap(({ host, told }): Peer[] => {
      const { data } = toldSchema.safeParse(JSON.parse(String(told)));
      return data === undefined || gone.has(String(host)) ? [] : [{ host: String(host), ...data }];
    });
    const isOutdated = Number(own?.tables) > SCHEMA_VERSION;
    this.#onLook({ peers, gone: [...gone, ...new Set(left)], runs, isOutdated });
  }
}
