import { z } from 'zod';
import { type Hosting, hostingSchema } from '../../coordinator/run-folder/hosting-file.ts';
import type { Row, Value } from '../../coordinator/store/database.ts';
import { META_TABLE } from '../../migrations/store-schema.ts';
import { MAX_STRANDED_RUNS } from './stranded-runs.ts';

/**
 * The tables that hosts share: live hosts, run ownership and replicated files. Every statement is independent and
 * idempotent. Ownership changes by a single compare-and-swap UPDATE that increments the run's term, which the run's
 * store uses as a fencing token.
 */

export type SqlQuery = (sql: string, values?: readonly Value[]) => Promise<readonly Row[]>;

/** One transaction. The lock is needed because PostgreSQL's IF NOT EXISTS races with a concurrent CREATE TABLE. */
const TABLES = `SELECT pg_advisory_xact_lock(hashtextextended('heliotrope tables', 0));
  ${META_TABLE};
  CREATE TABLE IF NOT EXISTS helio_hosts (host TEXT PRIMARY KEY, beat BIGINT NOT NULL, session BIGINT NOT NULL, told TEXT NOT NULL,
    beaten_s DOUBLE PRECISION NOT NULL);
  CREATE TABLE IF NOT EXISTS helio_runs (name TEXT PRIMARY KEY, copy TEXT NOT NULL, host TEXT NOT NULL, term BIGINT NOT NULL, hosting TEXT NOT NULL,
    line TEXT NOT NULL DEFAULT '');
  CREATE TABLE IF NOT EXISTS helio_files (copy TEXT NOT NULL, file TEXT NOT NULL, content TEXT NOT NULL, PRIMARY KEY (copy, file))`;

export const makeTables = async (ask: SqlQuery): Promise<void> => void (await ask(TABLES));

export const hostInfoSchema = z.object({
  /** Human-readable process and machine name. */
  name: z.string().max(300),
  version: z.string().max(50),
  /** HOST:PORT addresses at which peers reach the host. */
  addresses: z.array(z.string().max(300)).max(64),
  /** Certificate fingerprint in hex, or null without TLS. */
  fingerprint: z.string().max(64).nullable(),
  /** URL of the host's blob store. Older versions omit it. */
  blobs: z.string().max(1_000).optional(),
  /** Current and maximum number of runs. */
  runs: z.int().min(0),
  mostRuns: z.int().min(0),
  /** Runs whose clients this host cannot proxy to their owner (`stranded-runs.ts`). Older versions omit it. */
  stranded: z.array(z.string().max(300)).max(MAX_STRANDED_RUNS).optional(),
});
export type HostInfo = z.output<typeof hostInfoSchema>;

export interface Peer extends HostInfo {
  readonly host: string;
}

/** Undefined for a row of `helio_hosts` that does not parse, which a newer version wrote. */
export function peerIn({ host, told }: Row): Peer | undefined {
  const { data } = hostInfoSchema.safeParse(JSON.parse(String(told)));
  return data && { host: String(host), ...data };
}

export const peerNamed = async (ask: SqlQuery, host: string): Promise<Peer | undefined> =>
  (await ask('SELECT host, told FROM helio_hosts WHERE host = $1', [host])).map(peerIn)[0];

export interface SharedRun {
  readonly name: string;
  /** Stable ID under which the run's files are stored. The name can change. */
  readonly copy: string;
  /** ID of the owning host, or empty if there is none. */
  readonly host: string;
  readonly term: number;
  readonly hosting: Hosting | { readonly stage: 'preparing' };
}

const sharedHosting = z.union([hostingSchema, z.object({ stage: z.literal('preparing') })]);

/** Skips rows that do not parse, which a newer version wrote. */
function runIn({ name, copy, host, term, hosting }: Row): readonly SharedRun[] {
  const { data } = sharedHosting.safeParse(JSON.parse(String(hosting)));
  if (data === undefined) return [];
  return [{ name: String(name), copy: String(copy), host: String(host), term: Number(term), hosting: data }];
}
const RUN = 'name, copy, host, term, hosting';
/** Reserved copy ID under which the tombstones of removed runs are stored. */
const REMOVED = 'removed';

/** Unfinished runs. Polled once a second. */
export const unfinishedRuns = async (ask: SqlQuery): Promise<readonly SharedRun[]> =>
  (await ask(`SELECT ${RUN} FROM helio_runs WHERE hosting NOT LIKE '{"stage":"over"%'`)).flatMap(runIn);

export const runNamed = async (ask: SqlQuery, name: string): Promise<SharedRun | undefined> =>
  (await ask(`SELECT ${RUN} FROM helio_runs WHERE name = $1`, [name])).flatMap(runIn)[0];

/** Inserts a run unless its name is taken. @returns whether this host now owns it */
export async function addRun(ask: SqlQuery, { name, copy, host }: Pick<SharedRun, 'name' | 'copy' | 'host'>) {
  const rows = await ask(
    `INSERT INTO helio_runs (name, copy, host, term, hosting) VALUES ($1, $2, $3, 1, '{"stage":"preparing"}')
      ON CONFLICT (name) DO UPDATE SET copy = helio_runs.copy WHERE helio_runs.copy = $2 RETURNING name`,
    [name, copy, host],
  );
  return rows.length > 0;
}

/** Renames a finished run so that a new run can use its name. */
export const renameRun = async (ask: SqlQuery, { name, copy }: SharedRun, to: string): Promise<void> =>
  void (await ask('UPDATE helio_runs SET name = $3 WHERE name = $1 AND copy = $2', [name, copy, to]));

/** Takes over a run from its previous owner. @returns the new term, or undefined if another host took the run first */
export async function takeRun(ask: SqlQuery, { copy, host, term }: SharedRun, by: string): Promise<number | undefined> {
  const [taken] = await ask(
    `UPDATE helio_runs SET host = $4, term = $3::BIGINT + 1
      WHERE copy = $1 AND ((host = $2 AND term = $3) OR (host = $4 AND term = $3::BIGINT + 1)) RETURNING term`,
    [copy, host, term, by],
  );
  return taken === undefined ? undefined : Number(taken.term);
}

/** Updates a run's stage. @returns false if this host no longer owns the run */
export async function writeStage(
  ask: SqlQuery,
  { copy, host, term, hosting }: Omit<SharedRun, 'name'>,
): Promise<boolean> {
  const rows = await ask('UPDATE helio_runs SET hosting = $4 WHERE copy = $1 AND host = $2 AND term = $3 RETURNING 1', [
    copy,
    host,
    term,
    JSON.stringify(hosting),
  ]);
  return rows.length > 0;
}

/** Releases a run to any host with capacity. */
export const releaseRun = async (ask: SqlQuery, { copy, host, term }: Pick<SharedRun, 'copy' | 'host' | 'term'>) =>
  void (await ask("UPDATE helio_runs SET host = '' WHERE copy = $1 AND host = $2 AND term = $3", [copy, host, term]));

/** Deletes a run and leaves a tombstone, because earlier owners still have its folder and may be offline. */
export async function removeRun(ask: SqlQuery, { copy, host, term }: Pick<SharedRun, 'copy' | 'host' | 'term'>) {
  await ask(
    `WITH gone AS (DELETE FROM helio_runs WHERE copy = $1 AND host = $2 AND term = $3 RETURNING copy),
      files AS (DELETE FROM helio_files WHERE copy IN (SELECT copy FROM gone))
      INSERT INTO helio_files (copy, file, content) SELECT $4, copy, '' FROM gone ON CONFLICT DO NOTHING`,
    [copy, host, term, REMOVED],
  );
}

/** The run IDs in `copies` that have a tombstone, which means that the run was removed. */
export const removedOf = async (ask: SqlQuery, copies: readonly string[]): Promise<ReadonlySet<string>> =>
  new Set(
    (
      await ask("SELECT file FROM helio_files WHERE copy = $1 AND file = ANY(string_to_array($2, ','))", [
        REMOVED,
        copies.join(','),
      ])
    ).map(({ file }) => String(file)),
  );

/** Publishes a run's list entry to the other hosts. */
export const writeLine = async (
  ask: SqlQuery,
  { copy, host, term }: Omit<SharedRun, 'name' | 'hosting'>,
  line: string,
) =>
  void (await ask('UPDATE helio_runs SET line = $4 WHERE copy = $1 AND host = $2 AND term = $3', [
    copy,
    host,
    term,
    line,
  ]));

export const linesOfOthers = async (ask: SqlQuery, host: string): Promise<readonly { name: string; line: string }[]> =>
  (await ask("SELECT name, line FROM helio_runs WHERE host <> $1 AND line <> ''", [host])).map(({ name, line }) => ({
    name: String(name),
    line: String(line),
  }));

/** Stores one file of a run as text, if this host owns the run. @returns false if it is not the owner */
export async function writeFile(
  ask: SqlQuery,
  { copy, host, term }: Omit<SharedRun, 'name' | 'hosting'>,
  file: string,
  content: string,
): Promise<boolean> {
  // The row lock makes a concurrent takeover wait, so that the new owner reads this write.
  const rows = await ask(
    `WITH mine AS (SELECT copy FROM helio_runs WHERE copy = $1 AND host = $2 AND term = $3 FOR SHARE)
      INSERT INTO helio_files (copy, file, content) SELECT copy, $4, $5 FROM mine
      ON CONFLICT (copy, file) DO UPDATE SET content = EXCLUDED.content RETURNING file`,
    [copy, host, term, file, content],
  );
  return rows.length > 0;
}

/** Deletes a file from the replica. @returns false if another host now owns the run */
export async function removeFile(
  ask: SqlQuery,
  { copy, host, term }: Omit<SharedRun, 'name' | 'hosting'>,
  file: string,
): Promise<boolean> {
  const rows = await ask(
    `WITH mine AS (SELECT copy FROM helio_runs WHERE copy = $1 AND host = $2 AND term = $3 FOR SHARE),
      removed AS (DELETE FROM helio_files WHERE copy IN (SELECT copy FROM mine) AND file = $4)
      SELECT copy FROM mine`,
    [copy, host, term, file],
  );
  return rows.length > 0;
}

export const filesOf = async (ask: SqlQuery, copy: string): Promise<ReadonlyMap<string, string>> =>
  new Map(
    (await ask('SELECT file, content FROM helio_files WHERE copy = $1', [copy])).map(({ file, content }) => [
      String(file),
      String(content),
    ]),
  );

/** Reserved copy ID for cluster-wide values. The first write wins. */
const COMMON = '';

export async function agreeOn(ask: SqlQuery, what: string, offered: string): Promise<string> {
  await ask('INSERT INTO helio_files (copy, file, content) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING', [
    COMMON,
    what,
    offered,
  ]);
  return (await filesOf(ask, COMMON)).get(what) ?? offered;
}
