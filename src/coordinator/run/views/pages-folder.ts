import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { pathToFileURL } from 'node:url';

/**
 * The folder of the built dashboard. The package ships it. In a clone, a background process rebuilds it if its sources
 * have changed, so that runs do not wait.
 */
export function pagesFolder(packageFolder: string): string {
  const script = path.join(packageFolder, 'scripts/build/build-web.mjs');
  if (existsSync(script)) void buildIfStale(script);
  return path.join(packageFolder, 'dist/web');
}

/** Like {@link pagesFolder}, but waits for the build if there is none yet. */
export async function builtPages(packageFolder: string): Promise<string> {
  const folder = path.join(packageFolder, 'dist/web');
  const script = path.join(packageFolder, 'scripts/build/build-web.mjs');
  if (existsSync(path.join(folder, 'report.html')) || !existsSync(script)) return folder;
  await once(spawn(process.execPath, [script], { stdio: 'ignore', windowsHide: true }), 'close').catch(() => {});
  return folder;
}

async function buildIfStale(script: string): Promise<void> {
  const { isWebCurrent } = (await import(pathToFileURL(script).href)) as { readonly isWebCurrent: () => boolean };
  if (!isWebCurrent())
    spawn(process.execPath, [script], { stdio: 'ignore', windowsHide: true })
      .on('error', () => {})
      .unref();
}
