/** Recognizes a `train` command that repeats an interrupted one, and offers to resume that run. */
import { createHash } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import type { LocalTraining } from '../../api/train.ts';
import { readDocument } from '../../config/overrides.ts';
import { loadRun, type RunFileSource } from '../../config/run-file.ts';
import { newestRuns } from '../../run-folder/run-folder.ts';
import { isHosted } from '../../run-folder/run-lock.ts';
import { readStoredSummary } from '../../run-folder/summary-file.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { runArgument } from '../../util/run-argument.ts';

const hashFileIn = (folder: string): string => path.join(folder, 'command.sha256');

/**
 * Identifies what a command asks to train. The stored run.yaml cannot, because it does not tell a default from a
 * written value.
 *
 * @param folder the base of the run file's relative paths
 */
export const commandHash = (file: RunFileSource, folder: string, { islands, homes, torch }: LocalTraining): string =>
  createHash('sha256')
    .update(JSON.stringify([folder, readDocument(file), islands, homes, torch], withSortedKeys))
    .digest('hex');

const withSortedKeys = (_: string, value: unknown): unknown =>
  typeof value === 'object' && value !== null && !Array.isArray(value)
    ? Object.fromEntries(Object.entries(value).toSorted(([a], [b]) => (a < b ? -1 : 1)))
    : value;

/** Without the file, the run is only not offered for resuming. */
export const storeCommandHash = (folder: string, hash: string): void =>
  orUndefined(() => writeFileAtomic(hashFileIn(folder), `${hash}\n`));

/** Whether a run was stopped or killed before its end. */
export const isInterrupted = (folder: string): boolean =>
  existsSync(path.join(folder, 'run.id')) &&
  (unlessDamaged(() => readStoredSummary(folder))?.status ?? 'interrupted') === 'interrupted' &&
  !isHosted(folder);

const wasLeftBy = (hash: string, folder: string): boolean =>
  orUndefined(() => readFileSync(hashFileIn(folder), 'utf8').trim()) === hash && isInterrupted(folder);

/** The newest run that the same command left unfinished. @throws HelioError HELIO-1005 if there is none */
export function requireInterrupted(hash: string, runs: string): string {
  const folders = newestRuns(runs).map((name) => path.join(runs, name));
  const same = folders.find((folder) => wasLeftBy(hash, folder));
  if (same !== undefined) return same;
  const other = folders.find(isInterrupted);
  throw new HelioError(
    'HELIO-1005',
    `No interrupted run in ${runs} has these settings and data.`,
    `Remove --resume to start a new run.${other === undefined ? '' : ` To resume another: \`heliotrope train --resume ${runArgument(other)}\`.`}`,
  );
}

/** @returns the folder to resume, if the same command left it unfinished and the user agrees */
export async function offerToResume(
  file: RunFileSource,
  hash: string,
  runs: string,
  ask: (question: string) => Promise<boolean>,
): Promise<string | undefined> {
  const { name } = loadRun(file).job;
  const folder = path.join(runs, name);
  if (!wasLeftBy(hash, folder)) return undefined;
  return (await ask(`The run ${name} has these settings, and was interrupted. Resume it?`)) ? folder : undefined;
}
