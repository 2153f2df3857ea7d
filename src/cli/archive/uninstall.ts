/** "Uninstall Heliotrope": removes everything that a home has installed, except the keys and records of its earnings. */
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, rmdirSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { CACHE_FOLDER } from '../../../bin/runtime.mjs';
import { PROGRAM } from '../../energy/provider/setup/install-service.ts';
import { orUndefined } from '../../util/attempt.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { REMOVE_FOLDER } from '../../util/platform/files.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { tell } from '../common/context.ts';
import { backgroundIn, copyIn, isForeign, launcherLockIn, stopPrograms, withLauncherLock } from './installed-copy.ts';

/** Folders of the state folder whose contents can be downloaded or compiled again. */
const DOWNLOADS = ['bases', 'models', 'datasets', 'downloads', 'unpacked', 'pytorch', 'compiled-kernels'];

/** @returns its warnings, such as a step that needs an administrator */
function heliotrope(args: readonly string[], env: NodeJS.ProcessEnv): string {
  const [node, ...program] = PROGRAM;
  const { status, stderr, error } = spawnSync(node!, [...program, ...args], {
    env,
    encoding: 'utf8',
    windowsHide: true,
  });
  if (status === 0) return stderr.trim();
  throw new HelioError('HELIO-1005', 'Heliotrope could not be uninstalled.', error?.message ?? stderr.trim());
}

async function remove(file: string): Promise<void> {
  await rm(file, REMOVE_FOLDER).catch((error: unknown) => {
    throw explainSystemError(error, `delete ${file}`);
  });
}

/**
 * Deletes the downloads and the program. In a state folder that the owner has chosen, a folder such as `datasets` may be
 * the owner's, so only empty ones are deleted.
 *
 * @returns the folders that are kept
 */
export async function removeFiles(state: string, environment: NodeJS.ProcessEnv): Promise<readonly string[]> {
  const isChosen = state !== path.resolve(stateFolder({ ...environment, HELIOTROPE_HOME: '' }));
  const downloads = DOWNLOADS.map((name) => path.join(state, name));
  const copies = ['.new', '.old', ''].map((suffix) => copyIn(state) + suffix);
  const kept = isChosen ? [...downloads.filter(holdsFiles), ...[copyIn(state)].filter(isForeign)] : [];
  for (const folder of [...downloads, backgroundIn(state), ...copies]) if (!kept.includes(folder)) await remove(folder);
  return kept;
}

const holdsFiles = (folder: string): boolean =>
  existsSync(folder) && orUndefined(() => readdirSync(folder).length) !== 0;

/** @returns the message for the owner */
export async function uninstall(environment: NodeJS.ProcessEnv): Promise<string> {
  const state = path.resolve(stateFolder(environment));
  const warnings = await withLauncherLock(state, async () => {
    tell('Stopping Heliotrope. This can take a minute …');
    await stopPrograms(state, tell);
    // Both refuse while an island that was started in a terminal is running.
    const said = [heliotrope(['pytorch', 'remove'], environment), heliotrope(['provide', '--uninstall'], environment)];
    await remove(path.join(CACHE_FOLDER, 'node'));
    const folders = await removeFiles(state, environment);
    if (folders.length > 0)
      said.push(`These folders in HELIOTROPE_HOME may hold your own files, and are kept: ${folders.join(', ')}`);
    return said;
  });
  await remove(launcherLockIn(state));
  for (const folder of [state, CACHE_FOLDER])
    if (existsSync(folder) && readdirSync(folder).length === 0) rmdirSync(folder);
  const kept = existsSync(path.join(state, 'market.key'))
    ? `The only key to your earnings is kept in ${state}. Open Heliotrope again to use them, or delete that folder.`
    : `Records that cannot be recreated are kept in ${state}.`;
  return [
    'Heliotrope is uninstalled. You can delete the folder that you unpacked.',
    existsSync(state) ? kept : '',
    ...warnings,
  ]
    .filter((line) => line !== '')
    .join('\n');
}
