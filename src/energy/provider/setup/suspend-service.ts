/**
 * Stops the service while its program is replaced, and starts it again with the same arguments and variables. A file
 * records the suspension, so that a later start completes an interrupted upgrade.
 */
import { existsSync, readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { writeFileAtomic } from '../../../util/files.ts';
import { SERVICE_NAME, SUPERVISOR_FILES } from '../service/definition.ts';
import { readCommand, stopSupervisors } from '../service/supervisor.ts';
import { withProgram } from '../service/systemd.ts';
import { serviceRunning } from '../service.ts';
import { installedService, installService, PROGRAM, runOrWarn, STOP_TIMEOUT_MS } from './install-service.ts';

/** A copy of the supervisor's command file. It is empty for systemd, which has no supervisor. */
const suspensionIn = (folder: string): string => path.join(folder, 'service-suspended.json');
const UNIT = `${SERVICE_NAME}.service`;

export const stopUnit = (warn: (warning: string) => void): boolean =>
  runOrWarn(['systemctl', '--user', 'stop', UNIT], warn, STOP_TIMEOUT_MS);

/** Blocks until the service's island has left its run. It also stops a supervisor whose service was retired. */
export function suspendService(folder: string, warn: (warning: string) => void): void {
  const commandFile = path.join(folder, SUPERVISOR_FILES.command);
  const isInstalled = installedService(folder) !== undefined;
  if (existsSync(commandFile)) {
    if (isInstalled) writeFileAtomic(suspensionIn(folder), readFileSync(commandFile), 0o600);
    stopSupervisors(folder);
  } else if (isInstalled && process.platform === 'linux') {
    writeFileAtomic(suspensionIn(folder), '', 0o600);
    stopUnit(warn);
  }
}

/** Starts a suspended service with this installation's program. @returns whether one was started */
export function resumeService(folder: string, warn: (warning: string) => void): boolean {
  if (!existsSync(suspensionIn(folder))) return false;
  const isStarted = process.platform === 'linux' ? resumeUnit(folder, warn) : resumeSupervisor(folder, warn);
  rmSync(suspensionIn(folder));
  return isStarted;
}

function resumeUnit(folder: string, warn: (warning: string) => void): boolean {
  const unit = installedService(folder)?.files.find((file) => path.basename(file) === UNIT);
  if (unit === undefined || !existsSync(unit)) return false;
  writeFileAtomic(unit, withProgram(readFileSync(unit, 'utf8'), PROGRAM), 0o644);
  return [['daemon-reload'], ['start', UNIT]].every((args) => runOrWarn(['systemctl', '--user', ...args], warn));
}

function resumeSupervisor(folder: string, warn: (warning: string) => void): boolean {
  const [installed, stored] = [installedService(folder), readCommand(suspensionIn(folder))];
  if (installed === undefined || stored === undefined) return false;
  // `commandFile` appends the last argument again.
  const command = [...PROGRAM, ...stored.command.slice(PROGRAM.length, -1)];
  const service = serviceRunning({ ...stored, folder, command }, { platform: process.platform })!;
  return installService(service, folder, warn, installed.isPage ? { isPage: true } : {});
}
