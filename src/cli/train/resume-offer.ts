/** Recognizes a `train` command that repeats an interrupted one, and offers to resume that run. */
import { createHash } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { parseDocument } from 'yaml';
import type { LocalTraining } from '../../api/train.ts';
import { readDocument } from '../../coordinator/config/overrides.ts';
import { loadRun, type RunFileSource } from '../../coordinator/config/run-file.ts';
import { newestRuns } from '../../coordinator/run-folder/run-folder.ts';
import { isHosted } from '../../coordinator/run-folder/run-lock.ts';
import { isReportedFinished, readStoredSummary } from '../../coordinator/run-folder/summary-file.ts';
import { orUndefined } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { unlessDamaged } from '../../util/json-file.ts';
import { runArgument } from '../../util/run-argument.ts';

const hashFileIn = (folder: string): string => path.join(folder, 'command.sha256');

/**
 * Identifies what a command asks to train. The stored run.yaml cannot, because it does not tell a default from a
 * written value. The second line leaves out the run's length.
 *
 * @param folder the base of the run file's relative paths
 */
export function commandHash(file: RunFileSource, folder: string, { islands, homes, torch }: LocalTraining): string {
  const document = readDocument(file);
  const stop = { ...Object(document.stop), epochs: undefined, steps: undefined, totalSteps: undefined };
  return [document, { ...document, stop }]
    .map((each) => JSON.stringify([folder, each, islands, homes, torch], withSortedKeys))
    .map((text) => createHash('sha256').update(text).digest('hex'))
    .join('\n');
}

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

const sharesLine = (line: number, hash: string, folder: string): boolean =>
  orUndefined(() => readFileSync(hashFileIn(folder), 'utf8').split('\n')[line]) === hash.split('\n')[line];

const wasLeftBy = (hash: string, folder: string): boolean => sharesLine(0, hash, folder) && isInterrupted(folder);

/** A run to resume. `undo` restores its length, for a start that is refused. */
export interface Resumed {
  readonly folder: string;
  readonly undo?: () => void;
}

/** Gives a stored run the length that `file` asks for. @throws HelioError HELIO-1005 if that leaves nothing to train */
function extend(folder: string, file: RunFileSource, hash: string): Resumed {
  const { epochs, steps, totalSteps }: Partial<Record<string, number>> = Object(readDocument(file).stop);
  const done = unlessDamaged(() => readStoredSummary(folder));
  const storedFile = path.join(folder, 'run.yaml');
  const text = readFileSync(storedFile, 'utf8');
  const stored = parseDocument(text);
  const wanted = steps ?? Math.ceil((totalSteps ?? 0) / Number(stored.get('islands')));
  const isLonger = epochs === undefined ? wanted > (done?.steps ?? 0) : epochs > (done?.work?.epochs ?? 0);
  if (!isLonger || sharesLine(0, hash, folder))
    throw new HelioError(
      'HELIO-1005',
      `${folder} has these settings, and has already trained for ${done?.steps ?? 0} steps.`,
      'To train it longer, ask for more epochs or steps. Remove --resume to start a new run.',
    );
  stored.setIn(['stop', epochs === undefined ? 'steps' : 'epochs'], epochs ?? wanted);
  if (epochs === undefined) stored.deleteIn(['stop', 'epochs']);
  writeFileAtomic(storedFile, stored.toString());
  return { folder, undo: () => writeFileAtomic(storedFile, text) };
}

/**
 * The newest run that the same command left unfinished, or else that differs only in its length and is then extended.
 * @throws HelioError HELIO-1005 if there is none
 */
export function resumeSame(file: RunFileSource, hash: string, runs: string): Resumed {
  const folders = newestRuns(runs).map((name) => path.join(runs, name));
  const same = folders.find((folder) => wasLeftBy(hash, folder));
  if (same !== undefined) return { folder: same };
  const shorter = folders.find(
    (folder) =>
      sharesLine(1, hash, folder) && (isInterrupted(folder) || (isReportedFinished(folder) && !isHosted(folder))),
  );
  if (shorter !== undefined) return extend(shorter, file, hash);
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
