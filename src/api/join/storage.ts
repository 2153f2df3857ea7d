/** Where a joining island keeps its state, how much it may keep, and what it deletes after the run. */

import path from 'node:path';
import { DiskQuota } from '../../energy/provider/run-state/disk-quota.ts';
import { ProviderRun } from '../../energy/provider/run-state/provider-run.ts';
import type { Site } from '../../energy/site/site-schema.ts';
import type { InvitationLink } from '../../exchange/protocol/invitation.ts';
import type { NodeIslandOptions } from '../../island/node/run-island.ts';
import { BaseCache, baseCacheFolder } from '../../island/node/storage/base-cache.ts';
import { openLocalBase } from '../../island/node/storage/local-base.ts';
import { runFolderIn } from '../../island/node/storage/run-state.ts';
import { stateFolder } from '../../util/state-folder.ts';
import type { JoinOptions } from './options.ts';

interface IslandStorage {
  readonly island: Pick<NodeIslandOptions, 'stateFolder' | 'cacheBytes' | 'baseCache' | 'baseFromDisk'>;
  /** With a site file: the disk quota and the history. */
  readonly provided: ProviderRun | undefined;
  /** Cleans up after an island without a site file. `provided` does so for the others. */
  cleanFinished(run: string): void;
}

export function openStorage(
  options: JoinOptions,
  site: Site | undefined,
  link: InvitationLink,
  { name, data, log }: Pick<NodeIslandOptions, 'name' | 'data' | 'log'>,
  environment: NodeJS.ProcessEnv,
): IslandStorage {
  const state = stateFolder(environment);
  const folderOf = (run: string): string =>
    options.state === undefined ? path.join(state, 'islands', `${run}-${name}`) : runFolderIn(options.state, run);
  const cacheBytes = 1e9 * options.dataCache;
  const run = { host: link.addresses[0]!, name: link.run };
  const provided = site && new ProviderRun({ ...run, site, cacheBytes, folderOf, environment, say: log });
  // A folder that the user chose, and the state of training on private data, are the user's to delete.
  const isDisposable = provided === undefined && options.state === undefined && data.kind === 'delivered';
  return {
    island: {
      stateFolder: folderOf,
      cacheBytes: provided?.cacheBytes ?? cacheBytes,
      baseCache: provided?.baseCache ?? new BaseCache(baseCacheFolder(state)),
      baseFromDisk: data.kind === 'shared' ? (offer) => openLocalBase(state, offer) : undefined,
    },
    provided,
    cleanFinished(id) {
      if (isDisposable) new DiskQuota(state, name).cleanRun(folderOf(id), false);
    },
  };
}
