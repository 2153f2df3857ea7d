import path from 'node:path';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { isLocked, lockFile } from '../../util/file-lock.ts';
import { makeFolder } from '../../util/files.ts';

/**
 * Allows one island per site. Two would both count the machine's energy and overwrite each other's log.
 * @returns a function that releases the lock
 * @throws HelioError HELIO-1005 if another process holds the lock
 */
export function lockSite(
  folder: string,
  remedy = 'Stop it first, or join without --site to have the energy estimated.',
): () => void {
  makeFolder(folder);
  try {
    return lockFile(path.join(folder, 'site.lock.sqlite'));
  } catch (error) {
    if (!isLocked(error)) throw explainSystemError(error, `lock the home in ${folder}`);
    throw new HelioError(
      'HELIO-1005',
      `Another island is already using the site in ${folder}. \`heliotrope status\` shows what it is doing.`,
      remedy,
      { cause: error },
    );
  }
}
