import { spawnSync } from 'node:child_process';
import { chmodSync, existsSync, rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { ENTRY } from '../../../util/cli-entry.ts';
import { HelioError } from '../../../util/errors.ts';
import { writeFileAtomic } from '../../../util/files.ts';
import { readRecord } from '../../../util/json-file.ts';
import { shellCommand } from '../../../util/platform/shell.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import { type BootStart, type ServiceCommand, SUPERVISOR_FILES } from '../service/definition.ts';
import { stopSupervisors } from '../service/supervisor.ts';
import { type Service, type ServiceInput, serviceFor } from '../service.ts';
import { lockSite } from '../site-lock.ts';

/** How a service starts this installation's CLI. */
export const PROGRAM: ServiceCommand = [process.execPath, '--disable-warning=ExperimentalWarning', ENTRY];

export function serviceOf(
  name: string,
  file: string,
  folder: string,
  link: string,
  offers?: readonly string[],
  settings: Pick<ServiceInput, 'joinArguments' | 'environment' | 'noticeS' | 'home'> = {},
): Service {
  const service = serviceFor({
    platform: process.platform,
    program: PROGRAM,
    name,
    siteFile: file,
    folder,
    link,
    ...settings,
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

/** `service.json`: what an installation has to undo. */
const installedSchema = z.object({
  files: z.array(z.string()),
  enabledBoot: z.boolean().default(false),
  /** Whether the service runs the provider's page instead of an island. */
  isPage: z.literal(true).optional(),
});
type Installed = z.output<typeof installedSchema>;

/** @throws DamagedFileError, because the service may still be running */
export const installedService = (folder: string): Installed | undefined =>
  readRecord(
    path.join(folder, 'service.json'),
    installedSchema,
    'Delete it, then install the service again: `heliotrope provide LINK --install`.',
  );

const COMMAND_TIMEOUT_MS = 30_000;
/** systemctl waits for the island to stop. The unit's own timeout, which includes a lease's notice, ends that wait. */
export const STOP_TIMEOUT_MS = 3_600_000;

/** @returns why the command failed; undefined if it succeeded */
function failureOf([program, ...args]: ServiceCommand, timeout = COMMAND_TIMEOUT_MS): string | undefined {
  const { status, stderr, error } = spawnSync(program!, args, { encoding: 'utf8', timeout, windowsHide: true });
  if (status === 0) return undefined;
  return sanitized(error?.message ?? (stderr.trim().split(/\r?\n/)[0] || `exit status ${status}`), 200);
}

const succeeds = (command: ServiceCommand): boolean => failureOf(command) === undefined;

/** Runs a command and reports a failure. Returns whether it succeeded. */
export function runOrWarn(command: ServiceCommand, warn: (warning: string) => void, timeoutMs?: number): boolean {
  const failure = failureOf(command, timeoutMs);
  if (failure !== undefined) warn(`This command failed: ${shellCommand(command)} (${failure}). Run it manually.`);
  return failure === undefined;
}

/** Completes a sentence that asks the user to run a command with elevation. */
const runElevated = (command: ServiceCommand): string =>
  process.platform === 'win32'
    ? `run this in a terminal opened with "Run as administrator":\n  ${shellCommand(command)}`
    : `run:\n  sudo ${shellCommand(command)}`;

/** Renews the service's own boot entry if it may, because the path of Node can change. @returns whether there is one */
function enableBoot({ enable, isShared }: BootStart, wasEnabled: boolean): boolean {
  if (wasEnabled && isShared === true) return true;
  return succeeds(enable) || wasEnabled;
}

/** Writes a service's files and starts it, at boot too if that needs no elevation. Returns whether it started. */
export function installService(
  service: Service,
  folder: string,
  warn: (warning: string) => void,
  kind: Pick<Installed, 'isPage'> = {},
): boolean {
  const before = installedService(folder);
  // A service that is already running would keep its old link. A supervisor restarts its island by itself.
  if (before !== undefined && !existsSync(path.join(folder, SUPERVISOR_FILES.command)))
    for (const command of service.uninstall) runOrWarn(command, warn, STOP_TIMEOUT_MS);
  const files = service.files.map(({ file }) => file);
  for (const file of before?.files ?? []) if (!files.includes(file)) rmSync(file, { force: true });
  for (const { file, content, mode, encoding } of service.files) {
    writeFileAtomic(file, Buffer.from(content, encoding), mode);
    chmodSync(file, mode);
  }
  const { boot } = service;
  // First, so that the island starts outside the login session. Lingering also starts a missing service manager.
  const wasEnabled = boot === undefined || succeeds(boot.check);
  const isEnabled = boot === undefined || enableBoot(boot, wasEnabled);
  const installed: Installed = {
    ...kind,
    files,
    enabledBoot: before?.enabledBoot === true || isEnabled !== wasEnabled,
  };
  writeFileAtomic(path.join(folder, 'service.json'), JSON.stringify(installed));
  if (isEnabled && boot?.start !== undefined) succeeds(boot.start);
  const isRunning = service.install.map((command) => runOrWarn(command, warn)).every(Boolean);
  if (!isEnabled)
    warn(`The service runs only while you are logged in. To start it at boot instead, ${runElevated(boot.enable)}`);
  return isRunning;
}

function disableBoot(boot: BootStart | undefined, installed: Installed, warn: (warning: string) => void): void {
  const isOwn = boot !== undefined && (boot.isShared === true ? installed.enabledBoot : succeeds(boot.check));
  if (isOwn && !succeeds(boot.disable)) warn(`To also remove the start at boot, ${runElevated(boot.disable)}`);
}

/** Removes the installed service without stopping it, because the caller may be that service. */
export function retireService({ disable, boot }: Service, folder: string, warn: (warning: string) => void): void {
  const installed = installedService(folder);
  if (installed === undefined) return;
  for (const command of disable) runOrWarn(command, warn);
  disableBoot(boot, installed, warn);
  // A supervisor ends when its command file is deleted.
  const files = installed.files.filter((file) => path.basename(file) !== SUPERVISOR_FILES.command);
  for (const file of [...files, path.join(folder, 'service.json')]) rmSync(file, { force: true });
}

/** Stops the installed service and deletes its files. Throws if an island is still running with this site. */
export function removeService(folder: string, warn: (warning: string) => void): void {
  const installed = installedService(folder);
  if (installed !== undefined) {
    const { uninstall, boot } = serviceOf('home', path.join(folder, 'site.yaml'), folder, 'none');
    stopSupervisors(folder);
    for (const command of uninstall) runOrWarn(command, warn, STOP_TIMEOUT_MS);
    disableBoot(boot, installed, warn);
  }
  // An island that was started manually would recreate the deleted files.
  if (existsSync(folder)) lockSite(folder, 'Stop it, and uninstall again.')();
  for (const file of installed?.files ?? []) rmSync(file, { force: true });
}
