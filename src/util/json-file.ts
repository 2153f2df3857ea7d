/**
 * Reads the JSON and one-line files of run folders and state folders. Each such file has one function that names its schema and
 * decides what damage means: an error for a record ({@link readRecord}), or a new start for a cache or status file
 * ({@link readRebuildable}).
 */

import { existsSync, readFileSync } from 'node:fs';
import { z } from 'zod';
import { orUndefined } from './attempt.ts';
import { explainSystemError, HelioError } from './errors.ts';
import { renamePath } from './platform/files.ts';

const RESTORE = 'Restore it from a backup.';

/** A file exists, but cannot be read, is not JSON, or does not match its schema. */
export class DamagedFileError extends HelioError {}

/**
 * Checks the fields that `required` names, and returns the value unchanged. Other versions of Heliotrope write other
 * fields, which must survive.
 */
export const withFields = <T>(required: z.ZodType): z.ZodType<T> =>
  z.custom<T>().superRefine((value, context) => {
    for (const { path, message } of required.safeParse(value).error?.issues ?? [])
      context.addIssue({ code: 'custom', path, message });
  });

/** The error never quotes the content, which may be secret. */
export const damagedFile = (file: string, problem: string, remedy = RESTORE): DamagedFileError =>
  new DamagedFileError('HELIO-3001', `${file} is damaged: ${problem}.`, remedy);

/**
 * @returns undefined only if the file does not exist
 * @throws DamagedFileError HELIO-3003 or HELIO-3004 if the file cannot be read
 */
export function readStoredText(file: string): string | undefined {
  try {
    return readFileSync(file, 'utf8');
  } catch (cause) {
    // The second test covers a folder that this user may not enter, such as the home folder in some containers.
    if ((cause as NodeJS.ErrnoException).code === 'ENOENT' || !existsSync(file)) return undefined;
    const error = explainSystemError(cause, `read ${file}`);
    throw new DamagedFileError(error.code, error.what, error.remedy, { cause });
  }
}

/** Like {@link readRecord}, for a file that holds one ID, token or public key. */
export function readIdentifier(file: string, pattern: RegExp, remedy = RESTORE): string | undefined {
  const text = readStoredText(file)?.trim();
  if (text === undefined || pattern.test(text)) return text;
  throw damagedFile(file, text === '' ? 'it is empty' : 'its content has the wrong form', remedy);
}

/**
 * Reads a file whose content cannot be rebuilt.
 * @returns undefined only if the file does not exist
 * @throws DamagedFileError HELIO-3001, or HELIO-3003 or HELIO-3004 if the file cannot be read
 */
export function readRecord<T>(file: string, schema: z.ZodType<T>, remedy = RESTORE): T | undefined {
  const damaged = (problem: string) => damagedFile(file, problem, remedy);
  const text = readStoredText(file);
  if (text === undefined) return undefined;
  // Some Windows editors add a byte order mark.
  const value: unknown = orUndefined(() => JSON.parse(text.replace(/^\ufeff/, '')));
  if (value === undefined) throw damaged(text === '' ? 'it is empty' : 'it is not JSON');
  const { success, data, error } = schema.safeParse(value);
  if (success) return data;
  const key = error.issues[0]!.path.map(String).join('.').replace(/\p{C}/gu, '?').slice(0, 100);
  throw damaged(key === '' ? 'its content has the wrong form' : `${key} is missing or invalid`);
}

/** The result of `read`, or of `instead` if a file is damaged. For callers that one file must not stop. */
export function ifDamaged<T, U>(read: () => T, instead: (error: DamagedFileError) => U): T | U {
  try {
    return read();
  } catch (error) {
    if (error instanceof DamagedFileError) return instead(error);
    throw error;
  }
}

/** The result of `read`, or undefined if a file is damaged. For hints and listings, where others report the damage. */
export const unlessDamaged = <T>(read: () => T): T | undefined => ifDamaged(read, () => undefined);

type Say = (notice: string) => void;

/**
 * Reads a cache or status file, which its writer replaces.
 * @param consequence the sentence of the notice that says what is lost
 * @returns undefined if it is missing or damaged
 */
export const readRebuildable = <T>(
  file: string,
  schema: z.ZodType<T>,
  say?: Say,
  consequence = 'It is ignored until it is written again.',
): T | undefined =>
  ifDamaged(
    () => readRecord(file, schema),
    ({ what }) => void say?.(`${what} ${consequence}`),
  );

/**
 * Reads a history in order to extend it. Its loss is no reason to stop, so a damaged file is renamed to
 * `NAME.damaged`, where the next write does not replace it.
 * @throws DamagedFileError HELIO-3003 or HELIO-3004 if the file cannot be read. It may be intact, so the caller must not
 * replace it.
 */
export const readOrSetAside = <T>(
  file: string,
  schema: z.ZodType<T>,
  say?: Say,
  consequence = 'It starts again.',
): T | undefined =>
  ifDamaged(
    () => readRecord(file, schema),
    (error) => {
      const { code, what, cause } = error;
      if (code !== 'HELIO-3001' && (cause as NodeJS.ErrnoException).code !== 'EISDIR') throw error;
      const kept = `${file}.damaged`;
      orUndefined(() => renamePath(file, kept));
      say?.(`${what} ${consequence}${existsSync(file) ? '' : ` The old file is now ${kept}.`}`);
      return undefined;
    },
  );

/** For a file that is read again and again: passes on each distinct notice once. */
export function withoutRepeats(say: Say): Say {
  const said = new Set<string>();
  return (notice) => {
    if (!said.has(notice)) say(notice);
    said.add(notice);
  };
}
