import { z } from 'zod';
import type { Row, Value } from '../../coordinator/store/database.ts';
import { META_TABLE } from '../../coordinator/store/migrations.ts';
import { type Hosting, hostingSchema } from '../../run/folder/hosting-file.ts';

/**
 * What hosts of one database know together: which of them are there, and who has which run. Each statement stands alone, and may be sent again: a run changes hands by one UPDATE
 * that says whose it was. Its term, which only rises, is what the run's own store checks (`coordinator/store/fencing.ts`).
 */

export type Ask = (sql: string, values?: readonly Value[]) => Promise<readonly Row[]>;

/** Together they are one transaction. The lock: PostgreSQL's IF NOT EXISTS knows nothing of a table that another is making. */
const TABLES = `SELECT pg_advisory_xact_lock(hashtextextended('heliotrope tables', 0));
  ${META_TABLE};
  CREATE TABLE IF NOT EXISTS helio_hosts (host TEXT PRIMARY KEY, beat BIGINT NOT NULL, session BIGINT NOT NULL, told TEXT NOT NULL,
    beaten_s DOUBLE PRECISION NOT NULL);
  CREATE TABLE IF NOT EXISTS helio_runs (name TEXT PRIMARY KEY, copy TEXT NOT NULL, host TEXT NOT NULL, term BIGINT NOT NULL, hosting TEXT NOT NULL,
    line TEXT NOT NULL DEFAULT '');
  CREATE TABLE IF NOT EXISTS helio_files (copy TEXT NOT NULL, file TEXT NOT NULL, content TEXT NOT NULL, PRIMARY KEY (copy, file))`;

export const makeTables = async (ask: Ask): Promise<void> => void (await ask(TABLES));

/** What a host says of itself to the others. */
export const toldSchema = z.object({
  /** Process and machine, for people. */
  name: z.string().max(300),
  version: z.string().max(50),
  /** HOST:PORT, where the other hosts reach it. */
  addresses: z.array(z.string().max(300)).max(64),
  /** Of its certificate, in hex; null where connections are not encrypted. */
  fingerprint: z.string().max(64).nullable(),
  /** Where it keeps what of runs is not in the database; older versions do not say. */
  blobs: z.string().max(1_000).optional(),
  /** Runs that it has, and takes at most. */
  runs: z.int().min(0),
  mostRuns: z.int().min(0),
});
export type Told = z.output<typeof toldSchema>;

export interface Peer extends Told {
  readonly host: string;
}

/** A run as the database has it. */
export interface SharedRun {
  readonly name: string;
  /** Under which its files are kept: the name may change. */
  readonly copy: string;
  /** Who has it; empty: nobody. */
  readonly host: string;
  readonly term: number;
  readonly hosting: Hosting | { readonly stage: 'preparing' };
}

const sharedHosting = z.union([hostingSchema, z.object({ stage: z.literal('preparing') })]);

/** What is not understood was written by a newer version: it is not for this one. */
function runIn({ name, copy, host, term, hosting }: Row): readonly SharedRun[] {
  const { data } = sharedHosting.safeParse(JSON.parse(String(hosting)));
  if (data === undefined) return [];
  return [{ name: String(name), copy: String(copy), host: String(host), term: Number(term), hosting: data }];
}
const RUN = 'name, copy, host, term, hosting';
/** Under this name, which is no copy's, the removed ones are kept. */
const REMOVED = 'removed';

/** Runs that are not over: they are looked at once a second. */
export const runsUnderWay = async (ask: Ask): Promise<readonly SharedRun[]> =>
  (await ask(`SELECT ${RUN} FROM helio_runs WHERE hosting NOT LIKE '{"stage":"over"%'`)).flatMap(runIn);

export const runNamed = async (ask: Ask, name: string): Promise<SharedRun | undefined> =>
  (await ask(`SELECT ${RUN} FROM helio_runs WHERE name = $1`, [name])).flatMap(runIn)[0];

/** A new run, where nobody has one of that name. @returns whether it is this host's now */
export async function addRun(ask: Ask, { name, copy, host }: Pick<SharedRun, 'name' | 'copy' | 'host'>) {
  const rows = await ask(
    `INSERT INTO helio_runs (name, copy, host, term, hosting) VALUES ($1, $2, $3, 1, '{"stage":"preparing"}')
      ON CONFLICT (name) DO UPDATE SET copy = helio_runs.copy WHERE helio_runs.copy = $2 RETURNING name`,
    [name, copy, host],
  );
  return rows.length > 0;
}

/** A run that is over makes room for a new one of its name. */
export const renameRun = async (ask: Ask, { name, copy }: SharedRun, to: string): Promise<void> =>
  void (await ask('UPDATE helio_runs SET name = $3 WHERE name = $1 AND copy = $2', [name, copy, to]));

/** Takes a run from whoever had it, unless another has taken it since. @returns its new term; undefined where one has */
export async function takeRun(ask: Ask, { copy, host, term }: SharedRun, by: string): Promise<number | undefined> {
  const [taken] = await ask(
    `UPDATE helio_runs SET host = $4, term = $3::BIGINT + 1
      WHERE copy = $1 AND ((host = $2 AND term = $3) OR (host = $4 AND term = $3::BIGINT + 1)) RETURNING term`,
    [copy, host, term, by],
  );
  return taken === undefined ? undefined : Number(taken.term);
}

/** Says what becomes of a run. @returns false where it is not this host's any more */
export async function writeStage(ask: Ask, { copy, host, term, hosting }: Omit<SharedRun, 'name'>): Promise<boolean> {
  const rows = await ask('UPDATE helio_runs SET hosting = $4 WHERE copy = $1 AND host = $2 AND term = $3 RETURNING 1', [
    copy,
    host,
    term,
    JSON.stringify(hosting),
  ]);
  return rows.length > 0;
}

/** Lets a run go: whoever has room takes it. */
export const freeRun = async (ask: Ask, { copy, host, term }: Pick<SharedRun, 'copy' | 'host' | 'term'>) =>
  void (await ask("UPDATE helio_runs SET host = '' WHERE copy = $1 AND host = $2 AND term = $3", [copy, host, term]));

/** That a run was removed stays: hosts that had it before have a folder of it, and may be away. */
export async function removeRun(ask: Ask, { copy, host, term }: Pick<SharedRun, 'copy' | 'host' | 'term'>) {
  await ask(
    `WITH gone AS (DELETE FROM helio_runs WHERE copy = $1 AND host = $2 AND term = $3 RETURNING copy),
      files AS (DELETE FROM helio_files WHERE copy IN (SELECT copy FROM gone))
      INSERT INTO helio_files (copy, file, content) SELECT $4, copy, '' FROM gone ON CONFLICT DO NOTHING`,
    [copy, host, term, REMOVED],
  );
}

/** Those of some copies that were removed. */
export const removedOf = async (ask: Ask, copies: readonly string[]): Promise<ReadonlySet<string>> =>
  new Set(
    (
      await ask("SELECT file FROM helio_files WHERE copy = $1 AND file = ANY(string_to_array($2, ','))", [
        REMOVED,
        copies.join(','),
      ])
    ).map(({ file }) => String(file)),
  );

/** What lists of runs show of each, for the other hosts. */
export const writeLine = async (ask: Ask, { copy, host, term }: Omit<SharedRun, 'name' | 'hosting'>, line: string) =>
  void (await ask('UPDATE helio_runs SET line = $4 WHERE copy = $1 AND host = $2 AND term = $3', [
    copy,
    host,
    term,
    line,
  ]));

export const linesOfOthers = async (ask: Ask, host: string): Promise<readonly { name: string; line: string }[]> =>
  (await ask("SELECT name, line FROM helio_runs WHERE host <> $1 AND line <> ''", [host])).map(({ name, line }) => ({
    name: String(name),
    line: String(line),
  }));

/** A file of a run, as text; only whoever has the run writes it. @returns whether he does */
export async function writeFile(
  ask: Ask,
  { copy, host, term }: Omit<SharedRun, 'name' | 'hosting'>,
  file: string,
  content: string,
): Promise<boolean> {
  // The row is locked: whoever takes the run at this moment waits, and reads what was written.
  const rows = await ask(
    `WITH mine AS (SELECT copy FROM helio_runs WHERE copy = $1 AND host = $2 AND term = $3 FOR SHARE)
      INSERT INTO helio_files (copy, file, content) SELECT copy, $4, $5 FROM mine
      ON CONFLICT (copy, file) DO UPDATE SET content = EXCLUDED.content RETURNING file`,
    [copy, host, term, file, content],
  );
  return rows.length > 0;
}

export const filesOf = async (ask: Ask, copy: string): Promise<ReadonlyMap<string, string>> =>
  new Map(
    (await ask('SELECT file, content FROM helio_files WHERE copy = $1', [copy])).map(({ file, content }) => [
      String(file),
      String(content),
    ]),
  );

/** What all hosts have in common, as the first of them wrote it. */
const COMMON = '';

export async function agreeOn(ask: Ask, what: string, offered: string): Promise<string> {
  await ask('INSERT INTO helio_files (copy, file, content) VALUES ($1, $2, $3) ON CONFLICT DO NOTHING', [
    COMMON,
    what,
    offered,
  ]);
  return (await filesOf(ask, COMMON)).get(what) ?? offered;
}
