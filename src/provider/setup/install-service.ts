import { execFileSync } from 'node:child_process';
import { chmodSync, existsSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { ENTRY } from '../../util/cli-entry.ts';
import { HelioError } from '../../util/errors.ts';
import { makeFolder, writeFileAtomic } from '../../util/files.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { type Service, serviceFor } from '../service.ts';
import { lockSite } from '../site-lock.ts';

export function serviceOf(
  name: string,
  file: string,
  folder: string,
  link: string,
  offers?: readonly string[],
): Service {
  const service = serviceFor({
    platform: process.platform,
    program: [process.execPath, '--disable-warning=ExperimentalWarning', ENTRY],
    name,
    siteFile: file,
    folder,
    link,
    ...(offers === undefined ? {} : { offers }),
  });
  if (service === undefined)
    throw new HelioError(
      'HELIO-1006',
      `Installing a service is not supported on ${process.platform}.`,
      'Run `heliotrope join LINK --site FILE` with your own service manager.',
    );
  return service;
}

function readInstalled(folder: string): readonly string[] {
  try {
    const { files } = JSON.parse(readFileSync(path.join(folder, 'service.json'), 'utf8')) as {
      readonly files?: unknown;
    };
    return Array.isArray(files) ? files.filter((file): file is string => typeof file === 'string') : [];
  } catch {
    return [];
  }
}

/** Runs a command and reports a failure. Returns whether it succeeded. */
function runOrWarn(program: string, args: readonly string[], warn: (warning: string) => void): boolean {
  try {
    execFileSync(program, args, { stdio: 'pipe', timeout: 30_000 });
    return true;
  } catch (error) {
    warn(
      `This command failed: ${program} ${args.join(' ')} (${sanitized(error instanceof Error ? error.message.split('\n')[0]! : String(error), 200)}). Run it manually.`,
    );
    return false;
  }
}

/** Writes a service's files and starts it. Returns whether it started. */
export function installService(service: Service, folder: string, warn: (warning: string) => void): boolean {
  // A service that is already running would keep its old link.
  if (readInstalled(folder).length > 0)
    for (const [program, ...args] of service.uninstall) runOrWarn(program!, args, warn);
  for (const { file: target, content, mode, encoding } of service.files) {
    makeFolder(path.dirname(target));
    writeFileAtomic(target, Buffer.from(content, encoding), mode);
    chmodSync(target, mode);
  }
  writeFileAtomic(
    path.join(folder, 'service.json'),
    JSON.stringify({ files: service.files.map(({ file: target }) => target) }),
  );
  return service.install.map(([program, ...args]) => runOrWarn(program!, args, warn)).every(Boolean);
}

/** Stops the installed service and deletes its files. Throws if an island is still running with this site. */
export function removeService(folder: string, warn: (warning: string) => void): void {
  const service = serviceOf('home', path.join(folder, 'site.yaml'), folder, 'none');
  const known = readInstalled(folder);
  if (known.length > 0) for (const [program, ...args] of service.uninstall) runOrWarn(program!, args, warn);
  // An island that was started manually would recreate the deleted files.
  if (existsSync(folder)) lockSite(folder, 'Stop it, and uninstall again.')();
  for (const file of known) rmSync(file, { force: true });
}
