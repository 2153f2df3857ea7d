/** Backs up and restores a community server that keeps everything in its runs folder. */

import { createReadStream, existsSync, mkdirSync, realpathSync, rmSync } from 'node:fs';
import { rm, utimes } from 'node:fs/promises';
import path from 'node:path';
import { movePaths } from '../../coordinator/config/job-paths.ts';
import { readRunFile, storeJob, writeRunFile } from '../../coordinator/config/run-file.ts';
import { findingsIn, writeFindings } from '../../coordinator/run/verification/findings-file.ts';
import { readHosting } from '../../coordinator/run-folder/hosting-file.ts';
import { listRuns } from '../../coordinator/run-folder/run-folder.ts';
import { refuseIfHosted } from '../../coordinator/run-folder/run-lock.ts';
import type { Database } from '../../coordinator/store/database.ts';
import { openSqlite } from '../../coordinator/store/sqlite.ts';
import { orUndefined } from '../../util/attempt.ts';
import { requireDiskSpace } from '../../util/disk-space.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder, syncFolder } from '../../util/files.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { renamePath } from '../../util/platform/files.ts';
import { markRestored, revokeInvitationsIn } from '../community/after-restore.ts';
import { communityFolder } from '../community/community.ts';
import { openDatabase } from '../community/database.ts';
import { ABANDONED_MS, readSnapshot, takeSnapshot } from '../community/snapshot.ts';
import {
  type AddFile,
  contentsOf,
  type Manifest,
  READ_BYTES,
  readManifest,
  readVerified,
  totalBytesOf,
  writeBackup,
  writePrivate,
} from './backup-folder.ts';
import { databaseIn, type RestoredAccess, restoreAccess } from './restored-access.ts';

const STAGING = '.restoring';
const REPLACED = '.replaced-';

/** Resolves symbolic links in the part of a path that exists. */
const realPlaceOf = (place: string): string =>
  existsSync(place) || place === path.dirname(place)
    ? realpathSync(place)
    : path.join(realPlaceOf(path.dirname(place)), path.basename(place));
const isWithin = (inner: string, outer: string): boolean => `${inner}${path.sep}`.startsWith(outer + path.sep);

function requireApart(folder: string, runs: string): void {
  if (isWithin(realPlaceOf(folder), realPlaceOf(runs)))
    throw new HelioError(
      'HELIO-1006',
      `The backup ${folder} is inside the runs folder.`,
      'Keep it elsewhere, preferably on another disk.',
    );
}

/**
 * @param askServer has the running server take a snapshot, and returns its folder
 * @throws HelioError HELIO-1005 if the runs folder has no community
 */
export async function backUpHost(
  runs: string,
  folder: string,
  askServer: () => Promise<string>,
  signal: AbortSignal,
): Promise<Manifest> {
  // A server that has moved to PostgreSQL may have left its old database behind.
  const isInCluster = listRuns(runs).some(
    (run) => unlessDamaged(() => readHosting(path.join(runs, run)))?.copy !== undefined,
  );
  if (isInCluster || !existsSync(databaseIn(runs)))
    throw new HelioError(
      'HELIO-1005',
      `${runs} has no database of a community server that this user can read.`,
      "Give the server's --runs FOLDER, as the server's user. If it uses PostgreSQL, give its --store and --blobs.",
    );
  requireApart(folder, runs);
  return writeBackup(folder, signal, async (add) => {
    // The lock keeps a stopped server from starting meanwhile.
    const lock = lockUnlessServed(runs);
    try {
      const snapshot = await (lock === undefined ? askServer() : takeSnapshot(runs, folder));
      return { atS: await moveSnapshot(snapshot, folder, add), runs: path.resolve(runs) };
    } finally {
      await lock?.close();
    }
  });
}

/** Undefined while a server holds its database. */
function lockUnlessServed(runs: string): Database | undefined {
  try {
    return openSqlite(databaseIn(runs));
  } catch (error) {
    if (error instanceof HelioError && error.code === 'HELIO-3005') return undefined;
    throw error;
  }
}

/** @returns the snapshot's time */
async function moveSnapshot(snapshot: string, folder: string, add: AddFile): Promise<number> {
  const touch = setInterval(() => void utimes(snapshot, new Date(), new Date()).catch(() => {}), ABANDONED_MS / 10);
  try {
    const { atS, files } = readSnapshot(snapshot);
    requireDiskSpace('the backup', totalBytesOf(files), folder, 'Name a folder on a larger disk.');
    for (const { name, copy, bytes, modifiedMs } of files)
      await add(name, firstBytes(path.join(snapshot, copy), bytes), modifiedMs);
    return atS;
  } finally {
    clearInterval(touch);
    await rm(snapshot, { recursive: true, force: true });
  }
}

async function* firstBytes(file: string, bytes: number): AsyncGenerator<Uint8Array> {
  if (bytes > 0) yield* createReadStream(file, { end: bytes - 1, highWaterMark: READ_BYTES });
}

export interface Restored {
  readonly manifest: Manifest;
  readonly replaced: string | null;
  readonly access: RestoredAccess;
}

/**
 * Restores a backup. The runs folder changes only after every file has been copied and verified.
 * @param mayReplace whether the folder's present contents may be moved aside, to the returned folder `replaced`
 * @throws HelioError HELIO-1006 if the folder is in use or not empty, HELIO-3001 if the backup is damaged
 */
export async function restoreHost(
  folder: string,
  runs: string,
  mayReplace: boolean,
  signal: AbortSignal,
): Promise<Restored> {
  const manifest = readManifest(folder);
  if (manifest.runs === null)
    throw new HelioError(
      'HELIO-1006',
      `${folder} is the backup of a server that uses PostgreSQL and S3.`,
      'Give an empty database in --store, and a bucket in --blobs.',
    );
  requireApart(folder, runs);
  await replaceableIn(runs, mayReplace);
  const staging = path.join(runs, STAGING);
  try {
    rmSync(staging, { recursive: true, force: true });
    requireDiskSpace(
      'the restored files',
      totalBytesOf(manifest.files),
      runs,
      'Free some space, or name another --runs FOLDER.',
    );
    makeFolder(runs);
    for (const file of manifest.files) {
      const place = path.join(staging, file.name);
      await writePrivate(place, readVerified(folder, file, signal));
      if (file.modifiedMs !== undefined) await utimes(place, new Date(), file.modifiedMs / 1000);
    }
    for (const run of listRuns(staging)) {
      relocate(path.join(staging, run), manifest.runs, runs);
      // A run whose invitations are damaged does not start.
      unlessDamaged(() => revokeInvitationsIn(path.join(staging, run)));
    }
    const present = await replaceableIn(runs, mayReplace);
    const database = await openDatabase(communityFolder(staging), undefined);
    const access = await markRestored(database.ask, manifest.atS)
      .then(() => restoreAccess(database.ask, staging, runs))
      .finally(() => database.close());
    const replaced = path.join(runs, `${REPLACED}${new Date().toISOString().replaceAll(':', '')}`);
    if (present.length > 0) mkdirSync(replaced, { mode: 0o700 });
    for (const name of present) renamePath(path.join(runs, name), path.join(replaced, name));
    for (const name of contentsOf(staging)) renamePath(path.join(staging, name), path.join(runs, name));
    syncFolder(runs);
    return { manifest, replaced: present.length > 0 ? replaced : null, access };
  } catch (error) {
    throw explainSystemError(error, `restore ${folder} to ${runs}`);
  } finally {
    rmSync(staging, { recursive: true, force: true });
  }
}

/** The entries that a restore must move aside. @throws HelioError if it may not */
async function replaceableIn(runs: string, mayReplace: boolean): Promise<readonly string[]> {
  const present = contentsOf(runs).filter((name) => name !== STAGING && !name.startsWith(REPLACED));
  try {
    if (existsSync(databaseIn(runs))) await openSqlite(databaseIn(runs)).close();
  } catch (cause) {
    // Any other error means a damaged database, which is a reason to restore.
    if (cause instanceof HelioError && cause.code === 'HELIO-3005')
      throw new HelioError('HELIO-1006', `A server is running in ${runs}.`, 'Stop it first.', { cause });
  }
  if (present.length > 0 && !mayReplace)
    throw new HelioError(
      'HELIO-1006',
      `The runs folder ${runs} is not empty.`,
      'Add --replace to move its contents aside, or name a new --runs FOLDER.',
    );
  for (const run of listRuns(runs)) refuseIfHosted(path.join(runs, run));
  return present;
}

/** A run file's paths are relative to its folder. Those that leave the runs folder must keep their targets. */
function relocate(folder: string, from: string, to: string): void {
  const [run, file] = [path.basename(folder), path.join(folder, 'run.yaml')];
  // A run that was damaged before the backup must not keep the others from being restored.
  const job = from === to ? undefined : orUndefined(() => readRunFile(file).job);
  if (job === undefined) return;
  const moved = movePaths(job, (named) => {
    const before = path.resolve(from, run, named);
    const upload = before.indexOf(`${path.sep}${path.join('.community', 'uploads')}${path.sep}`);
    const target =
      upload >= 0 ? to + before.slice(upload) : isWithin(before, from) ? to + before.slice(from.length) : before;
    return target === path.resolve(to, run, named) ? named : target;
  });
  if (writeRunFile(moved) === writeRunFile(job)) return;
  storeJob(folder, moved);
  // The base is the same under its new path, so verification continues.
  if (moved.model.base !== job.model.base) writeFindings(folder, { ...findingsIn(folder), basis: '' });
}
