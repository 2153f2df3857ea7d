import path from 'node:path';
import { explainSystemError, HelioError } from '../util/errors.ts';
import { isLocked, lockFile } from '../util/file-lock.ts';
import { makeFolder } from '../util/files.ts';

/**
 * One island lives by a home at a time: two would both count what the machine draws, and write over each other's books.
 *
 * @returns lets it go
 * @throws HelioError HELIO-1005 when another process has it
 */
export function lockSite(
  folder: string,
  remedy = 'Stop it first; or join without --site, and its energy is estimated.',
): () => void {
  makeFolder(folder);
  try {
    return lockFile(path.join(folder, 'site.lock.sqlite'));
  } catch (error) {
    if (!isLocked(error)) throw explainSystemError(error, `lock the home in ${folder}`);
    throw new HelioError(
      'HELIO-1005',
      `An island lives by the home in ${folder} already: \`heliotrope status\` says what it does.`,
      remedy,
      { cause: error },
    );
  }
}
