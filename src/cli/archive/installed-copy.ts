/**
 * The copy of an archive's program in the state folder, from which the page and its service run. The unpacked folder
 * will not do: owners move and delete it, macOS runs a downloaded app from a temporary read-only path (translocation),
 * and keeps services out of the Downloads folder. The copy's path is the same for all versions, so a start at boot that
 * an administrator has set up survives an upgrade.
 */
import { spawnSync } from 'node:child_process';
import { constants, existsSync, readdirSync, statSync } from 'node:fs';
import { copyFile, mkdir, readdir, rm } from 'node:fs/promises';
import path from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { z } from 'zod';
import { stopSupervisors } from '../../energy/provider/service/supervisor.ts';
import { stopUnit, suspendService } from '../../energy/provider/setup/suspend-service.ts';
import { askPage } from '../../energy/provider-page/page-address.ts';
import { orUndefined } from '../../util/attempt.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { isLocked, lockFile } from '../../util/file-lock.ts';
import { makeFolder } from '../../util/files.ts';
import { readRebuildable } from '../../util/json-file.ts';
import { REMOVE_FOLDER, renamePathAsync } from '../../util/platform/files.ts';

export const copyIn = (state: string): string => path.join(state, 'program');
/** The files of the supervisor that runs the page after a double-click. */
export const backgroundIn = (state: string): string => path.join(state, 'background');
export const launcherLockIn = (state: string): string => path.join(state, 'program.lock.sqlite');
export const nodeIn = (program: string): string =>
  path.join(program, 'node_modules/node/bin', process.platform === 'win32' ? 'node.exe' : 'node');

/** Longer than an upgrade, which waits for the notice period of a lease. */
const LOCK_TIMEOUT_MS = 600_000;
/** Each attempt lasts up to 2.6 s. On Windows, a stopped program's last processes and a virus scanner hold its files. */
const RENAME_ATTEMPTS = 12;

/** Runs `action` while no other launcher does, so that a second double-click waits for the first. */
export async function withLauncherLock<T>(state: string, action: () => Promise<T>): Promise<T> {
  makeFolder(state);
  const deadlineMs = performance.now() + LOCK_TIMEOUT_MS;
  let unlock: (() => void) | undefined;
  while (unlock === undefined) {
    try {
      unlock = lockFile(launcherLockIn(state));
    } catch (error) {
      if (!isLocked(error))
        throw error instanceof HelioError
          ? error
          : new HelioError(
              'HELIO-1005',
              `Heliotrope cannot write to ${state} (${(error as Error).message}).`,
              'Check that your account may change this folder and its files, and that the disk is not full.',
            );
      if (performance.now() > deadlineMs)
        throw new HelioError('HELIO-1005', 'Heliotrope is still being opened or uninstalled.', 'Try again later.');
      await sleep(100);
    }
  }
  return action().finally(unlock);
}

/** `build` is a hash of the program's files (scripts/build/archive.mjs). */
const manifestSchema = z.object({ version: z.string(), build: z.string().optional() });
const manifestOf = (program: string) => readRebuildable(path.join(program, 'package.json'), manifestSchema);

/** The size of each file in bytes, by its path (scripts/build/archive.mjs). */
const SIZES = 'file-sizes.json';

/** The first file that is missing or cut short, as after an interrupted unpacking or a virus scanner's quarantine. */
function damagedFileIn(program: string): string | undefined {
  const sizes = readRebuildable(path.join(program, SIZES), z.record(z.string(), z.number()));
  if (sizes === undefined) return SIZES;
  return Object.keys(sizes).find((file) => orUndefined(() => statSync(path.join(program, file)).size) !== sizes[file]);
}

/** Whether a folder holds something other than a copy. HELIOTROPE_HOME may name a folder with the owner's files. */
export const isForeign = (copy: string): boolean =>
  existsSync(copy) &&
  orUndefined(() => readdirSync(copy).length) !== 0 &&
  manifestOf(copy)?.build === undefined &&
  ![path.join(copy, SIZES), nodeIn(copy)].some(existsSync);

const incomplete = (source: string, file: string): HelioError =>
  new HelioError(
    'HELIO-1005',
    `The unpacked folder is incomplete: ${path.join(source, file)} is missing or damaged.`,
    'Unpack the download again, and wait until that has finished. If that does not help, download it again.',
  );

/** An older archive never replaces a newer copy, whose stored data it might not read. */
function isReplacedBy(copy: string, source: string): boolean {
  const [installed, offered] = [manifestOf(copy), manifestOf(source)];
  if (offered === undefined) throw incomplete(source, 'package.json');
  if (isForeign(copy))
    throw new HelioError(
      'HELIO-1005',
      `${copy} holds files that are not Heliotrope's.`,
      'Move that folder, or set HELIOTROPE_HOME to another one.',
    );
  if (installed === undefined) return true;
  const order = offered.version.localeCompare(installed.version, 'en', { numeric: true });
  if (order > 0 || (order === 0 && offered.build !== installed.build)) return true;
  const damaged = damagedFileIn(copy);
  if (damaged !== undefined && order < 0)
    throw new HelioError(
      'HELIO-1005',
      `${path.join(copy, damaged)} is missing or damaged, and this download is too old to repair it.`,
      `Open Heliotrope ${installed.version} or later. This is ${offered.version}.`,
    );
  return damaged !== undefined;
}

/** Stops the page and the service. Their islands leave gracefully, and rejoin at the next start. */
export async function stopPrograms(state: string, say: (sentence: string) => void): Promise<void> {
  const site = path.join(state, 'site');
  // The service is first, because it would take over the page.
  suspendService(site, say);
  stopSupervisors(backgroundIn(state));
  // After "start at boot" is turned off, its unit runs until the next boot.
  if (process.platform === 'linux' && (await askPage(site)) !== undefined) stopUnit(() => {});
}

/** `fs.cp` copies one file at a time with several calls each, and a virus scanner delays every call. */
async function copyFolder(source: string, target: string): Promise<void> {
  await mkdir(target, { recursive: true });
  const copies = (await readdir(source, { withFileTypes: true })).map((entry) => {
    const [from, to] = [path.join(source, entry.name), path.join(target, entry.name)];
    return entry.isDirectory() ? copyFolder(from, to) : copyFile(from, to, constants.COPYFILE_FICLONE);
  });
  // After a failure the target is deleted, so nothing may still write to it.
  for (const result of await Promise.allSettled(copies)) if (result.status === 'rejected') throw result.reason;
}

async function renameWhenFree(from: string, to: string): Promise<void> {
  for (let attempt = 1; ; attempt++) {
    try {
      return await renamePathAsync(from, to);
    } catch (error) {
      if (process.platform !== 'win32' || attempt === RENAME_ATTEMPTS) throw error;
    }
  }
}

/**
 * Copies the program in `source` to the state folder, unless the same build or a later version is there. Settings, keys
 * and earnings are outside the copy. A service is left suspended, for the copy to resume.
 *
 * @throws HelioError if `source` is incomplete, the disk is full, or the old copy is in use
 */
export async function updateCopy(source: string, state: string, say: (sentence: string) => void): Promise<void> {
  const copy = copyIn(state);
  if (!isReplacedBy(copy, source)) return;
  const [next, previous] = [`${copy}.new`, `${copy}.old`];
  try {
    say(`Copying Heliotrope to ${copy} …`);
    for (const folder of [next, previous]) await rm(folder, REMOVE_FOLDER);
    await copyFolder(source, next);
    const damaged = damagedFileIn(next);
    if (damaged !== undefined) throw incomplete(source, damaged);
    // The owner has approved this app. macOS would ask again for each library in it, where no dialog can appear.
    if (process.platform === 'darwin') spawnSync('/usr/bin/xattr', ['-dr', 'com.apple.quarantine', next]);
    if (existsSync(copy)) say('Stopping the previous version. This can take a minute …');
    await stopPrograms(state, say);
    if (existsSync(copy)) await renameWhenFree(copy, previous);
    await renameWhenFree(next, copy);
  } catch (error) {
    if (!existsSync(copy) && existsSync(previous)) await renamePathAsync(previous, copy);
    throw explainSystemError(error, `copy Heliotrope to ${copy}`);
  } finally {
    // The next upgrade deletes what is still in use.
    for (const folder of [next, previous]) await rm(folder, REMOVE_FOLDER).catch(() => {});
  }
}
