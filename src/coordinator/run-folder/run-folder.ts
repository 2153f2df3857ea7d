import {
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readlinkSync,
  statSync,
  symlinkSync,
  unlinkSync,
} from 'node:fs';
import path from 'node:path';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { makeFolder } from '../../util/files.ts';
import { isDeviceName, renamePath, unlockBeforeMove } from '../../util/platform/files.ts';
import { moveBaseLinks } from './base-links.ts';
import { holdsOtherFiles, holdsRunOrModel } from './folder-contents.ts';
import { lockFolder, lockRun } from './run-lock.ts';
import { separateSecrets } from './run-secrets.ts';

/** Runs live in `runs/`, one folder each; `runs/latest` points at the newest. */

export interface NewRunFolder {
  readonly folder: string;
  /** Where an earlier run with the same name was moved to, if there was one. */
  readonly keptAs: string | undefined;
  /** Releases the lock, which is held from the folder's creation. */
  readonly unlock: () => void;
}

/**
 * Creates and locks an empty run folder. An existing run with that name is renamed to the next free number: `NAME-1`,
 * `NAME-2`, …
 * @param keepAs the new name for the existing run, instead of a number
 * @throws HelioError HELIO-1005 if another process hosts the existing run
 */
export function createRunFolder(runs: string, name: string, keepAs?: string): NewRunFolder {
  const folder = path.join(runs, name);
  if (isDeviceName(name))
    throw new HelioError('HELIO-1001', `Windows reserves the name ${name} for a device.`, 'Give the run another name.');
  makeRunsFolder(runs);
  try {
    const keptAs = existsSync(folder) ? moveAside(folder, keepAs) : undefined;
    mkdirSync(folder);
    moveBaseLinks(folder, undefined);
    const unlock = lockRun(folder);
    try {
      separateSecrets(folder);
    } catch (error) {
      unlock();
      throw error;
    }
    pointLatest(runs, name);
    return { folder, keptAs, unlock };
  } catch (error) {
    if (!/^(EEXIST|ENOENT|ENOTEMPTY)$/.test(String((error as NodeJS.ErrnoException).code)))
      throw explainSystemError(error, `create the run folder ${folder}`);
    throw new HelioError(
      'HELIO-1005',
      `Another process is starting a run in ${folder} right now.`,
      'Give this run another name.',
      { cause: error },
    );
  }
}

/** Only an earlier run is renamed to make room for a new one. @throws HelioError HELIO-1005 */
export function refuseOtherFiles(folder: string): void {
  if (!holdsOtherFiles(folder)) return;
  throw new HelioError(
    'HELIO-1005',
    `The run would be stored in ${folder}, which exists and is not a run.`,
    'Move it, give the run another name, or choose another folder with --runs.',
  );
}

function makeRunsFolder(runs: string): void {
  try {
    makeFolder(runs);
  } catch (cause) {
    if (!/^(EEXIST|ENOENT|ENOTDIR)$/.test(String((cause as NodeJS.ErrnoException).code)))
      throw explainSystemError(cause, `create the run folder in ${runs}`);
    throw new HelioError(
      'HELIO-3004',
      `Could not create the folder ${runs}: its path contains a file, or a link whose target is missing.`,
      'Mount the disk that the link leads to, or choose another folder with --runs.',
      { cause },
    );
  }
}

/** Renames a run folder while holding its lock. If several processes start the same run at once, only one succeeds. */
export function moveAside(folder: string, keepAs?: string): string {
  const unlock = lockFolder(folder);
  try {
    let number = 1;
    while (existsSync(`${folder}-${number}`)) number++;
    const keptAs = keepAs === undefined ? `${folder}-${number}` : path.join(path.dirname(folder), keepAs);
    unlockBeforeMove(unlock);
    renamePath(folder, keptAs);
    moveBaseLinks(folder, keptAs);
    return keptAs;
  } finally {
    unlock();
  }
}

const isLink = (file: string): boolean => lstatSync(file, { throwIfNoEntry: false })?.isSymbolicLink() === true;

/** Finds a run's folder, given a path or a name under `runs`. */
export function findRun(runs: string, run: string): string {
  const candidates = [path.join(runs, run), path.resolve(run)];
  // The file system may have no links.
  const isUnlinked = run === 'latest' && !isLink(candidates[0]!);
  const latest = isUnlinked ? latestRun(runs) : undefined;
  if (latest !== undefined) candidates.push(path.join(runs, latest));
  const found = candidates.find(holdsRunOrModel);
  if (found !== undefined) return found;
  const known = listRuns(runs);
  throw new HelioError(
    'HELIO-1005',
    `There is no run ${run} (looked in ${candidates.join(' and ')}).`,
    known.length === 0 ? 'Train one first: `heliotrope train RUN.yaml`.' : `Runs here: ${known.join(', ')}.`,
  );
}

/** False as soon as a removal has begun, because `removeRunFolder` deletes the run file first. */
export const isRunFolder = (folder: string): boolean => existsSync(path.join(folder, 'run.yaml'));

export function listRuns(runs: string): readonly string[] {
  if (!existsSync(runs)) return [];
  return readdirSync(runs, { withFileTypes: true })
    .filter((entry) => entry.isDirectory() && isRunFolder(path.join(runs, entry.name)))
    .map((entry) => entry.name)
    .sort();
}

export function newestRuns(runs: string): readonly string[] {
  return listRuns(runs)
    .flatMap((name) => {
      // Another process may have removed the run since it was listed.
      const createdMs = (file: string) => statSync(path.join(runs, name, file), { throwIfNoEntry: false })?.birthtimeMs;
      const ms = createdMs('run.yaml');
      // run.yaml is replaced when the run's base is renamed, but run.id never is.
      return ms === undefined ? [] : [{ name, ms: Math.min(ms, createdMs('run.id') ?? ms) }];
    })
    .sort((a, b) => b.ms - a.ms)
    .map(({ name }) => name);
}

/** The run that `latest` points to or, if that run was removed, the newest remaining one. */
export function latestRun(runs: string): string | undefined {
  const all = newestRuns(runs);
  try {
    const named = path.basename(readlinkSync(path.join(runs, 'latest')));
    return all.includes(named) ? named : all[0];
  } catch {
    return all[0];
  }
}

function pointLatest(runs: string, name: string): void {
  const link = path.join(runs, 'latest');
  try {
    // A file of that name is the user's, and stays.
    if (isLink(link)) unlinkSync(link);
    // On Windows a symbolic link needs elevation, and a junction does not. Other systems ignore the type.
    symlinkSync(name, link, 'junction');
  } catch {
    // The link is only a convenience, and some file systems have no symbolic links.
  }
}
