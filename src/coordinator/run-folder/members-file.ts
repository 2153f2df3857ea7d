import { z } from 'zod';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import { secretFile } from './run-secrets.ts';

/** A private file of admitted islands' addresses. They have priority when the connection limit is reached. */
const fileIn = (folder: string): string => secretFile(folder, 'members.json');
const schema = z.array(z.string().max(64)).max(20_000);

/** Reads the saved island addresses. Damage does not stop the run: only connection priority suffers. */
export const readMembers = (folder: string, say?: (sentence: string) => void): readonly string[] =>
  orUndefined(() => readRebuildable(fileIn(folder), schema, say)) ?? [];

/** @returns a function that saves the addresses. A failure is reported once and does not stop the run. */
export function membersWriter(folder: string, say: (sentence: string) => void): (addresses: readonly string[]) => void {
  let failed = false;
  return (addresses) => {
    try {
      writeFileAtomic(fileIn(folder), JSON.stringify(addresses), 0o600);
      failed = false;
    } catch (error) {
      const why = error instanceof HelioError ? error.what : String(error);
      if (!failed) say(`Could not save the islands' addresses for the next restart: ${why} The run continues.`);
      failed = true;
    }
  };
}
