import type pg from 'pg';
import { foreignCode } from '../../util/foreign-errors.ts';
import { lazyPackage } from '../../util/lazy-package.ts';
import type { Row, Value } from './database.ts';
import { ResponseTimeoutError, within } from './retry.ts';

const driver = lazyPackage<typeof pg>('pg');

/**
 * One PostgreSQL connection. If it breaks, only its own queries fail. It has one caller at a time, every query has a
 * timeout, and a network error destroys it.
 *
 * Uses node-postgres, because postgres.js (3.4.9) crashes the process with an uncatchable error when a connection
 * closes inside a transaction.
 */
export class PostgresSession {
  readonly #client: pg.Client;
  readonly #onLost: () => void;
  #lost: Error | undefined;

  private constructor(client: pg.Client, onLost: () => void) {
    this.#client = client;
    this.#onLost = onLost;
    // An unhandled driver event would crash the process.
    client.on('error', (error) => this.#lose(error));
    client.on('end', () => this.#lose(new Error('the connection was closed')));
  }

  /** `name` is the `application_name`, unique to this process. `onLost` is called once if the connection breaks. */
  static async open(url: string, name: string, connectMs: number, onLost: () => void): Promise<PostgresSession> {
    // As in psql, `prefer` is the default: TLS if the server offers it. The driver has no such fallback.
    const mode =
      /[?&]sslmode=([\w-]+)/.exec(url)?.[1] ??
      process.env.PGSSLMODE ??
      (/[?&]ssl\w*=/.test(url) ? undefined : 'prefer');
    const connect = (sslmode: string | undefined): Promise<PostgresSession> => {
      const options =
        sslmode === undefined
          ? ''
          : `${url.includes('?') ? '&' : '?'}sslmode=${sslmode}${sslmode === 'no-verify' ? '' : '&uselibpqcompat=true'}`;
      return PostgresSession.#connect(url + options, name, connectMs, onLost);
    };
    if (mode !== 'prefer' && mode !== 'allow') return connect(mode);
    return connect('prefer').catch((error: unknown) =>
      foreignCode('postgres-tls', String(error)) === 'refused' ? connect('disable') : Promise.reject(error),
    );
  }

  static async #connect(url: string, name: string, connectMs: number, onLost: () => void): Promise<PostgresSession> {
    const client = new (driver().Client)({
      connectionString: url,
      keepAlive: true,
      keepAliveInitialDelayMillis: 10_000,
    });
    const session = new PostgresSession(client, onLost);
    try {
      await within(client.connect(), connectMs);
      const settings = [['application_name', name], ...SERVER_SIDE] as const;
      const calls = settings.map((_, i) => `set_config($${2 * i + 1}, $${2 * i + 2}, false)`);
      await session.query(`SELECT ${calls.join(', ')}`, settings.flat(), connectMs);
      return session;
    } catch (error) {
      session.destroy(error);
      throw error instanceof driver().DatabaseError ? error : session.#lost;
    }
  }

  get lost(): boolean {
    return this.#lost !== undefined;
  }

  /** @returns the rows and the command tag, which is ROLLBACK for a failed COMMIT */
  async query(
    sql: string,
    values: readonly Value[],
    answerMs: number,
  ): Promise<{ readonly rows: readonly Row[]; readonly command: string }> {
    if (this.#lost !== undefined) throw this.#lost;
    try {
      // A query without values uses the simple protocol; one with values uses the extended protocol.
      const asked = this.#client.query(values.length === 0 ? { text: sql } : { text: sql, values: [...values] });
      return await this.#withIdleTimeout(asked, answerMs);
    } catch (error) {
      if (error instanceof driver().DatabaseError) throw error;
      this.destroy(error);
      // Throws the original cause, which has an error code.
      throw this.#lost;
    }
  }

  /** Destroys the connection: the running transaction is rolled back, or its outcome is not known. */
  destroy(reason: unknown): void {
    this.#lose(reason instanceof Error ? reason : new Error(String(reason)));
    socketOf(this.#client).destroy();
  }

  async close(): Promise<void> {
    this.#lost ??= withCode(new Error('the connection was closed'));
    await within(this.#client.end(), 2_000).catch(() => {});
    socketOf(this.#client).destroy();
  }

  #lose(error: Error): void {
    if (this.#lost !== undefined) return;
    this.#lost = withCode(error);
    this.#onLost();
  }

  /** The timeout restarts whenever bytes arrive, so that a long response does not time out. */
  async #withIdleTimeout<T>(answer: Promise<T>, ms: number): Promise<T> {
    let bytes = socketOf(this.#client).bytesRead;
    for (;;) {
      try {
        return await within(answer, ms);
      } catch (error) {
        const now = socketOf(this.#client).bytesRead;
        if (!(error instanceof ResponseTimeoutError) || now === bytes) throw error;
        bytes = now;
      }
    }
  }
}

/** Server-side timeouts, so that the locks of a vanished client are released soon. */
const SERVER_SIDE = [
  ['statement_timeout', '60s'],
  ['lock_timeout', '10s'],
  ['idle_in_transaction_session_timeout', '15s'],
  ['tcp_keepalives_idle', '10'],
  ['tcp_keepalives_interval', '5'],
  ['tcp_keepalives_count', '3'],
] as const;

/** Adds a code to network errors, which the driver reports only as text. Authentication and TLS errors get none. */
function withCode(error: Error): Error {
  const { code } = error as NodeJS.ErrnoException;
  const final = foreignCode('node-postgres', error.message) === 'authentication-or-tls';
  return code !== undefined || final ? error : Object.assign(error, { code: 'ECONNRESET' });
}

/** The driver's socket is untyped, and is replaced when TLS starts. */
const socketOf = (client: pg.Client): { destroy(): void; readonly bytesRead: number } =>
  (client as unknown as { readonly connection: { readonly stream: { destroy(): void; readonly bytesRead: number } } })
    .connection.stream;
