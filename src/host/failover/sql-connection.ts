import type { Row, Value } from '../../coordinator/store/database.ts';
import { PostgresSession } from '../../coordinator/store/postgres-session.ts';
import { within } from '../../coordinator/store/retry.ts';

const CONNECT_TIMEOUT_MS = 5_000;
const QUERY_TIMEOUT_MS = 10_000;

/**
 * Runs independent SQL statements in sequence on the shared database, and reconnects when the connection is lost. The
 * caller decides whether to retry: a statement that failed may or may not have been executed.
 */
export class Statements {
  readonly #url: string;
  readonly #name: string;
  #session: PostgresSession | undefined;
  #last: Promise<unknown> = Promise.resolve();
  #isClosed = false;

  /** @param name the connection's application name in the database */
  constructor(url: string, name: string) {
    this.#url = url;
    this.#name = name;
  }

  /** @throws the driver's error or a network error */
  ask(sql: string, values: readonly Value[] = [], timeoutMs = QUERY_TIMEOUT_MS): Promise<readonly Row[]> {
    const mine = this.#last.then(async () => {
      if (this.#isClosed) throw new Error('the connection was closed');
      if (this.#session === undefined || this.#session.lost)
        this.#session = await PostgresSession.open(this.#url, this.#name, CONNECT_TIMEOUT_MS, () => {});
      return (await this.#session.query(sql, values, timeoutMs)).rows;
    });
    this.#last = mine.catch(() => {});
    return mine;
  }

  async close(): Promise<void> {
    await within(this.#last, QUERY_TIMEOUT_MS).catch(() => {});
    this.#isClosed = true;
    await this.#session?.close();
  }
}
