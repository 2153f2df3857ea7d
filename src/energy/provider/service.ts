/** Generates the files and commands of a user service for systemd, launchd or Windows Task Scheduler. */
import { homedir, userInfo } from 'node:os';
import type { Service, ServiceInput, SupervisedCommand } from './service/definition.ts';
import { launchdService } from './service/launchd.ts';
import { systemdService } from './service/systemd.ts';
import { scheduledTask } from './service/task-scheduler.ts';

export type { Service, ServiceFile, ServiceInput } from './service/definition.ts';

/** Time for an island to leave its run and exit. */
const STOP_TIMEOUT_S = 30;

/** @returns undefined on an unsupported platform */
export function serviceFor(input: ServiceInput): Service | undefined {
  return serviceRunning(commandOf(input), input);
}

/** The service that runs a given command. @returns undefined on an unsupported platform */
export function serviceRunning(
  command: SupervisedCommand,
  { platform, home = homedir(), user = currentUser() }: Pick<ServiceInput, 'platform' | 'home' | 'user'>,
): Service | undefined {
  const definition = { ...command, home, user };
  switch (platform) {
    case 'linux':
      return systemdService(definition);
    case 'darwin':
      return launchdService(definition);
    case 'win32':
      return scheduledTask(definition);
    default:
      return undefined;
  }
}

function commandOf(input: ServiceInput): SupervisedCommand {
  const { program, name, siteFile, folder, link, offers, joinArguments = [], noticeS = 0 } = input;
  return {
    folder,
    command: [...program, ...(offers ?? ['join', '--name', name, '--site', siteFile, ...joinArguments])],
    environment: { ...input.environment, [offers === undefined ? 'HELIOTROPE_INVITATION' : 'HELIOTROPE_MARKET']: link },
    stopTimeoutS: Math.ceil(noticeS) + STOP_TIMEOUT_S,
  };
}

function currentUser(): string {
  const { username } = userInfo();
  const { USERDOMAIN, COMPUTERNAME } = process.env;
  // An SSH session reports the workgroup, which is not an account's domain.
  const domain = USERDOMAIN === 'WORKGROUP' ? COMPUTERNAME : USERDOMAIN;
  return process.platform === 'win32' && domain ? `${domain}\\${username}` : username;
}
