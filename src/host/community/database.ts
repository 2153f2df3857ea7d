import { chmodSync } from 'node:fs';
import path from 'node:path';
import { openSqlite } from '../../coordinator/store/sqlite.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import type { SqlQuery } from '../failover/tables.ts';

/**
 * The tables of a community server, in SQLite or in the database of a cluster. Every statement stands alone, and
 * concurrent changes of a row are ordered by a compare-and-swap of its `version`.
 */
const TABLES = [
  'CREATE TABLE IF NOT EXISTS helio_community (name TEXT PRIMARY KEY, value TEXT NOT NULL)',
  'CREATE TABLE IF NOT EXISTS helio_tenants (id TEXT PRIMARY KEY, name TEXT NOT NULL UNIQUE, version BIGINT NOT NULL, data TEXT NOT NULL)',
  `CREATE TABLE IF NOT EXISTS helio_credentials (id TEXT PRIMARY KEY, tenant TEXT NOT NULL, kind TEXT NOT NULL, name TEXT NOT NULL,
    sha256 TEXT NOT NULL UNIQUE, created_s BIGINT NOT NULL, expires_s BIGINT NOT NULL)`,
  'CREATE INDEX IF NOT EXISTS helio_credentials_by_tenant ON helio_credentials (tenant)',
  `CREATE TABLE IF NOT EXISTS helio_jobs (id TEXT PRIMARY KEY, tenant TEXT NOT NULL, request_key TEXT, created_ms BIGINT NOT NULL,
    stage TEXT NOT NULL, due_s BIGINT, version BIGINT NOT NULL, data TEXT NOT NULL, file TEXT NOT NULL)`,
  'CREATE INDEX IF NOT EXISTS helio_jobs_by_tenant ON helio_jobs (tenant, created_ms)',
  'CREATE INDEX IF NOT EXISTS helio_jobs_by_stage ON helio_jobs (stage)',
  'CREATE INDEX IF NOT EXISTS helio_jobs_by_due ON helio_jobs (due_s)',
  'CREATE TABLE IF NOT EXISTS helio_job_events (job TEXT NOT NULL, number BIGINT NOT NULL, event TEXT NOT NULL, PRIMARY KEY (job, number))',
  `CREATE TABLE IF NOT EXISTS helio_uploads (tenant TEXT NOT NULL, name TEXT NOT NULL, bytes BIGINT NOT NULL, modified_s BIGINT NOT NULL,
    sha256 TEXT NOT NULL, PRIMARY KEY (tenant, name))`,
];
const SCHEMA_VERSION = '1';

export interface CommunityDatabase {
  readonly ask: SqlQuery;
  close(): Promise<void>;
}

/**
 * @param shared the cluster's database; without it, a SQLite file in `folder` is used
 * @throws HelioError HELIO-3005 if another server uses the folder, HELIO-3007 if a newer version wrote the tables
 */
export async function openDatabase(folder: string, shared: SqlQuery | undefined): Promise<CommunityDatabase> {
  makeFolder(folder);
  chmodSync(folder, 0o700);
  const database = shared === undefined ? openFile(folder) : { ask: shared, close: async () => {} };
  try {
    // PostgreSQL's IF NOT EXISTS races with a concurrent CREATE TABLE.
    const lock = "SELECT pg_advisory_xact_lock(hashtextextended('heliotrope tables', 0))";
    for (const sql of shared === undefined ? TABLES : [[lock, ...TABLES].join(';\n')]) await database.ask(sql);
    const version = await setOnce(database.ask, 'schema', SCHEMA_VERSION);
    if (version === SCHEMA_VERSION) return database;
    throw new HelioError(
      'HELIO-3007',
      `The tables of this community have version ${version}, and this Heliotrope reads version ${SCHEMA_VERSION}.`,
      'Install the newer Heliotrope that wrote them.',
    );
  } catch (error) {
    await database.close();
    throw error;
  }
}

function openFile(folder: string): CommunityDatabase {
  const file = openSqlite(path.join(folder, 'community.sqlite'));
  let last: Promise<unknown> = Promise.resolve();
  const inTurn = <T>(work: () => Promise<T>): Promise<T> => {
    const result = last.then(work);
    last = result.catch(() => {});
    return result;
  };
  return {
    // A transaction is synced to the disk, which a read does not need.
    ask: (sql, values) =>
      inTurn(() => (sql.startsWith('SELECT') ? file.read(sql, values) : file.transact((tx) => tx.query(sql, values)))),
    close: () => inTurn(() => file.close()),
  };
}

/** Stores a value unless it is set already. @returns the stored value */
export async function setOnce(ask: SqlQuery, name: string, value: string): Promise<string> {
  await ask('INSERT INTO helio_community (name, value) VALUES ($1, $2) ON CONFLICT DO NOTHING', [name, value]);
  const [row] = await ask('SELECT value FROM helio_community WHERE name = $1', [name]);
  return String(row!.value);
}
