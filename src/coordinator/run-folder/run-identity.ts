import { randomBytes } from 'node:crypto';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { readIdentifier } from '../../util/json-file.ts';

const fileIn = (folder: string): string => path.join(folder, 'run.id');

const RESTORE_ID =
  'Restore it from a backup, or write into it the last 8 characters of "run" in served.json. With another ID, the run would not find its progress.';

/** @returns undefined if the run has no ID yet @throws DamagedFileError */
export const readRunId = (folder: string): string | undefined =>
  readIdentifier(fileIn(folder), /^[0-9a-f]{8}$/, RESTORE_ID);

/** A run gets its ID before its stores, which hold its progress under that ID. @throws HelioError HELIO-3001 */
export function refuseLostRunId(folder: string): void {
  const has = (name: string): boolean => existsSync(path.join(folder, name));
  if (readRunId(folder) === undefined && (has('run.sqlite') || has('stores.json')))
    throw new HelioError('HELIO-3001', `${fileIn(folder)} is missing.`, RESTORE_ID);
}

/**
 * The run's name plus a random suffix, so that islands never load checkpoints of an earlier run of that name.
 * @throws HelioError HELIO-3001 if the run's ID is damaged or lost
 */
export function runIdentity(name: string, folder: string): string {
  refuseLostRunId(folder);
  if (!existsSync(fileIn(folder))) writeFileAtomic(fileIn(folder), randomBytes(4).toString('hex'));
  return `${name}-${readRunId(folder)}`;
}

/** Strips the random suffix from a run identity. */
export const nameIn = (identity: string): string => identity.replace(/-[0-9a-f]{8}$/, '');
