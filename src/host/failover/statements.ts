import type { Row, Value } from '../../coordinator/store/database.ts';
import { PostgresSession } from '../../coordinator/store/postgres-session.ts';
import { within } from '../../coordinator/store/retry.ts';

/** Longest for a new connection, and for an answer. */
const CONNECT_MS = 5_000;
const ANSWER_MS = 10_000;

/**
 * A connection to the database that hosts share, for statements that each stand alone: one after the other, over a new connection where the last one was lost. Whoever asks
 * hears of a failure, and asks again when he sees fit: every statement may have been carried out, or not.
 */
export class Statements {
  readonly #url: string;
  readonly #name: string;
  #session: PostgresSession | undefined;
  #last: Promise<unknown> = Promise.resolve();
  #isClosed = false;

  /** @param name by which the database lists the connection */
  constructor(url: string, name: string) {
    this.#url = url;
    this.#name = name;
  }

  /** @throws the driver's error, or that of the line */
  ask(sql: string, values: readonly Value[] = [], answerMs = ANSWER_MS): Promise<readonly Row[]> {
    const mine = this.#last.then(async () => {
      if (this.#isClosed) throw new Error('the connection was closed');
      if (this.#session === undefined || this.#session.lost)
        this.#session = await PostgresSession.open(this.#url, this.#name, CONNECT_MS, () => {});
      return (await this.#session.query(sql, values, answerMs)).rows;
    });
    this.#last = mine.catch(() => {});
    return mine;
  }

  async close(): Promise<void> {
    await within(this.#last, ANSWER_MS).catch(() => {});
    this.#isClosed = true;
    await this.#session?.close();
  }
}
