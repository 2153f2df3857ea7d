/**
 * Which folders of `islands/` are the provider's. Other islands of the machine share that folder. A folder is named
 * after its island, so the provider also marks its own, to recognize them after a rename.
 */
import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { orUndefined } from '../../../util/attempt.ts';
import { writeFileAtomic } from '../../../util/files.ts';

const markerIn = (folder: string): string => path.join(folder, '.provider');

/** The folders `islands/RUN-NAME` that are marked or have the island's current name. */
export function providerFolders(stateFolder: string, island: string): readonly string[] {
  const islands = path.join(stateFolder, 'islands');
  // Matching the run's id keeps `attic` from matching `my-attic`.
  const isNamed = new RegExp(`-[0-9a-f]{8}-${island}$`);
  return (orUndefined(() => readdirSync(islands)) ?? [])
    .map((name) => path.join(islands, name))
    .filter((folder) => isNamed.test(folder) || existsSync(markerIn(folder)));
}

/** Marks the current run's folder if it is in `islands/`, and those that an earlier version left unmarked. */
export function markProviderFolders(stateFolder: string, island: string, current: string): void {
  const isShared = path.resolve(current, '..') === path.resolve(stateFolder, 'islands');
  for (const folder of [...providerFolders(stateFolder, island), ...(isShared ? [current] : [])])
    if (!existsSync(markerIn(folder))) orUndefined(() => writeFileAtomic(markerIn(folder), ''));
}
