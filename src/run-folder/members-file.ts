import { readFileSync } from 'node:fs';
import { z } from 'zod';
import { HelioError } from '../util/errors.ts';
import { writeFileAtomic } from '../util/files.ts';
import { secretFile } from './run-secrets.ts';

/** A private file of admitted islands' addresses. They have priority when the connection limit is reached. */
const fileIn = (folder: string): string => secretFile(folder, 'members.json');
const schema = z.array(z.string().max(64)).max(20_000);

/** Reads the saved island addresses. A missing or damaged file counts as empty: only connection priority suffers. */
export function readMembers(folder: string): readonly string[] {
  try {
    return schema.parse(JSON.parse(readFileSync(fileIn(folder), 'utf8')));
  } catch {
    return [];
  }
}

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
