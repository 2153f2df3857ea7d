/**
 * Lasting paths of runs, for exported adapters to name as their base. A run's own path passes to the next run of that
 * name, so `.bases/ID/NAME` is a link that follows the run when it is renamed.
 */

import { globSync, readlinkSync, realpathSync, symlinkSync, unlinkSync } from 'node:fs';
import path from 'node:path';
import { orUndefined } from '../../util/attempt.ts';
import { makeFolder } from '../../util/files.ts';
import { readRunId } from './run-identity.ts';

const LINKS = '.bases';

/** @returns `folder` itself if it is no run, or its runs folder can hold no link */
export function lastingPathOf(folder: string): string {
  const lasting = orUndefined(() => {
    const run = realpathSync(folder);
    const id = readRunId(run);
    if (id === undefined) return undefined;
    const link = path.join(path.dirname(run), LINKS, id, path.basename(run));
    makeFolder(path.dirname(link));
    if (orUndefined(() => realpathSync(link)) !== run) point(link, run);
    return link;
  });
  return lasting ?? folder;
}

/** @param moved the new folder of the run that was in `folder`; undefined if it is gone */
export function moveBaseLinks(folder: string, moved: string | undefined): void {
  const links = path.join(path.dirname(folder), LINKS);
  for (const link of globSync('*/*', { cwd: links }).map((name) => path.join(links, name))) {
    if (path.basename(orUndefined(() => readlinkSync(link)) ?? '') !== path.basename(folder)) continue;
    if (moved === undefined) unlinkSync(link);
    else point(link, moved);
  }
}

function point(link: string, run: string): void {
  orUndefined(() => unlinkSync(link));
  symlinkSync(path.join('..', '..', path.basename(run)), link, 'junction');
}
