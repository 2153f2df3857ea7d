import { upgradeSnapshot } from '../../migrations/run-state.ts';
import { migrate } from '../../migrations/store-schema.ts';
import { HelioError } from '../../util/errors.ts';
import { FORMATS } from '../../util/stored-formats.ts';
import type { Event } from '../core/events.ts';
import type { RunSettings, RunState } from '../core/state.ts';
import { type Database, insertRows, type Row, StoreClosedError, type Transaction } from './database.ts';
import type { Bucket } from './downsample.ts';
import { blobsOfMerge, NO_BLOB } from './merge-log.ts';
import {
  indexReceipts,
  insertReceipts,
  type ListedReceipt,
  purgeReceipts,
  type ReceiptBatch,
  type SignedReceipt,
  selectReceipts,
  selectReceiptsAfter,
} from './receipts.ts';
import type {
  Checkpoint,
  CommittedMerge,
  History,
  LoggedEvent,
  MergeRecord,
  Pins,
  RestorePoint,
  RunStore,
  Snapshot,
  TelemetryBatch,
} from './run-store.ts';
import {
  insertBuckets,
  insertRecords,
  prune,
  type RecordQuery,
  type SeriesPoint,
  type SeriesQuery,
  type StoredRecord,
  selectRecords,
  selectSeries,
  selectUnfinished,
} from './series.ts';

/** Maximum events buffered while the database is unavailable. */
const MAX_PENDING = 1_000_000;

/** The checkpoint ID of the shutdown snapshot. */
const SUSPENDED = 'suspended';

/** Precedes a restore point's ID in the checkpoint table. */
const RESTORE = 'restore:';
const IS_RESTORE_POINT = `id LIKE '${RESTORE}%'`;

/** Pins and restore points are uncommitted checkpoint rows, which no release resumes from. They hold no events. */
const NOT_PINNED = `id NOT IN ('best', 'confirmed', 'earlier', 'candidate', 'optimizer', 'stream') AND NOT ${IS_RESTORE_POINT}`;

/** A {@link RunStore} on SQLite or PostgreSQL. Events are batched, so that many share one transaction and one fsync. */
export class SqlRunStore implements RunStore {
  readonly #database: Database;
  readonly #run: string;
  #seq: number;
  #records: number;
  #pending: LoggedEvent[] = [];
  /** The tail of the queue; transactions run one at a time. */
  #last: Promise<unknown> = Promise.resolve();
  #isClosed = false;

  private constructor(database: Database, run: string, { seq, records }: { seq: number; records: number }) {
    this.#database = database;
    this.#run = run;
    this.#seq = seq;
    this.#records = records;
  }

  /** Opens one of a database's runs by ID. Throws HELIO-3007 for a newer schema, HELIO-3001 for too old a one. */
  static async open(database: Database, run: string): Promise<SqlRunStore> {
    const counted = await database.transact(async (transaction) => {
      await migrate(transaction, database.place);
      await indexReceipts(transaction, run, database.dialect);
      const [row] = await transaction.query(
        `SELECT MAX(seq) AS seq FROM (SELECT seq FROM helio_events WHERE run = $1 UNION ALL
          SELECT seq FROM helio_checkpoints WHERE run = $1) AS all_seq`,
        [run],
      );
      const [newest] = await transaction.query('SELECT MAX(number) AS number FROM helio_records WHERE run = $1', [run]);
      return { seq: Number(row?.seq ?? 0), records: Number(newest?.number ?? 0) };
    });
    return new SqlRunStore(database, run, counted);
  }

  append(atMs: number, event: Event): number {
    if (this.#pending.length >= MAX_PENDING) {
      throw new HelioError(
        'HELIO-3006',
        `${MAX_PENDING} events are waiting to be written to the database ${this.#database.place}.`,
        'Check that the database is running, and resume the run.',
      );
    }
    this.#pending.push({ seq: ++this.#seq, atMs, event });
    return this.#seq;
  }

  flush(): Promise<void> {
    return this.#pending.length === 0 ? this.#last.then(() => {}) : this.#transact(async () => {});
  }

  beginSession(settings: RunSettings): Promise<void> {
    return this.#transact(async (transaction) => {
      await transaction.query(
        `INSERT INTO helio_sessions (run, number, seq, settings) VALUES
          ($1, (SELECT COALESCE(MAX(number), 0) + 1 FROM helio_sessions WHERE run = $1), $2, $3)`,
        [this.#run, this.#seq, JSON.stringify(settings)],
      );
    });
  }

  commitMerge(merge: CommittedMerge, receipts: ReceiptBatch = { signed: [] }): Promise<void> {
    return this.#transact(async (transaction) => {
      await insertMerge(transaction, this.#run, merge);
      await this.#insertReceipts(transaction, receipts);
    });
  }

  saveCheckpoint({ id, ...snapshot }: Snapshot & { readonly id: string }): Promise<void> {
    return this.#transact((transaction) =>
      insertCheckpoint(transaction, this.#run, { ...snapshot, id, islandsSaved: true, missing: [] }, false),
    );
  }

  saveSuspended(suspended: Omit<Snapshot, 'seq'>): Promise<void> {
    return this.#transact((transaction) => this.#insertSuspended(transaction, suspended));
  }

  #insertSuspended(transaction: Transaction, suspended: Omit<Snapshot, 'seq'>): Promise<void> {
    const snapshot = { ...suspended, id: SUSPENDED, seq: this.#seq, islandsSaved: false, missing: [] };
    return insertCheckpoint(transaction, this.#run, snapshot, true);
  }

  commitCheckpoint(id: string, keep: number, missing: readonly string[] = []): Promise<readonly string[]> {
    const run = this.#run;
    return this.#releasing(async (transaction) => {
      await transaction.query('UPDATE helio_checkpoints SET committed = 1, missing = $3 WHERE run = $1 AND id = $2', [
        run,
        id,
        JSON.stringify(missing),
      ]);
      await transaction.query(
        `DELETE FROM helio_checkpoints WHERE run = $1 AND ${NOT_PINNED} AND seq < (SELECT seq FROM helio_checkpoints WHERE run = $1 AND id = $2) AND id NOT IN
          (SELECT id FROM helio_checkpoints WHERE run = $1 AND committed = 1 AND islands_saved = 1 ORDER BY seq DESC LIMIT $3)`,
        [run, id, keep],
      );
      const [oldest] = await transaction.query(
        `SELECT MIN(seq) AS seq FROM helio_checkpoints WHERE run = $1 AND ${NOT_PINNED}`,
        [run],
      );
      const seq = Number(oldest?.seq ?? 0);
      await transaction.query('DELETE FROM helio_events WHERE run = $1 AND seq <= $2', [run, seq]);
      await transaction.query('DELETE FROM helio_merges WHERE run = $1 AND seq <= $2', [run, seq]);
      await transaction.query(
        `DELETE FROM helio_sessions WHERE run = $1 AND number <
          (SELECT MAX(number) FROM helio_sessions WHERE run = $1 AND seq <= $2)`,
        [run, seq],
      );
    });
  }

  pin<Id extends keyof Pins>(id: Id, pinned: Pins[Id] | undefined): Promise<readonly string[]> {
    const run = this.#run;
    return this.#transact(async (transaction) => {
      const replaced = await selectPinned(transaction, run, id);
      await replacePinned(transaction, run, id, pinned);
      if (replaced === undefined) return [];
      const after = new Set(await referred(transaction, run));
      return Object.values(replaced.blobs).filter((blob) => !after.has(blob));
    });
  }

  pinned<Id extends keyof Pins>(id: Id): Promise<Pins[Id] | undefined> {
    return this.#transact((transaction) => selectPinned(transaction, this.#run, id));
  }

  saveRestorePoint(id: string, point: RestorePoint): Promise<void> {
    return this.#transact((transaction) => replacePinned(transaction, this.#run, RESTORE + id, asPinned(point)));
  }

  restorePoint(id: string): Promise<RestorePoint | undefined> {
    return this.#transact((transaction) => selectRestorePoint(transaction, this.#run, id));
  }

  restorePointIds(): Promise<readonly string[]> {
    return this.#transact(async (transaction) => {
      const sql = `SELECT id FROM helio_checkpoints WHERE run = $1 AND ${IS_RESTORE_POINT}`;
      return (await transaction.query(sql, [this.#run])).map(({ id }) => String(id).slice(RESTORE.length));
    });
  }

  dropRestorePoint(id: string): Promise<readonly string[]> {
    return this.#releasing((transaction) => replacePinned(transaction, this.#run, RESTORE + id, undefined));
  }

  rollBack(id: string, snapshot: Omit<Snapshot, 'seq'>): Promise<readonly string[]> {
    const run = this.#run;
    return this.#releasing(async (transaction) => {
      const point = (await selectRestorePoint(transaction, run, id))!;
      const rowsWhere = (condition: string) =>
        transaction.query(`SELECT id, state FROM helio_checkpoints WHERE run = $1 AND ${condition}`, [run]);
      for (const row of await rowsWhere(NOT_PINNED))
        if (parse<RunState>(row, 'state').merges > point.progress.merges)
          await deleteRow(transaction, run, String(row.id));
      for (const row of await rowsWhere(IS_RESTORE_POINT))
        if (parse<RestorePoint>(row, 'state').progress.merges > point.progress.merges)
          await replacePinned(transaction, run, String(row.id), asPinned(point));
      await deleteRow(transaction, run, RESTORE + id);
      await deleteRow(transaction, run, 'candidate');
      await replacePinned(transaction, run, 'best', point.best);
      await replacePinned(transaction, run, 'optimizer', point.optimizer);
      await this.#insertSuspended(transaction, snapshot);
    });
  }

  /** Runs one transaction. @returns the blobs that it has left unreferenced */
  #releasing(work: (transaction: Transaction) => Promise<void>): Promise<readonly string[]> {
    return this.#transact(async (transaction) => {
      const before = await referred(transaction, this.#run);
      await work(transaction);
      const after = new Set(await referred(transaction, this.#run));
      return before.filter((blob) => !after.has(blob));
    });
  }

  history(): Promise<History> {
    return this.#transact((transaction) => selectHistory(transaction, this.#run));
  }

  checkpoints(): Promise<readonly Pick<Checkpoint, 'id' | 'blobs'>[]> {
    return this.#transact(async (transaction) => {
      const rows = await transaction.query(
        'SELECT id, blobs FROM helio_checkpoints WHERE run = $1 AND islands_saved = 1 ORDER BY seq DESC',
        [this.#run],
      );
      return rows.map((row) => ({ id: String(row.id), blobs: parse<Checkpoint['blobs']>(row, 'blobs') }));
    });
  }

  load({ checkpoint, events, merges, sessions }: History): Promise<void> {
    const run = this.#run;
    return this.#transact(async (transaction) => {
      if (checkpoint !== undefined) await insertCheckpoint(transaction, run, checkpoint, true);
      await insert(transaction, run, events);
      for (const merge of merges) await insertMerge(transaction, run, merge);
      for (const [number, { seq, settings }] of sessions.entries()) {
        await transaction.query('INSERT INTO helio_sessions (run, number, seq, settings) VALUES ($1, $2, $3, $4)', [
          run,
          number + 1,
          seq,
          JSON.stringify(settings),
        ]);
      }
      this.#seq = events.at(-1)?.seq ?? checkpoint?.seq ?? 0;
    });
  }

  truncate(seq: number): Promise<void> {
    return this.#transact(async (transaction) => {
      await transaction.query('DELETE FROM helio_events WHERE run = $1 AND seq > $2', [this.#run, seq]);
      this.#seq = seq;
    });
  }

  addReceipts(signed: readonly SignedReceipt[], purgeAtS?: number): Promise<void> {
    return this.#transact((transaction) => this.#insertReceipts(transaction, { signed, purgeAtS }));
  }

  async #insertReceipts(transaction: Transaction, { signed, purgeAtS }: ReceiptBatch): Promise<void> {
    await insertReceipts(transaction, this.#run, signed);
    if (purgeAtS !== undefined) await purgeReceipts(transaction, this.#run, purgeAtS);
  }

  receipts(island: string | null, skip = 0, from?: number): Promise<readonly ListedReceipt[]> {
    return this.#transact((transaction) => selectReceipts(transaction, this.#run, island, skip, from));
  }

  async *allReceipts(): AsyncIterable<readonly SignedReceipt[]> {
    let after: Awaited<ReturnType<typeof selectReceiptsAfter>>['end'];
    do {
      const from = after;
      const page = await this.#transact((transaction) => selectReceiptsAfter(transaction, this.#run, from));
      yield page.receipts;
      after = page.end;
    } while (after !== undefined);
  }

  keep({ records, buckets, pruneAtS }: TelemetryBatch): Promise<void> {
    const number = this.#records + 1;
    this.#records += records.length;
    return this.#transact(async (transaction) => {
      await insertRecords(transaction, this.#run, records, number);
      await insertBuckets(transaction, this.#run, buckets);
      if (pruneAtS !== undefined) await prune(transaction, this.#run, pruneAtS);
    });
  }

  records(query: RecordQuery): Promise<readonly StoredRecord[]> {
    return this.#transact((transaction) => selectRecords(transaction, this.#run, query));
  }

  series(query: SeriesQuery): Promise<readonly SeriesPoint[]> {
    return this.#transact((transaction) => selectSeries(transaction, this.#run, query));
  }

  unfinishedSeries(nowS: number): Promise<readonly Bucket[]> {
    return this.#transact((transaction) => selectUnfinished(transaction, this.#run, nowS));
  }

  blobs(): Promise<readonly string[]> {
    return this.#transact((transaction) => referred(transaction, this.#run));
  }

  ping(): Promise<void> {
    return this.#database.ping();
  }

  async close(): Promise<void> {
    const flushed = this.flush();
    // Set before the wait, so that no transaction is still running when the database closes.
    this.#isClosed = true;
    try {
      await flushed;
    } finally {
      await this.#database.close();
    }
  }

  /** Runs one transaction that writes all buffered events, and then does `work`. */
  #transact<T>(work: (transaction: Transaction) => Promise<T>): Promise<T> {
    if (this.#isClosed) return Promise.reject(new StoreClosedError());
    const mine = this.#last.then(async () => {
      const events = this.#pending;
      this.#pending = [];
      return this.#database.transact(async (transaction) => {
        await insert(transaction, this.#run, events);
        return work(transaction);
      });
    });
    this.#last = mine;
    // A failure reaches this caller and all later ones, so it must not also be reported as an unhandled rejection.
    mine.catch(() => {});
    return mine;
  }
}

export async function selectHistory(transaction: Transaction, run: string): Promise<History> {
  const [row] = await transaction.query(
    `SELECT id, seq, state, blobs, islands_saved, missing FROM helio_checkpoints WHERE run = $1 AND committed = 1
      ORDER BY seq DESC, id DESC LIMIT 1`,
    [run],
  );
  const checkpoint = row === undefined ? undefined : checkpointOf(row);
  const since = checkpoint?.seq ?? 0;
  const events = await transaction.query(
    'SELECT seq, at_ms, event FROM helio_events WHERE run = $1 AND seq > $2 ORDER BY seq',
    [run, since],
  );
  const merges = await transaction.query(
    'SELECT seq, fragment, version, blob, what FROM helio_merges WHERE run = $1 AND seq > $2 ORDER BY seq, fragment',
    [run, since],
  );
  const sessions = await transaction.query('SELECT seq, settings FROM helio_sessions WHERE run = $1 ORDER BY number', [
    run,
  ]);
  return {
    checkpoint,
    events: events.map((e) => ({ seq: Number(e.seq), atMs: Number(e.at_ms), event: parse<Event>(e, 'event') })),
    merges: merges.map((m) => ({
      seq: Number(m.seq),
      fragment: Number(m.fragment),
      version: Number(m.version),
      blob: String(m.blob),
      what: m.what === null ? null : parse<MergeRecord>(m, 'what'),
    })),
    sessions: sessions.map((s) => ({ seq: Number(s.seq), settings: parse<RunSettings>(s, 'settings') })),
  };
}

async function insert(transaction: Transaction, run: string, events: readonly LoggedEvent[]): Promise<void> {
  const rows = events.map(({ seq, atMs, event }) => [run, seq, atMs, JSON.stringify(event)]);
  await insertRows(transaction, 'INSERT INTO helio_events (run, seq, at_ms, event)', rows);
}

async function insertMerge(
  transaction: Transaction,
  run: string,
  { seq, fragment, version, blob, what }: CommittedMerge,
): Promise<void> {
  await transaction.query(
    'INSERT INTO helio_merges (run, seq, fragment, version, blob, what) VALUES ($1, $2, $3, $4, $5, $6)',
    [run, seq, fragment, version, blob, what === null ? null : JSON.stringify(what)],
  );
}

async function insertCheckpoint(
  transaction: Transaction,
  run: string,
  { id, seq, state, blobs, islandsSaved, missing }: Checkpoint,
  committed: boolean,
): Promise<void> {
  await deleteRow(transaction, run, id);
  await transaction.query(
    `INSERT INTO helio_checkpoints (run, id, seq, state, blobs, committed, islands_saved, missing)
      VALUES ($1, $2, $3, $4, $5, $6, $7, $8)`,
    [
      run,
      id,
      seq,
      JSON.stringify({ format: FORMATS.runState, ...state }),
      JSON.stringify(blobs),
      committed ? 1 : 0,
      islandsSaved ? 1 : 0,
      JSON.stringify(missing),
    ],
  );
}

async function deleteRow(transaction: Transaction, run: string, id: string): Promise<void> {
  await transaction.query('DELETE FROM helio_checkpoints WHERE run = $1 AND id = $2', [run, id]);
}

interface Pinned {
  readonly model: unknown;
  readonly blobs: Snapshot['blobs'];
}

async function replacePinned(
  transaction: Transaction,
  run: string,
  id: string,
  pinned: Pinned | undefined,
): Promise<void> {
  await deleteRow(transaction, run, id);
  if (pinned === undefined) return;
  await transaction.query(
    `INSERT INTO helio_checkpoints (run, id, seq, state, blobs, committed, islands_saved, missing)
      VALUES ($1, $2, 0, $3, $4, 0, 0, '[]')`,
    [run, id, JSON.stringify(pinned.model), JSON.stringify(pinned.blobs)],
  );
}

/** The row lists the blobs of the point's pins too, so that they outlive their replacement. */
function asPinned(point: RestorePoint): Pinned {
  const hashes = [point, point.best, point.optimizer].flatMap((part) => Object.values(part?.blobs ?? {}));
  return { model: point, blobs: Object.fromEntries(hashes.entries()) };
}

async function selectRestorePoint(
  transaction: Transaction,
  run: string,
  id: string,
): Promise<RestorePoint | undefined> {
  const [row] = await transaction.query('SELECT state FROM helio_checkpoints WHERE run = $1 AND id = $2', [
    run,
    RESTORE + id,
  ]);
  return row === undefined ? undefined : parse<RestorePoint>(row, 'state');
}

async function selectPinned<Id extends keyof Pins>(
  transaction: Transaction,
  run: string,
  id: Id,
): Promise<Pins[Id] | undefined> {
  const [row] = await transaction.query('SELECT state, blobs FROM helio_checkpoints WHERE run = $1 AND id = $2', [
    run,
    id,
  ]);
  return row === undefined ? undefined : ({ model: parse(row, 'state'), blobs: parse(row, 'blobs') } as Pins[Id]);
}

const checkpointOf = (row: Row): Checkpoint => ({
  id: String(row.id),
  seq: Number(row.seq),
  state: upgradeSnapshot(parse(row, 'state')),
  blobs: parse<Record<string, string>>(row, 'blobs'),
  islandsSaved: Number(row.islands_saved) === 1,
  missing: parse<readonly string[]>(row, 'missing'),
});

async function referred(transaction: Transaction, run: string): Promise<readonly string[]> {
  const merges = await transaction.query(
    'SELECT blob, CASE WHEN blob = $2 THEN what END AS what FROM helio_merges WHERE run = $1',
    [run, NO_BLOB],
  );
  const logged = merges.flatMap((row) =>
    blobsOfMerge(String(row.blob), row.what === null ? undefined : parse<MergeRecord>(row, 'what').log),
  );
  const checkpoints = await transaction.query('SELECT blobs FROM helio_checkpoints WHERE run = $1', [run]);
  const parts = checkpoints.flatMap((row) => Object.values(parse<Record<string, string>>(row, 'blobs')));
  return [...new Set([...logged, ...parts])];
}

const parse = <T>(row: Row, column: string): T => JSON.parse(String(row[column])) as T;
