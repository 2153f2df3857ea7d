import { existsSync, readdirSync, rmdirSync, rmSync } from 'node:fs';
import path from 'node:path';
import { providerFolders } from '../run-state/run-folders.ts';

export interface Remaining {
  /** The number of run folders that remain because they belong to other islands on this machine. */
  readonly folders: number;
  readonly isKeyKept: boolean;
}

/** Deletes an island's run folders under all its names, and the machine's key unless another island uses it. No-op without a name. */
export function forgetIsland(state: string, name: string | undefined): Remaining {
  const islands = path.join(state, 'islands');
  const all = existsSync(islands) ? readdirSync(islands) : [];
  const own = name === undefined ? [] : providerFolders(state, name);
  for (const folder of own) rmSync(folder, { recursive: true, force: true });
  const folders = all.length - own.length;
  if (folders === 0 && name !== undefined) rmSync(path.join(state, 'island.key'), { force: true });
  for (const folder of [islands, state]) if (existsSync(folder) && readdirSync(folder).length === 0) rmdirSync(folder);
  return { folders, isKeyKept: existsSync(path.join(state, 'island.key')) };
}
