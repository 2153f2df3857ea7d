import { constants, copyFileSync, existsSync, linkSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type Identity, identityFromPem, newIdentity } from '../../exchange/protocol/identity.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';

/**
 * Loads the key pair from a private file, and creates the file if it does not exist.
 * @throws HelioError HELIO-3001 if the file is not an Ed25519 key, HELIO-3002 to HELIO-3004 if it cannot be written
 */
export async function loadOrCreateIdentity(file: string): Promise<Identity> {
  if (!existsSync(file)) await create(file);
  try {
    return await identityFromPem(readFileSync(file, 'utf8'));
  } catch (error) {
    throw new HelioError(
      'HELIO-3001',
      `${file} is not a private Ed25519 key.`,
      'Restore it from a backup. Machines that know this key will not recognize a new one.',
      { cause: error },
    );
  }
}

/** Creates the file atomically. If two processes race, both use the winner's key. */
async function create(file: string): Promise<void> {
  const temporary = `${file}.${process.pid}.tmp`;
  const { pem } = await newIdentity();
  try {
    makeFolder(path.dirname(file));
    writeFileSync(temporary, pem, { mode: 0o600, flush: true });
    try {
      linkSync(temporary, file);
    } catch {
      // FAT, exFAT and some network shares have no hard links. This also fails if the file exists.
      copyFileSync(temporary, file, constants.COPYFILE_EXCL);
    }
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw explainSystemError(error, `write ${file}`);
  } finally {
    rmSync(temporary, { force: true });
  }
}
