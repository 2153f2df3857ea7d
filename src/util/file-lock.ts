import { DatabaseSync } from 'node:sqlite';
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
    throw error;
  }
  return () => {
    if (lock.isOpen) lock.close();
  };
}

export const isLocked = (error: unknown): boolean => sqliteCode(error) === 'busy';
