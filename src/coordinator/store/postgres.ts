import { randomBytes } from 'node:crypto';
import { hostname } from 'node:os';
import { HelioError } from '../../util/errors.ts';
import { foreignCode } from '../../util/foreign-errors.ts';
import { type Database, isHeld, type Row, type Transaction, type Value } from './database.ts';
import { claim, type RunAssignment, type RunOwnership, release, renew, takeRun } from './fencing.ts';
import type { PostgresSession } from './postgres-session.ts';
import { type Attempt, DEFAULT_RETRY, type RetryPolicy, within, withRetries } from './retry.ts';
import { CONNECT_MS, openReplacingStale, type SessionPool } from './session-pool.ts';

/** The retry limit for the first connection is short, since the address may be wrong. */
const OPEN_MS = 20_000;
/** How long to retry if another process owns the run: a killed coordinator's database session lingers for a moment. */
const HELD_MS = 2_000;
const RENEW_MS = 10_000;
const PING_MS = 4_000;

/** A run in a multi-host deployment, which uses its host's connection pool. */
export interface AssignedRun extends RunAssignment {
  readonly sessions: SessionPool;
}

/**
 * Opens a shared database and takes ownership of one run in it ({@link takeRun}).
 *
 * @param url postgres://user:password@host:port/database
 * @param given the run's assignment to this host, in a multi-host deployment
 * @throws HelioError HELIO-3006 if the database is unreachable, HELIO-3005 if another process owns the run
 */
export async function openPostgres(
  url: string,
  run: string,
  retry: Partial<RetryPolicy> = {},
  given?: AssignedRun,
): Promise<Database> {
  const database = new PostgresDatabase(url, run, { ...DEFAULT_RETRY, ...retry }, given);
  await database.take();
  return database;
}

class PostgresDatabase implements Database {
  readonly place: string;
  readonly dialect = 'postgres';
  readonly #url: string;
  readonly #held: RunOwnership;
  readonly #retry: RetryPolicy;
  readonly #pool: SessionPool | undefined;
  /** A dedicated connection, used if there is no pool. */
  #session: PostgresSession | undefined;
  #epoch = 0;
  /** The number of the last transaction that is known to be committed. */
  #committed = 0;
  /** The fatal error after which this object accepts no more transactions. */
  #ended: HelioError | undefined;
  /** The tail of the queue; operations run one at a time. */
  #last: Promise<unknown> = Promise.resolve();
  #waiting = 0;
  #ping: Promise<void> | undefined;
  #renewal: NodeJS.Timeout | undefined;

  constructor(url: string, run: string, retry: RetryPolicy, given: AssignedRun | undefined) {
    const { host, pathname } = new URL(url);
    this.place = `postgres://${host}${pathname}`;
    this.#url = url;
    this.#retry = retry;
    this.#pool = given?.sessions;
    const holder = `process ${process.pid} on ${hostname()}#${randomBytes(8).toString('hex')}`;
    const nowS = 'EXTRACT(EPOCH FROM clock_timestamp())::DOUBLE PRECISION';
    this.#held = { run, holder, place: this.place, nowS, given };
  }

  async take(): Promise<void> {
    const retry = { ...this.#retry, forMs: Math.min(this.#retry.forMs, OPEN_MS) };
    const startMs = performance.now();
    const attempt = (leftMs: number): Promise<void> =>
      this.#using(leftMs, async (session) => {
        const alone = this.#pool === undefined && (await this.#lockSession(session));
        await this.#inTransaction(session, async (transaction) => {
          this.#epoch = await takeRun(transaction, this.#held, alone);
        });
      });
    // A killed process still owns the run until the database notices that its connection has closed.
    const whyRetry = (error: unknown): string | undefined => {
      const justHeld = isHeld(error) && performance.now() - startMs < HELD_MS;
      return justHeld ? 'the run is held' : retryReason(error);
    };
    try {
      await withRetries(this.#name, retry, ({ leftMs }) => attempt(leftMs), whyRetry);
    } catch (error) {
      await this.#session?.close();
      throw explainDatabase(error, this.place);
    }
    this.#renewLater(RENEW_MS);
  }

  transact<T>(work: (transaction: Transaction) => Promise<T>): Promise<T> {
    return this.#queued(() => this.#commitWithRetries(work));
  }

  ping(): Promise<void> {
    const ask = async (): Promise<void> => {
      if (this.#ended !== undefined) throw this.#ended;
      await this.#using(PING_MS, (session) => session.query('SELECT 1', [], PING_MS));
    };
    // Concurrent callers share one ping.
    this.#ping ??= within(this.#queued(ask), PING_MS)
      .catch((error: unknown) => {
        throw explainDatabase(error, this.place);
      })
      .finally(() => {
        this.#ping = undefined;
      });
    return this.#ping;
  }

  async close(): Promise<void> {
    clearTimeout(this.#renewal);
    await this.#queued(async () => {
      this.#ended ??= new HelioError('HELIO-3006', `The database ${this.place} was closed.`, 'Open it again.');
      if (this.#pool === undefined && this.#session?.lost !== false) return;
      // Releases the run, so that the next owner does not have to wait.
      await this.#using(2_000, (session) =>
        release({ query: this.#queryOn(session, 2_000) }, this.#held, this.#epoch),
      ).catch(() => {});
      await this.#session?.close();
    });
  }

  get #name(): string {
    return `The database ${this.place}`;
  }

  #queued<T>(work: () => Promise<T>): Promise<T> {
    this.#waiting++;
    const mine = this.#last.then(work).finally(() => this.#waiting--);
    this.#last = mine.catch(() => {});
    return mine;
  }

  async #commitWithRetries<T>(work: (transaction: Transaction) => Promise<T>): Promise<T> {
    if (this.#ended !== undefined) throw this.#ended;
    const number = this.#committed + 1;
    /** The result of `work` in an attempt whose COMMIT got no response. */
    let inDoubt: { readonly value: T } | undefined;
    const inSession = (session: PostgresSession): Promise<T> =>
      this.#inTransaction(session, async (transaction) => {
        const next = await claim(transaction, this.#held, this.#epoch, number);
        if (!next && inDoubt !== undefined) return inDoubt.value;
        if (!next)
          throw new Error(`transaction ${number} of epoch ${this.#epoch} is committed, but this process never sent it`);
        // This transaction holds the row lock, so no earlier attempt can still commit.
        inDoubt = undefined;
        const value = await work(transaction);
        inDoubt = { value };
        return value;
      });
    const attempt = ({ leftMs }: Attempt): Promise<T> => this.#using(leftMs, inSession);
    try {
      const value = await withRetries(this.#name, this.#retry, attempt, retryReason);
      this.#committed = number;
      return value;
    } catch (error) {
      const reason = explainDatabase(error, this.place);
      // The database's state is unknown, so further writes are unsafe. Resuming the run reads the actual state.
      if (isHeld(error) || inDoubt !== undefined) this.#ended = reason;
      throw reason;
    }
  }

  async #inTransaction<T>(session: PostgresSession, work: (transaction: Transaction) => Promise<T>): Promise<T> {
    const query = this.#queryOn(session);
    await query('BEGIN');
    try {
      const result = await work({ query });
      const { command } = await session.query('COMMIT', [], this.#retry.answerMs);
      if (command !== 'COMMIT') throw new Error(`COMMIT was answered with ${command}`);
      return result;
    } catch (error) {
      if (!session.lost) await query('ROLLBACK').catch((failed: unknown) => session.destroy(failed));
      throw error;
    }
  }

  #queryOn(session: PostgresSession, answerMs = this.#retry.answerMs) {
    return async (sql: string, values: readonly Value[] = []): Promise<readonly Row[]> =>
      (await session.query(sql, values, answerMs)).rows;
  }

  async #using<T>(leftMs: number, work: (session: PostgresSession) => Promise<T>): Promise<T> {
    const connectMs = Math.min(CONNECT_MS, leftMs);
    return this.#pool === undefined ? work(await this.#connected(connectMs)) : this.#pool.use(connectMs, work);
  }

  async #connected(connectMs: number): Promise<PostgresSession> {
    if (this.#session !== undefined && !this.#session.lost) return this.#session;
    // `application_name` is limited to 63 bytes, so only the random suffix is used.
    const name = `heliotrope ${this.#held.holder.replace(/^.*#/, '')}`;
    this.#session = await openReplacingStale(this.#url, name, connectMs, () => this.#renewLater(500));
    if (this.#epoch > 0) await this.#lockSession(this.#session);
    return this.#session;
  }

  /**
   * Takes an advisory lock that ends with the session, so that a successor can detect a killed process quickly.
   * Correctness does not depend on it, as any lost connection drops it.
   */
  async #lockSession(session: PostgresSession): Promise<boolean> {
    const lock = 'SELECT pg_try_advisory_lock(hashtextextended($1, 0)) AS held';
    const [row] = await this.#queryOn(session)(lock, [`heliotrope ${this.#held.run}`]);
    return row?.held === true;
  }

  /** Schedules the next renewal of ownership, reconnecting if needed. */
  #renewLater(ms: number): void {
    clearTimeout(this.#renewal);
    if (this.#ended !== undefined || this.#epoch === 0) return;
    this.#renewal = setTimeout(() => {
      this.#renewLater(RENEW_MS);
      // Skips the renewal if transactions are queued: each renews ownership itself, and must not be delayed.
      if (this.#waiting > 0) return;
      this.#queued(async () => {
        await this.#using(CONNECT_MS, (session) =>
          renew({ query: this.#queryOn(session, CONNECT_MS) }, this.#held, this.#epoch),
        );
      }).catch((error: unknown) => {
        // An outage is handled by the next transaction's retries.
        if (isHeld(error)) this.#ended = explainDatabase(error, this.place);
      });
    }, ms).unref();
  }
}

/** Network error codes, and SQLSTATEs for connections, resources, a full disk, shutdown, locks and standbys. */
const RETRYABLE = /^(E[A-Z]+|08...|53[013]00|57...|40001|40P01|55P03|25006|25P0[234])$/;
const FINAL = new Set(['ENOTFOUND', 'EACCES', 'ENOENT']);

/** Why an error is worth retrying, or undefined. Transactions are numbered, so a retry is always safe. */
function retryReason(error: unknown): string | undefined {
  if (error instanceof HelioError) return undefined;
  const { code, constraint, errors } = (error ?? {}) as {
    readonly code?: unknown;
    readonly constraint?: string;
    readonly errors?: readonly unknown[];
  };
  // `CREATE TABLE IF NOT EXISTS` can fail when two processes create the same table concurrently.
  const sameTables = (code === '23505' && /^pg_/.test(constraint ?? '')) || code === '42P07' || code === '42710';
  if (!sameTables && (FINAL.has(String(code)) || !RETRYABLE.test(String(code)))) return undefined;
  const [first] = errors ?? [];
  return messageOf(first ?? error);
}

const messageOf = (error: unknown): string => {
  if (!(error instanceof Error)) return String(error);
  // If several addresses were tried, the `AggregateError` has no message.
  const [first] = error instanceof AggregateError ? error.errors : [];
  return error.message || String((first as Error | undefined)?.message ?? error.name);
};

export function explainDatabase(error: unknown, place: string): HelioError {
  if (error instanceof HelioError) return error;
  return new HelioError(
    'HELIO-3006',
    `The database ${place} cannot be used: ${messageOf(error)}.`,
    foreignCode('postgres-advice', messageOf(error)) === 'tls'
      ? "Name the server's certificate authority in the URL: ?sslmode=verify-full&sslrootcert=FILE."
      : 'Check its address, name and password, and that it is running. Committed data is safe.',
    { cause: error },
  );
}
