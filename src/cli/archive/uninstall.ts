/** "Uninstall Heliotrope": removes everything that a home has installed, except the keys and records of its earnings. */
import { spawnSync } from 'node:child_process';
import { existsSync, readdirSync, rmdirSync } from 'node:fs';
import { rm } from 'node:fs/promises';
import path from 'node:path';
import { CACHE_FOLDER } from '../../../bin/runtime.mjs';
import { PROGRAM } from '../../provider/setup/install-service.ts';
import { explainSystemError, HelioError } from '../../util/errors.ts';
import { REMOVE_FOLDER } from '../../util/platform/files.ts';
import { stateFolder } from '../../util/state-folder.ts';
import { tell } from '../common/context.ts';
import { backgroundIn, copyIn, launcherLockIn, stopPrograms, withLauncherLock } from './installed-copy.ts';

/** Folders of the state folder whose contents can be downloaded again. */
const DOWNLOADS = ['bases', 'models', 'datasets', 'downloads', 'unpacked', 'pytorch'];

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

/** @returns the message for the owner */
export async function uninstall(environment: NodeJS.ProcessEnv): Promise<string> {
  const state = path.resolve(stateFolder(environment));
  const warnings = await withLauncherLock(state, async () => {
    tell('Stopping Heliotrope. A tenant gets up to a minute of notice …');
    await stopPrograms(state, tell);
    // Both refuse while an island that was started in a terminal is running.
    const said = [heliotrope(['pytorch', 'remove'], environment), heliotrope(['provide', '--uninstall'], environment)];
    for (const name of DOWNLOADS) await remove(path.join(state, name));
    await remove(path.join(CACHE_FOLDER, 'node'));
    await remove(backgroundIn(state));
    for (const suffix of ['.new', '.old', '']) await remove(copyIn(state) + suffix);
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
