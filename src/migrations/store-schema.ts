import type { Transaction } from '../coordinator/store/database.ts';
import { RECEIPTS_TABLE } from '../coordinator/store/receipts.ts';
import { HelioError } from '../util/errors.ts';

/** The run's history: one row per merge, evaluation, phase change, protocol error by an island, and so on. */
export const RECORDS_TABLE = `CREATE TABLE IF NOT EXISTS helio_records (run TEXT NOT NULL, number BIGINT NOT NULL, kind TEXT NOT NULL,
  at_s DOUBLE PRECISION NOT NULL, record TEXT NOT NULL, PRIMARY KEY (run, kind, number))`;

/**
 * Time series: one row per island, resolution and bucket start (Unix time). `points` holds all metrics as JSON,
 * {METRIC: [count, min, max, sum, last]}. The island '' stands for the whole run.
 */
export const SERIES_TABLE = `CREATE TABLE IF NOT EXISTS helio_series (run TEXT NOT NULL, resolution_s BIGINT NOT NULL, bucket_s BIGINT NOT NULL,
  island TEXT NOT NULL, points TEXT NOT NULL, PRIMARY KEY (run, resolution_s, bucket_s, island))`;

/**
 * Schema migrations from the oldest supported version, applied in one transaction when a store is opened. They only add
 * tables and columns with defaults, because coordinators of the previous version may still write to the same database.
 * A released migration never changes.
 */
const STEPS: readonly { readonly version: number; readonly statements: readonly string[] }[] = [
  {
    version: 3,
    statements: [
      `CREATE TABLE IF NOT EXISTS helio_events (run TEXT NOT NULL, seq BIGINT NOT NULL, at_ms DOUBLE PRECISION NOT NULL,
        event TEXT NOT NULL, PRIMARY KEY (run, seq))`,
      `CREATE TABLE IF NOT EXISTS helio_merges (run TEXT NOT NULL, seq BIGINT NOT NULL, fragment BIGINT NOT NULL, version BIGINT NOT NULL,
        blob TEXT NOT NULL, PRIMARY KEY (run, fragment, version))`,
      `CREATE TABLE IF NOT EXISTS helio_sessions (run TEXT NOT NULL, number BIGINT NOT NULL, seq BIGINT NOT NULL, settings TEXT NOT NULL,
        PRIMARY KEY (run, number))`,
      `CREATE TABLE IF NOT EXISTS helio_checkpoints (run TEXT NOT NULL, id TEXT NOT NULL, seq BIGINT NOT NULL, state TEXT NOT NULL,
        blobs TEXT NOT NULL, committed BIGINT NOT NULL, PRIMARY KEY (run, id))`,
    ],
  },
  {
    version: 4,
    statements: [
      RECEIPTS_TABLE,
      // The merge record as JSON; null in rows from schema 3.
      'ALTER TABLE helio_merges ADD COLUMN what TEXT',
      // `islands_saved` is 0 for a coordinator-only snapshot. `missing` lists the islands that did not save, as JSON.
      'ALTER TABLE helio_checkpoints ADD COLUMN islands_saved BIGINT NOT NULL DEFAULT 1',
      "ALTER TABLE helio_checkpoints ADD COLUMN missing TEXT NOT NULL DEFAULT '[]'",
      RECORDS_TABLE,
      SERIES_TABLE,
    ],
  },
];

const OLDEST = STEPS[0]!.version;
export const SCHEMA_VERSION = STEPS.at(-1)!.version;

/** Holds the schema version under the name `schema`. */
export const META_TABLE = 'CREATE TABLE IF NOT EXISTS helio_meta (name TEXT PRIMARY KEY, value TEXT NOT NULL)';

/** Creates or migrates the tables atomically. Throws HELIO-3007 for a newer schema, HELIO-3001 for too old a one. */
export async function migrate(transaction: Transaction, place: string): Promise<void> {
  await transaction.query(META_TABLE);
  await transaction.query("INSERT INTO helio_meta (name, value) VALUES ('schema', '0') ON CONFLICT DO NOTHING");
  // Locks the row, so that concurrent processes wait here and then find the migration done.
  await transaction.query("UPDATE helio_meta SET value = value WHERE name = 'schema'");
  const [row] = await transaction.query("SELECT value FROM helio_meta WHERE name = 'schema'");
  const version = Number(row?.value);
  if (version === SCHEMA_VERSION) return;
  if (version !== 0 && !(version >= OLDEST && version < SCHEMA_VERSION))
    throw new HelioError(
      version > SCHEMA_VERSION ? 'HELIO-3007' : 'HELIO-3001',
      `The store ${place} has version ${String(row?.value)}, and this Heliotrope reads versions ${OLDEST} to ${SCHEMA_VERSION}.`,
      version > SCHEMA_VERSION
        ? 'Install the newer Heliotrope that wrote it. Nothing was changed.'
        : 'Resume with the version of Heliotrope that wrote it, or start a new run. Nothing was changed.',
    );
  for (const step of STEPS.filter((each) => each.version > version))
    for (const statement of step.statements) await transaction.query(statement);
  await transaction.query("UPDATE helio_meta SET value = $1 WHERE name = 'schema'", [String(SCHEMA_VERSION)]);
}
