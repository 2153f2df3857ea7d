import { type Database, insertRows, type Row, type Transaction } from '../../coordinator/store/database.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import {
  type ChainHead,
  type JournalRecord,
  NO_RECORDS,
  readRecord,
  type StoredJournalRecord,
} from '../core/ledger/journal.ts';
import type { CommandResult } from '../core/market.ts';
import { type MarketChange, TABLES as TABLE_NAMES } from '../core/model/state.ts';

/**
 * Persistence of a market: its current rows and its complete journal. A command's effects are written in one
 * transaction, so a crash cannot separate a lease from its payment. Concurrent commands share a transaction (group
 * commit).
 */
const TABLES = [
  `CREATE TABLE IF NOT EXISTS helio_market_rows (market TEXT NOT NULL, kind TEXT NOT NULL, id TEXT NOT NULL, value TEXT NOT NULL,
    PRIMARY KEY (market, kind, id))`,
  `CREATE TABLE IF NOT EXISTS helio_market_journal (market TEXT NOT NULL, number BIGINT NOT NULL, text TEXT NOT NULL,
    content_hash TEXT NOT NULL, hash TEXT NOT NULL, PRIMARY KEY (market, number))`,
  // An index of journal records by account.
  `CREATE TABLE IF NOT EXISTS helio_market_accounts (market TEXT NOT NULL, account TEXT NOT NULL, number BIGINT NOT NULL,
    PRIMARY KEY (market, account, number))`,
];
const VERSION = 1;

interface Waiting {
  readonly done: CommandResult;
  readonly resolve: () => void;
  readonly reject: (error: unknown) => void;
}

export class MarketStore {
  readonly #database: Database;
  readonly #market: string;
  #waiting: Waiting[] = [];
  #writing: Promise<void> | undefined;
  /** The write error that blocks all further writes, since they would depend on the lost one. */
  #failed: unknown;
  #isClosed = false;

  private constructor(database: Database, market: string) {
    this.#database = database;
    this.#market = market;
  }

  /** Opens one of a database's markets by name. Throws HELIO-3001 if a newer version wrote the store. */
  static async open(database: Database, market: string): Promise<MarketStore> {
    await database.transact((transaction) => prepare(transaction, database.place));
    return new MarketStore(database, market);
  }

  /** Loads the committed state, and enables writes again after a failure. */
  async load(): Promise<{ readonly rows: readonly MarketChange[]; readonly head: ChainHead }> {
    const loaded = await this.#read();
    this.#failed = undefined;
    return loaded;
  }

  #read(): Promise<{ readonly rows: readonly MarketChange[]; readonly head: ChainHead }> {
    return this.#select(async (transaction) => {
      const rows = await transaction.query('SELECT kind, id, value FROM helio_market_rows WHERE market = $1', [
        this.#market,
      ]);
      const [last] = await transaction.query(
        'SELECT number, hash FROM helio_market_journal WHERE market = $1 ORDER BY number DESC LIMIT 1',
        [this.#market],
      );
      return {
        rows: rows.map((row) => changeOf(row, this.#database.place)),
        head: last === undefined ? NO_RECORDS : { number: Number(last.number), hash: String(last.hash) },
      };
    });
  }

  /**
   * Persists a command's effects, in execution order. Resolves once they are durable.
   *
   * @throws HelioError if the write fails; all later writes then fail until `load` is called
   */
  write(done: CommandResult): Promise<void> {
    if (this.#failed !== undefined) return Promise.reject(this.#failed);
    if (done.record === undefined && done.changes.length === 0) return Promise.resolve();
    const written = new Promise<void>((resolve, reject) => this.#waiting.push({ done, resolve, reject }));
    this.#writing ??= this.#writeAll().finally(() => {
      this.#writing = undefined;
    });
    return written;
  }

  async #writeAll(): Promise<void> {
    while (this.#waiting.length > 0) {
      // Batch the commands of the same event loop turn.
      await new Promise(setImmediate);
      const batch = this.#waiting;
      this.#waiting = [];
      try {
        await this.#transact((transaction) =>
          insertAll(
            transaction,
            this.#market,
            batch.map(({ done }) => done),
          ),
        );
        for (const { resolve } of batch) resolve();
      } catch (error) {
        this.#failed = error;
        for (const { reject } of [...batch, ...this.#waiting]) reject(error);
        this.#waiting = [];
      }
    }
  }

  /** Records after the given number, oldest first. */
  journal(after: number, limit: number): Promise<readonly StoredJournalRecord[]> {
    return this.#transact(async (transaction) => {
      const rows = await transaction.query(
        `SELECT number, text, content_hash, hash FROM helio_market_journal WHERE market = $1 AND number > $2
          ORDER BY number LIMIT ${limit}`,
        [this.#market, after],
      );
      return rows.map(recordOf);
    });
  }

  /** The records that involve an account, oldest first. */
  recordsOf(account: string): Promise<readonly JournalRecord[]> {
    return this.#transact(async (transaction) => {
      const rows = await transaction.query(
        `SELECT text FROM helio_market_journal WHERE market = $1 AND number IN
          (SELECT number FROM helio_market_accounts WHERE market = $2 AND account = $3) ORDER BY number`,
        [this.#market, this.#market, account],
      );
      return rows.map((row) => readRecord(String(row.text)));
    });
  }

  async close(): Promise<void> {
    await this.#writing;
    this.#isClosed = true;
    await this.#database.close();
  }

  /** The state is loaded again after a failed write, when another would fail too. */
  #select<T>(work: (transaction: Transaction) => Promise<T>): Promise<T> {
    const { read } = this.#database;
    return read === undefined || this.#isClosed ? this.#transact(work) : work({ query: read });
  }

  /** @throws HelioError HELIO-4002 after `close`: a stopping host still receives requests, and agents retry this code */
  async #transact<T>(work: (transaction: Transaction) => Promise<T>): Promise<T> {
    if (this.#isClosed) throw new HelioError('HELIO-4002', 'The market is shutting down.', 'Try again in a minute.');
    return this.#database.transact(work);
  }
}

/** @throws HelioError HELIO-3001 for an unreadable row; skipping it would give wrong balances */
function changeOf({ kind, id, value }: Row, place: string): MarketChange {
  const table = TABLE_NAMES.find((each) => each === kind);
  const row = rowOf(String(value));
  if (table !== undefined && row !== undefined) return { table, id: String(id), row };
  throw new HelioError(
    'HELIO-3001',
    `The market in ${place} has a row that cannot be read: ${String(kind)} ${String(id)}.`,
    'Install the newer Heliotrope that wrote it, or restore a backup. Nothing was changed.',
  );
}

function rowOf(text: string): object | undefined {
  return tryParseJson(text) as object | undefined;
}

const recordOf = (row: Row): StoredJournalRecord => ({
  number: Number(row.number),
  text: String(row.text),
  contentHash: String(row.content_hash),
  hash: String(row.hash),
});

async function prepare(transaction: Transaction, place: string): Promise<void> {
  await transaction.query('CREATE TABLE IF NOT EXISTS helio_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL)');
  await transaction.query("INSERT INTO helio_meta (name, value) VALUES ('market schema', $1) ON CONFLICT DO NOTHING", [
    String(VERSION),
  ]);
  const [row] = await transaction.query("SELECT value FROM helio_meta WHERE name = 'market schema'");
  if (Number(row?.value) !== VERSION)
    throw new HelioError(
      'HELIO-3001',
      `The market in ${place} has version ${String(row?.value)}, and this Heliotrope reads version ${VERSION}.`,
      'Install the newer Heliotrope that wrote it. Nothing was changed.',
    );
  for (const statement of TABLES) await transaction.query(statement);
}

async function insertAll(transaction: Transaction, market: string, batch: readonly CommandResult[]): Promise<void> {
  const records = batch.flatMap(({ record }) => record ?? []);
  await insertRows(
    transaction,
    'INSERT INTO helio_market_journal (market, number, text, content_hash, hash)',
    records.map(({ number, text, contentHash, hash }) => [market, number, text, contentHash, hash]),
  );
  const named = records.flatMap(({ number, text }) => accountsIn(text!).map((account) => [market, account, number]));
  await insertRows(transaction, 'INSERT INTO helio_market_accounts (market, account, number)', named);
  // Write only the last state of each row.
  const last = new Map(batch.flatMap(({ changes }) => changes.map((each) => [`${each.table} ${each.id}`, each])));
  const kept = [...last.values()].filter(({ row }) => row !== undefined);
  await insertRows(
    transaction,
    'INSERT INTO helio_market_rows (market, kind, id, value)',
    kept.map(({ table, id, row }) => [market, table, id, JSON.stringify(row)]),
    'ON CONFLICT (market, kind, id) DO UPDATE SET value = excluded.value',
  );
  for (const { table, id, row } of last.values())
    if (row === undefined)
      await transaction.query('DELETE FROM helio_market_rows WHERE market = $1 AND kind = $2 AND id = $3', [
        market,
        table,
        id,
      ]);
}

const accountsIn = (text: string): readonly string[] => [
  ...new Set(readRecord(text).entries.flatMap(({ from, to }) => [from, to])),
];
