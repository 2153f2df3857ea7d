import path from 'node:path';
import { type IslandLocation, regionOf } from '../../exchange/protocol/location.ts';
import type { Say } from '../../util/notices.ts';
import { siteFolder } from '../../util/state-folder.ts';
import { type OpenSite, openSite } from './control-loop.ts';
import { followSiteFile, readSiteFile } from './site-file.ts';
import { lockSite } from './site-lock.ts';

export type OpenHome = OpenSite & { readonly place: IslandLocation | undefined };

/** Locks and opens a site. Throws HELIO-1011 for an invalid site file, HELIO-1005 if another island uses it. */
export async function openHomeOf(siteFile: string, environment: NodeJS.ProcessEnv, say: Say): Promise<OpenHome> {
  const folder = siteFolder(environment);
  const unlock = lockSite(folder);
  try {
    const site = readSiteFile(siteFile);
    const open = await openSite({
      site,
      siteFile: path.resolve(siteFile),
      folder,
      say,
      changed: followSiteFile(siteFile, say),
    });
    const place = site.location.onMap ? regionOf(site.location) : undefined;
    return { ...open, place, close: () => open.close().finally(unlock) };
  } catch (error) {
    unlock();
    throw error;
  }
}
