import { existsSync, realpathSync, statSync } from 'node:fs';
import path from 'node:path';
import { DatabaseSync, type StatementSync } from 'node:sqlite';
import { orUndefined } from '../../util/attempt.ts';
import { releaseReserve } from '../../util/disk-reserve.ts';
import { isDiskFull } from '../../util/disk-space.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { sqliteCode } from '../../util/sqlite-errors.ts';
import type { Database, Row, Transaction, Value } from './database.ts';
import { claim, type RunOwnership, takeRun } from './fencing.ts';

const BUSY_TIMEOUT_MS = 1_000;

const connections = new Map<string, DatabaseSync>();
/** This thread's databases by their real paths. Their exclusive locks keep out any other reader, such as a backup. */
export const openDatabases: ReadonlyMap<string, DatabaseSync> = connections;

/**
 * Opens a run's SQLite file with an exclusive lock. WAL with full sync makes each commit durable, and discards a torn
 * last record.
 *
 * @throws HelioError HELIO-3001 if the file is corrupt, HELIO-3005 if another process holds it
 */
export function openSqlite(file: string): Database & { readonly read: Transaction['query'] } {
  if (isTruncated(file)) throw truncated(file);
  let database: DatabaseSync;
  try {
    database = new DatabaseSync(file, { timeout: BUSY_TIMEOUT_MS });
    database.exec('PRAGMA locking_mode = EXCLUSIVE; PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL;');
    const [check] = database.prepare('PRAGMA quick_check(1)').all();
    if (check?.quick_check !== 'ok') throw damaged(file, `malformed: ${String(check?.quick_check)}`);
  } catch (error) {
    throw explain(error, file, 'open');
  }
  const realFile = orUndefined(() => realpathSync(file));
  if (realFile !== undefined) connections.set(realFile, database);
  const statements = new Map<string, StatementSync>();
  const prepared = (sql: string): StatementSync => {
    const known = statements.get(sql);
    if (known !== undefined) return known;
    const statement = database.prepare(sql.replaceAll('$', '?'));
    statements.set(sql, statement);
    return statement;
  };
  const transaction: Transaction = {
    query: async (sql: string, values: readonly Value[] = []): Promise<readonly Row[]> => prepared(sql).all(...values),
  };
  /** @returns whether a write that a full disk has refused may succeed now */
  const makeRoom = (isFirstTry: boolean): boolean => {
    const { dir, name } = path.parse(file);
    const writer = name === 'run' || name === 'market' ? name : 'people';
    if (!isFirstTry && !releaseReserve(path.dirname(dir), writer)) return false;
    // After a checkpoint, SQLite overwrites its log instead of extending it.
    orUndefined(() => database.exec('PRAGMA wal_checkpoint(RESTART)'));
    return true;
  };
  const atomically = async <T>(work: () => Promise<T>, isFirstTry = true): Promise<T> => {
    try {
      database.exec('BEGIN IMMEDIATE');
      const result = await work();
      database.exec('COMMIT');
      return result;
    } catch (error) {
      if (database.isTransaction) database.exec('ROLLBACK');
      if (isDiskFull(error) && makeRoom(isFirstTry)) return atomically(work, false);
      throw explain(error, file, 'write');
    }
  };
  // The file lock excludes other processes. Where locks do not work, as on some network file systems, the epoch does.
  const held: RunOwnership = {
    run: '',
    holder: `process ${process.pid}`,
    place: file,
    nowS: "unixepoch('subsec')",
    given: undefined,
  };
  let epoch: number | undefined;
  let committed = 0;
  return {
    place: file,
    async transact(work) {
      epoch ??= await atomically(() => takeRun(transaction, held, true));
      const mine = epoch;
      // A deleted file still accepts writes while it is open, and they would all be lost.
      if (file !== ':memory:' && !existsSync(file)) throw deleted(file);
      const number = committed + 1;
      const result = await atomically(async () => {
        if (!(await claim(transaction, held, mine, number)))
          throw new Error(`transaction ${number} is already committed`);
        return work(transaction);
      });
      committed = number;
      return result;
    },
    async read(sql, values) {
      return transaction.query(sql, values).catch((error: unknown) => {
        throw explain(error, file, 'read');
      });
    },
    async ping() {
      try {
        prepared('SELECT 1').all();
      } catch (error) {
        throw explain(error, file, 'read');
      }
    },
    async close() {
      if (realFile !== undefined && connections.get(realFile) === database) connections.delete(realFile);
      database.close();
    },
  };
}

/** Detects a truncated file. SQLite never leaves a database empty, but would treat an empty file as new. */
const isTruncated = (file: string): boolean => statSync(file, { throwIfNoEntry: false })?.size === 0;

const truncated = (file: string): HelioError =>
  new HelioError(
    'HELIO-3001',
    `The database ${file} is empty: its contents are lost.`,
    'Restore it from a copy. If it never held data, for example because the disk was full when it was created, delete it.',
  );

const deleted = (file: string): HelioError =>
  new HelioError(
    'HELIO-3001',
    `The database ${file} was deleted while it was in use.`,
    'Restore its folder from a copy and restart, or start a new run.',
  );

const damaged = (file: string, detail: string, options?: ErrorOptions): HelioError =>
  new HelioError(
    'HELIO-3001',
    `${file} is damaged, or is not a Heliotrope database (${detail}).`,
    'Restore it from a backup. `heliotrope runs import` restores a run, and `heliotrope community restore` a server. Nothing was changed.',
    options,
  );

function explain(error: unknown, file: string, doing: 'open' | 'read' | 'write'): HelioError {
  const code = sqliteCode(error);
  if (code === 'busy') {
    return new HelioError(
      'HELIO-3005',
      `The run's database ${file} is held by another process.`,
      'Wait for that process to exit, or stop it.',
      { cause: error },
    );
  }
  if (code === 'not-a-database' || code === 'corrupt') return damaged(file, (error as Error).message, { cause: error });
  if (isDiskFull(error)) return explainSystemError({ code: 'ENOSPC' }, `${doing} the run's database ${file}`);
  if (code === 'read-only') return explainSystemError({ code: 'EACCES' }, `${doing} the run's database ${file}`);
  return explainSystemError(error, `${doing} the run's database ${file}`);
}
