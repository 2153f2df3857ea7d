import path from 'node:path';
import type { BlobStore } from '../../coordinator/store/blobs.ts';
import { FileBlobs } from '../../coordinator/store/file-blobs.ts';
import { type GivenRun, openPostgres } from '../../coordinator/store/postgres.ts';
import type { RetryPolicy } from '../../coordinator/store/retry.ts';
import type { RunStore } from '../../coordinator/store/run-store.ts';
import { S3Blobs, s3Options } from '../../coordinator/store/s3-blobs.ts';
import { SqlRunStore } from '../../coordinator/store/sql-store.ts';
import { openSqlite } from '../../coordinator/store/sqlite.ts';
import { HelioError } from '../../util/errors.ts';
import { writeWhole } from '../../util/files.ts';
import { readJson } from './run-folder.ts';
import { findSecrets, secretFile } from './run-secrets.ts';

/** A run's stores. Where none is named, it is in the run's own folder. */
export interface StorePlaces {
  readonly store: string | undefined;
  readonly blobs: string | undefined;
}

/**
 * Opens a run's stores: as named, or as they were named when the run began.
 *
 * @param retry how long they are waited for, and who hears of it
 * @param given where several hosts share their runs out: that this one has it
 * @throws HelioError HELIO-1006 when a place is of no known kind, HELIO-3001 to 3006 when it cannot be used
 */
export async function openStores(
  named: StorePlaces,
  folder: string,
  run: string,
  retry: Partial<RetryPolicy> = {},
  given?: GivenRun,
): Promise<{ readonly store: RunStore; readonly blobs: BlobStore }> {
  const known = readJson<StorePlaces>(placesFile(folder));
  const places = { store: named.store ?? withCredentials(known?.store, folder), blobs: named.blobs ?? known?.blobs };
  const blobs = openBlobs(places.blobs, folder, run, retry);
  if (blobs instanceof S3Blobs) await blobs.requireCredentials();
  const store = await openStore(places.store, folder, run, retry, given);
  // The run is this process's now. What others left half-written costs room, and is no reason not to begin.
  await blobs
    .tidy()
    .catch((error: Error) => retry.say?.(`What was left half-written could not be removed: ${error.message}`));
  if (places.store !== undefined || places.blobs !== undefined) writePlaces(places, folder);
  return { store, blobs };
}

async function openStore(
  place: string | undefined,
  folder: string,
  run: string,
  retry: Partial<RetryPolicy>,
  given: GivenRun | undefined,
): Promise<RunStore> {
  if (place === undefined) return SqlRunStore.open(openSqlite(path.join(folder, 'run.sqlite')), run);
  if (/^postgres(ql)?:\/\//.test(place) && URL.canParse(place))
    return SqlRunStore.open(await openPostgres(place, run, retry, given), run);
  throw new HelioError(
    'HELIO-1006',
    `--store ${place} is no address of a database.`,
    'Give postgres://USER@HOST:PORT/DATABASE, or leave it out for one in the run’s folder.',
  );
}

/** @param run under whose name they are @throws HelioError HELIO-1006 when the place is of no known kind */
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
    `--blobs ${place} is no address of a blob store.`,
    'Give s3://BUCKET/PREFIX, or leave it out for files in the run’s folder.',
  );
}

const placesFile = (folder: string): string => path.join(folder, 'stores.json');

function writePlaces({ store, blobs }: StorePlaces, folder: string): void {
  keepCredentials(store, folder);
  const shareable = { store: withoutCredentials(store), blobs: withoutBlobCredentials(blobs) };
  writeWhole(placesFile(folder), `${JSON.stringify(shareable, null, 2)}\n`);
}

/** Query parameters of a database address that hold a secret (libpq: `password`, `sslpassword`). */
const CREDENTIAL = /password|secret|token/i;
const credentialsIn = (place: string): [string, string][] =>
  [...new URL(place).searchParams].filter(([name]) => CREDENTIAL.test(name));

/** The password in `user:password@` is stored nowhere: it belongs in PGPASSWORD. */
function withoutCredentials(place: string | undefined): string | undefined {
  if (place === undefined) return undefined;
  const url = new URL(place);
  url.password = '';
  for (const [name] of credentialsIn(place)) url.searchParams.delete(name);
  return url.href;
}

/** S3 keys come from the environment. Any in the address are unused. */
const withoutBlobCredentials = (place: string | undefined): string | undefined =>
  place?.replace(/^s3:\/\/[^/]*@/, 's3://').replace(/\?.*$/, '');

/** Credentials in query parameters are remembered for a resume, among the run's secrets. */
function keepCredentials(place: string | undefined, folder: string): void {
  if (place === undefined || credentialsIn(place).length === 0 || findSecrets(folder) === undefined) return;
  const kept = { store: withoutCredentials(place), parameters: Object.fromEntries(credentialsIn(place)) };
  writeWhole(secretFile(folder, 'store-credentials.json'), JSON.stringify(kept), 0o600);
}

function withCredentials(place: string | undefined, folder: string): string | undefined {
  if (place === undefined || findSecrets(folder) === undefined) return place;
  const kept = readJson<{ readonly store: string; readonly parameters: Readonly<Record<string, string>> }>(
    secretFile(folder, 'store-credentials.json'),
  );
  // They are never sent to another database than the one that they were given for.
  if (kept?.store !== place) return place;
  const url = new URL(place);
  for (const [name, value] of Object.entries(kept.parameters)) url.searchParams.set(name, value);
  return url.href;
}

/** Rewrites a `stores.json` of version 0.1.0, which kept credentials in query parameters. */
export function separateStoreCredentials(folder: string): void {
  const known = readJson<StorePlaces>(placesFile(folder));
  if (known !== undefined) writePlaces(known, folder);
}
