import { DatabaseSync } from 'node:sqlite';

/** How long a look at a lock may keep it from whoever takes it. */
const LOOK_MS = 1_000;

/**
 * Takes a lock of the operating system on a file, by SQLite, which knows how to on every system: it ends with the process that has it, also when that is killed or the
 * machine loses its power.
 *
 * @returns lets it go
 * @throws what `isLocked` tells from other errors, where another process has it
 */
export function lockFile(file: string): () => void {
  const lock = new DatabaseSync(file);
  try {
    // Not SQLite's exclusive mode: in it several that wait keep what they have of the lock, and none of them gets it.
    lock.exec(`PRAGMA busy_timeout = ${LOOK_MS}; BEGIN EXCLUSIVE`);
  } catch (error) {
    lock.close();
    throw error;
  }
  return () => {
    if (lock.isOpen) lock.close();
  };
}

export const isLocked = (error: unknown): boolean => /database is locked/.test(String(error));
