import { DatabaseSync } from 'node:sqlite';
import { damagedFile } from './json-file.ts';
import { sqliteCode } from './sqlite-errors.ts';

/** How long to wait for a lock that another process may be probing. */
const BUSY_TIMEOUT_MS = 1_000;

/**
 * Acquires an exclusive operating-system lock on a file, portably through SQLite. The lock is released when the process
 * ends, even if it is killed or the machine loses power.
 *
 * @returns a function that releases the lock
 * @throws an error for which `isLocked` is true if another process holds the lock
 */
export function lockFile(file: string): () => void {
  const lock = new DatabaseSync(file);
  try {
    // SQLite's exclusive locking mode would deadlock: concurrent waiters keep their shared locks.
    lock.exec(`PRAGMA busy_timeout = ${BUSY_TIMEOUT_MS}; BEGIN EXCLUSIVE`);
  } catch (error) {
    lock.close();
    throw explainDamagedLock(error, file);
  }
  return () => {
    if (lock.isOpen) lock.close();
  };
}

/** A lock file holds no data, so deleting it loses nothing. Other errors are returned unchanged. */
export const explainDamagedLock = (error: unknown, file: string): unknown =>
  sqliteCode(error) === 'not-a-database' || sqliteCode(error) === 'corrupt'
    ? damagedFile(file, 'it is not a lock file', 'Stop the Heliotrope processes that use its folder, then delete it.')
    : error;

export const isLocked = (error: unknown): boolean => sqliteCode(error) === 'busy';
