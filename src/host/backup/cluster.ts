/**
 * Backs up and restores a community server that uses PostgreSQL and S3. All tables are dumped from one snapshot of the
 * database. Blobs never change, but old checkpoints are deleted, so a snapshot counts only once all blobs that existed
 * around it have been copied.
 */

import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { Readable } from 'node:stream';
import { text } from 'node:stream/consumers';
import { finished } from 'node:stream/promises';
import { openBlobs } from '../../coordinator/run-folder/stores.ts';
import { listAllBlobs, s3Options } from '../../coordinator/store/s3-blobs.ts';
import { HelioError } from '../../util/errors.ts';
import { markReplicas, markRestored } from '../community/after-restore.ts';
import { Statements } from '../failover/sql-connection.ts';
import type { SqlQuery } from '../failover/tables.ts';
import { type AddFile, type Manifest, placeOf, readManifest, readVerified, writeBackup } from './backup-folder.ts';
import { revokeAllAccess } from './restored-access.ts';

export interface ClusterStores {
  /** A postgres:// URL. */
  readonly store: string;
  /** An s3:// URL. */
  readonly blobs: string;
}

const DUMP = 'database.dump';
const BLOB = /^(.+)\/blobs\/([0-9a-f]{64})$/;
const MAX_ATTEMPTS = 20;
const TABLES = "SELECT tablename FROM pg_tables WHERE schemaname = current_schema() AND tablename LIKE 'helio\\_%'";

/** @throws HelioError HELIO-1005 if the database has no community, HELIO-3006 if a store or `pg_dump` fails */
export function backUpCluster({ store, blobs }: ClusterStores, folder: string, signal: AbortSignal): Promise<Manifest> {
  return withDatabase(store, async (ask) => {
    if (!(await ask(TABLES)).some(({ tablename }) => tablename === 'helio_community'))
      throw new HelioError(
        'HELIO-1005',
        'The database in --store has no community server.',
        "Give the server's --store.",
      );
    await text(runTool('pg_dump', store, ['--version']));
    const list = (): Promise<readonly string[]> => listAllBlobs(s3Options(blobs, process.env));
    const uploads = await ask('SELECT sha256 FROM helio_uploads LIMIT 1');
    if (uploads.length > 0 && (await list()).length === 0)
      throw new HelioError(
        'HELIO-1005',
        "The bucket in --blobs has none of the server's files.",
        "Give the server's --blobs, with its prefix.",
      );
    return writeBackup(folder, signal, async (add) => {
      const copied = new Set<string>();
      await copyBlobs(blobs, await list(), copied, add);
      for (let attempt = 0; attempt < MAX_ATTEMPTS; attempt++) {
        const [before, atS] = [await list(), Date.now() / 1000];
        await ask('BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY');
        await ask('SET LOCAL idle_in_transaction_session_timeout = 0');
        const [snapshot] = await ask('SELECT pg_export_snapshot() AS id');
        if (await copyBlobs(blobs, [...before, ...(await list())], copied, add)) {
          // The hosts of the backup are not those of the restored server, and a restore uses none of its credentials.
          const tables = ['--table=helio_*', '--exclude-table-data=helio_(hosts|credentials)'];
          await add(
            DUMP,
            runTool('pg_dump', store, ['--format=custom', `--snapshot=${String(snapshot!.id)}`, ...tables]),
          );
          return { atS, runs: null };
        }
        await ask('ROLLBACK');
      }
      throw new HelioError(
        'HELIO-3006',
        `In ${MAX_ATTEMPTS} attempts, the jobs replaced their checkpoints faster than they could be copied.`,
        'Run the backup on a machine with a faster link to the bucket, or stop the hosts.',
      );
    });
  });
}

/** @returns false if a blob was deleted before it could be copied */
async function copyBlobs(url: string, names: readonly string[], copied: Set<string>, add: AddFile): Promise<boolean> {
  let isComplete = true;
  for (const name of new Set(names.filter((each) => !copied.has(each)))) {
    const [, prefix, hash] = BLOB.exec(name)!;
    const blobs = openBlobs(url, '', prefix!, {});
    try {
      await add(name, blobs.getPieces(hash!));
      copied.add(name);
    } catch (error) {
      if ((await blobs.list()).includes(hash!)) throw error;
      isComplete = false;
    }
  }
  return isComplete;
}

/**
 * Restores the blobs, and then the tables in one transaction. All credentials are revoked. After a failure, the command
 * can be repeated.
 * @throws HelioError HELIO-1006 unless the database is empty, HELIO-3001 if the backup is damaged
 */
export async function restoreCluster(
  folder: string,
  { store, blobs }: ClusterStores,
  signal: AbortSignal,
): Promise<Manifest> {
  const manifest = readManifest(folder);
  if (manifest.runs !== null)
    throw new HelioError('HELIO-1006', `${folder} is the backup of a single host.`, 'Omit --store and --blobs.');
  await withDatabase(store, async (ask) => {
    if ((await ask(TABLES)).length > 0)
      throw new HelioError(
        'HELIO-1006',
        "The database in --store already has Heliotrope's tables.",
        'Create an empty database, and name that.',
      );
    await text(runTool('pg_restore', store, ['--version']));
    for (const file of manifest.files) {
      const [, prefix, hash] = BLOB.exec(file.name) ?? [];
      const pieces = readVerified(folder, file, signal);
      if (hash === undefined) await finished(Readable.from(pieces).resume());
      else await openBlobs(blobs, '', prefix!, {}).putPieces(hash, file.bytes, pieces);
    }
    await text(runTool('pg_restore', store, ['--single-transaction', '--no-owner', '--no-acl', placeOf(folder, DUMP)]));
    await revokeAllAccess(ask);
    await markReplicas(ask);
    await markRestored(ask, manifest.atS);
  });
  return manifest;
}

async function withDatabase<T>(url: string, work: (ask: SqlQuery) => Promise<T>): Promise<T> {
  const statements = new Statements(url, 'heliotrope backup');
  const explain = (cause: Error): never => {
    const what = `The database at ${new URL(url).host} failed: ${cause.message}.`;
    throw new HelioError('HELIO-3006', what, 'Check --store and PGPASSWORD.', { cause });
  };
  return work((sql, values) => statements.ask(sql, values).catch(explain)).finally(() => statements.close());
}

/** Yields a PostgreSQL client's output. The password is not on its command line, which other users can read. */
async function* runTool(
  tool: 'pg_dump' | 'pg_restore',
  store: string,
  args: readonly string[],
): AsyncGenerator<Uint8Array> {
  const url = new URL(store);
  const password = url.searchParams.get('password') ?? decodeURIComponent(url.password);
  url.password = '';
  if (url.searchParams.has('password')) url.searchParams.delete('password');
  const connection = args.includes('--version') ? [] : ['--no-password', `--dbname=${url.href}`];
  const child = spawn(tool, [...connection, ...args], {
    env: { ...process.env, ...(password !== '' && { PGPASSWORD: password }) },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const failure = Promise.all([once(child, 'close'), text(child.stderr)]).then(
    ([[status], stderr]) => (status === 0 ? undefined : stderr.trim().slice(0, 500)),
    (error: Error) => error.message,
  );
  try {
    yield* child.stdout;
    const why = await failure;
    if (why !== undefined)
      throw new HelioError(
        'HELIO-3006',
        `${tool} failed: ${why}.`,
        "Check that PostgreSQL's client programs are installed, in the database's version.",
      );
  } finally {
    child.kill();
  }
}
