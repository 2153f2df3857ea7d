import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';

/**
 * Where the built pages of the dashboard are. The package has them; in a clone they are built when their sources have changed, in a process of its own: a run does not
 * wait for its pages.
 */
export function pagesFolder(packageFolder: string): string {
  const script = path.join(packageFolder, 'scripts/build-web.mjs');
  if (existsSync(script)) void buildWhereOld(script);
  return path.join(packageFolder, 'dist/web');
}

/** The same for who needs them now. */
export async function builtPages(packageFolder: string): Promise<string> {
  const folder = path.join(packageFolder, 'dist/web');
  const script = path.join(packageFolder, 'scripts/build-web.mjs');
  if (existsSync(path.join(folder, 'report.html')) || !existsSync(script)) return folder;
  await once(spawn(process.execPath, [script], { stdio: 'ignore' }), 'close').catch(() => {});
  return folder;
}

async function buildWhereOld(script: string): Promise<void> {
  const { isWebCurrent } = (await import(pathToFileURL(script).href)) as { readonly isWebCurrent: () => boolean };
  if (!isWebCurrent())
    spawn(process.execPath, [script], { stdio: 'ignore' })
      .on('error', () => {})
      .unref();
}
