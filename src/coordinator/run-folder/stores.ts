import { createReadStream, createWriteStream, existsSync } from 'node:fs';
import path from 'node:path';
import { pipeline } from 'node:stream/promises';
import { z } from 'zod';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRecord, withFields } from '../../util/json-file.ts';
import { storedJobOf } from '../config/run-file.ts';
import type { BlobStore } from '../store/blobs.ts';
import type { Transaction } from '../store/database.ts';
import { FileBlobs } from '../store/file-blobs.ts';
import { type AssignedRun, openPostgres } from '../store/postgres.ts';
import { type ListedReceipt, selectReceipts } from '../store/receipts.ts';
import type { RetryPolicy } from '../store/retry.ts';
import type { History, RunStore } from '../store/run-store.ts';
import { S3Blobs, s3Options } from '../store/s3-blobs.ts';
import { SqlRunStore, selectHistory } from '../store/sql-store.ts';
import { openSqlite } from '../store/sqlite.ts';
import { readRunId, refuseLostRunId, runIdentity } from './run-identity.ts';
import { findSecrets, secretFile } from './run-secrets.ts';

/** URLs of a run's database and blob store. Each defaults to the run's folder. */
export interface StorePlaces {
  readonly store: string | undefined;
  readonly blobs: string | undefined;
}

/**
 * Opens a run's stores at the given URLs, or at those that the run was started with.
 * @param retry how long to retry an unavailable store, and where to report it
 * @param given in a cluster, this host's ownership term
 * @throws HelioError HELIO-1006 for an unsupported URL, HELIO-3001 to HELIO-3006 if a store is unusable
 */
export async function openStores(
  named: StorePlaces,
  folder: string,
  run: string,
  retry: Partial<RetryPolicy> = {},
  given?: AssignedRun,
): Promise<{ readonly store: RunStore; readonly blobs: BlobStore }> {
  const known = readPlaces(folder);
  const places = { store: named.store ?? withCredentials(known?.store, folder), blobs: named.blobs ?? known?.blobs };
  const blobs = openBlobs(places.blobs, folder, run, retry);
  if (blobs instanceof S3Blobs) await blobs.requireCredentials();
  const store = await openStore(places.store, folder, run, retry, given);
  // Partial files from earlier processes only waste space, so a failed cleanup does not stop the run.
  await blobs.tidy().catch((error: Error) => retry.say?.(`Could not remove partially written blobs: ${error.message}`));
  if (places.store !== undefined || places.blobs !== undefined) writePlaces(places, folder);
  return { store, blobs };
}

/**
 * Opens the stores of a run that is not hosted, in order to read them. A lost ID or database must not be created again,
 * since the run would then look as if it had never trained.
 * @param scratch a folder for a copy of the database, so that the run's own folder may be read-only
 * @throws HelioError as {@link openStores}
 */
export async function openStoresToRead(folder: string, scratch?: string): ReturnType<typeof openStores> {
  const file = path.join(folder, 'run.sqlite');
  const hasEnded = existsSync(path.join(folder, 'summary.json'));
  if (hasEnded && readPlaces(folder)?.store === undefined && !existsSync(file))
    throw new HelioError(
      'HELIO-3001',
      `The run's database ${file} is missing.`,
      'Restore it from a backup. To copy only the trained model, use `heliotrope runs share`.',
    );
  const [run, places] = [runIdentity(storedJobOf(folder).name, folder), readPlaces(folder)];
  if (scratch === undefined || places?.store !== undefined)
    return openStores({ store: undefined, blobs: undefined }, folder, run);
  for (const name of ['run.sqlite', 'run.sqlite-wal'].filter((each) => existsSync(path.join(folder, each))))
    await pipeline(createReadStream(path.join(folder, name)), createWriteStream(path.join(scratch, name)));
  const blobs = openBlobs(places?.blobs, folder, run, {});
  return { store: await openStore(undefined, scratch, run, {}, undefined), blobs };
}

/**
 * `RunStore.receipts` of a run without a coordinator. Nothing is written to its folder, whose disk may be full.
 * @param shared the database of a cluster
 */
export async function storedReceipts(
  folder: string,
  skip: number,
  shared?: Transaction['query'],
  from?: number,
): Promise<readonly ListedReceipt[]> {
  // In a shared database, the receipts of an earlier release have no numbers until their run is opened.
  const select = (transaction: Transaction, run: string) =>
    selectReceipts(transaction, run, null, skip, transaction.query === shared ? undefined : from);
  return (await readStored(folder, shared, select, (store) => store.receipts(null, skip, from))) ?? [];
}

/** Like {@link storedReceipts}, for `RunStore.history`. @returns undefined if the run has no store yet */
export const storedHistory = (folder: string, shared?: Transaction['query']): Promise<History | undefined> =>
  readStored(folder, shared, selectHistory, (store) => store.history());

async function readStored<T>(
  folder: string,
  shared: Transaction['query'] | undefined,
  select: (transaction: Transaction, run: string) => Promise<T>,
  read: (store: RunStore) => Promise<T>,
): Promise<T | undefined> {
  refuseLostRunId(folder);
  if (readRunId(folder) === undefined) return undefined;
  const run = runIdentity(storedJobOf(folder).name, folder);
  const place = withCredentials(readPlaces(folder)?.store, folder);
  const file = path.join(folder, 'run.sqlite');
  if (place === undefined && existsSync(file)) {
    const database = openSqlite(file);
    return select({ query: database.read }, run).finally(() => database.close());
  }
  if (shared !== undefined) return select({ query: shared }, run);
  if (place === undefined) return undefined;
  const store = await openStore(place, folder, run, {}, undefined);
  return read(store).finally(() => store.close());
}

async function openStore(
  place: string | undefined,
  folder: string,
  run: string,
  retry: Partial<RetryPolicy>,
  given: AssignedRun | undefined,
): Promise<RunStore> {
  if (place === undefined) return SqlRunStore.open(openSqlite(path.join(folder, 'run.sqlite')), run);
  if (/^postgres(ql)?:\/\//.test(place) && URL.canParse(place))
    return SqlRunStore.open(await openPostgres(place, run, retry, given), run);
  throw new HelioError(
    'HELIO-1006',
    `--store ${place} is not a database URL.`,
    'Use postgres://USER@HOST:PORT/DATABASE, or omit the option to use a database in the run folder.',
  );
}

/** @param run the prefix under which the blobs are stored @throws HelioError HELIO-1006 for an unsupported URL */
export function openBlobs(
  place: string | undefined,
  folder: string,
  run: string,
  retry: Partial<RetryPolicy>,
): BlobStore {
  if (place === undefined) return new FileBlobs(path.join(folder, 'blobs'));
  if (place.startsWith('s3://') && URL.canParse(place)) return new S3Blobs(s3Options(place, process.env), run, retry);
  throw new HelioError(
    'HELIO-1006',
    `--blobs ${place} is not a blob store URL.`,
    'Use s3://BUCKET/PREFIX, or omit the option to use files in the run folder.',
  );
}

const placesFile = (folder: string): string => path.join(folder, 'stores.json');

const placesSchema = withFields<StorePlaces>(z.object({ store: z.url().optional(), blobs: z.url().optional() }));

/** @returns undefined for a run whose stores are in its folder @throws DamagedFileError */
const readPlaces = (folder: string): StorePlaces | undefined =>
  readRecord(
    placesFile(folder),
    placesSchema,
    'Restore it from a backup, or delete it and resume the run with the --store and --blobs that it was started with.',
  );

const credentialsSchema = z.object({ store: z.string(), parameters: z.record(z.string(), z.string()) });

/** The URL of the blob store of a run whose stores were opened. Undefined for files in its folder. */
export const blobStoreUrlOf = (folder: string): string | undefined => readPlaces(folder)?.blobs;

function writePlaces({ store, blobs }: StorePlaces, folder: string): void {
  saveCredentials(store, folder);
  const shareable = { store: withoutCredentials(store), blobs: withoutBlobCredentials(blobs) };
  writeFileAtomic(placesFile(folder), `${JSON.stringify(shareable, null, 2)}\n`);
}

/** Query parameters of a database address that hold a secret (libpq: `password`, `sslpassword`). */
const CREDENTIAL = /password|secret|token/i;
const credentialsIn = (place: string): [string, string][] =>
  [...new URL(place).searchParams].filter(([name]) => CREDENTIAL.test(name));

/** The password in `user:password@` is never stored. Set it in PGPASSWORD instead. */
function withoutCredentials(place: string | undefined): string | undefined {
  if (place === undefined) return undefined;
  const url = new URL(place);
  url.password = '';
  for (const [name] of credentialsIn(place)) url.searchParams.delete(name);
  return url.href;
}

/** S3 credentials come from the environment. Any in the URL are unused. */
const withoutBlobCredentials = (place: string | undefined): string | undefined =>
  place?.replace(/^s3:\/\/[^/]*@/, 's3://').replace(/\?.*$/, '');

/** Stores query-parameter credentials with the run's secrets, for a later resume. */
function saveCredentials(place: string | undefined, folder: string): void {
  if (place === undefined || credentialsIn(place).length === 0 || findSecrets(folder) === undefined) return;
  const saved = { store: withoutCredentials(place), parameters: Object.fromEntries(credentialsIn(place)) };
  writeFileAtomic(secretFile(folder, 'store-credentials.json'), JSON.stringify(saved), 0o600);
}

function withCredentials(place: string | undefined, folder: string): string | undefined {
  if (place === undefined || findSecrets(folder) === undefined) return place;
  const saved = readRecord(
    secretFile(folder, 'store-credentials.json'),
    credentialsSchema,
    'Restore it from a backup, or delete it and give the full database URL with --store.',
  );
  // Credentials are only ever sent to the database that they were given for.
  if (saved?.store !== place) return place;
  const url = new URL(place);
  for (const [name, value] of Object.entries(saved.parameters)) url.searchParams.set(name, value);
  return url.href;
}

/** Rewrites a `stores.json` of version 0.2.0, which kept credentials in query parameters. */
export function separateStoreCredentials(folder: string): void {
  const known = readPlaces(folder);
  if (known !== undefined) writePlaces(known, folder);
}
