import { existsSync, rmSync, statSync } from 'node:fs';
import { hostname } from 'node:os';
import path from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { z } from 'zod';
import { withReserve } from '../../util/disk-reserve.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { explainDamagedLock, isLocked, lockFile } from '../../util/file-lock.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';

/**
 * Ensures that one process at a time hosts a run folder, through a lock on `run.lock.sqlite` (process IDs get reused).
 * The file is never deleted, because two processes could then lock different files of that name. `run.lock` only
 * identifies the holder in messages. Version 0.2.0 does not take this lock, so its lock on the run's database is checked
 * too.
 */
const lockIn = (folder: string): string => path.join(folder, 'run.lock.sqlite');
const databaseIn = (folder: string): string => path.join(folder, 'run.sqlite');
const holderFileIn = (folder: string): string => path.join(folder, 'run.lock');

const holderSchema = z.object({ pid: z.int(), host: z.string(), since: z.string() });
type LockHolder = z.output<typeof holderSchema>;

/** Rejects a folder that another process hosts, to prevent conflicting writes. @throws HelioError HELIO-1005 */
export function refuseIfHosted(folder: string): void {
  refuseIfLocked(lockIn(folder), folder);
  refuseIfLocked(databaseIn(folder), folder);
}

export function isHosted(folder: string): boolean {
  try {
    refuseIfHosted(folder);
    return false;
  } catch {
    return true;
  }
}

/** Probes a file read-only. Errors of the run's database other than a lock are ignored. */
export function refuseIfLocked(file: string, folder: string): void {
  if (!existsSync(file)) return;
  let probe: DatabaseSync | undefined;
  try {
    probe = new DatabaseSync(file, { readOnly: true });
    probe.prepare('SELECT COUNT(*) FROM sqlite_master').get();
  } catch (error) {
    if (file === lockIn(folder) || isLocked(error)) throw explainLock(explainDamagedLock(error, file), folder);
  } finally {
    probe?.close();
  }
}

/** Locks a run folder. @returns the unlock function @throws HelioError HELIO-1005 if another process hosts it */
export function lockRun(folder: string): () => void {
  const unlock = lockFolder(folder);
  const holder: LockHolder = { pid: process.pid, host: hostname(), since: new Date().toISOString() };
  writeFileAtomic(holderFileIn(folder), JSON.stringify(holder));
  return () => {
    rmSync(holderFileIn(folder), { force: true });
    unlock();
  };
}

/** Locks a folder briefly, as for a rename, without recording the holder. */
export function lockFolder(folder: string): () => void {
  let unlock: (() => void) | undefined;
  try {
    const { ino } = statSync(folder);
    unlock = withReserve(path.dirname(folder), () => lockFile(lockIn(folder)));
    // If the folder was renamed while this process waited, the lock is on the wrong folder.
    if (statSync(folder).ino !== ino) throw new Error('database is locked: the folder was replaced');
    refuseIfLocked(databaseIn(folder), folder);
    return unlock;
  } catch (error) {
    unlock?.();
    throw explainLock(error, folder);
  }
}

function explainLock(error: unknown, folder: string): HelioError {
  if (error instanceof HelioError) return error;
  if (!isLocked(error)) return explainSystemError(error, `lock the run in ${folder}`);
  return new HelioError(
    'HELIO-1005',
    `The run in ${folder} is being trained right now, by ${hostOf(folder)}.`,
    'Wait for it or stop it, or give this run another name.',
    { cause: error },
  );
}

function hostOf(folder: string): string {
  const holder = readRebuildable(holderFileIn(folder), holderSchema);
  // The holder may not have written `run.lock` yet.
  return holder === undefined ? 'another process' : `process ${holder.pid} on ${holder.host} since ${holder.since}`;
}
