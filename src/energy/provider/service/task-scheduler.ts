/**
 * Windows: two scheduled tasks that start the supervisor. Any user may create the first, which runs from their own
 * logon to their logoff. The second runs from boot without a stored password (S4U), and only an administrator may
 * create it.
 */
import path from 'node:path';
import { shellCommand } from '../../../util/platform/shell.ts';
import {
  commandFile,
  escapeXml,
  SERVICE_DESCRIPTION,
  SERVICE_NAME,
  type Service,
  type ServiceDefinition,
  type ServiceFile,
  SUPERVISOR_FILES,
  supervisorCommand,
} from './definition.ts';

const BOOT_TASK = `${SERVICE_NAME}-boot`;

function taskFile(file: string, start: 'logon' | 'boot', definition: ServiceDefinition): ServiceFile {
  const user = `<UserId>${escapeXml(definition.user)}</UserId>`;
  // A Windows path cannot contain a double quote.
  const quoted = supervisorCommand(definition).map((word) => `"${word}"`);
  // A console program in the user's session would open a window, and closing that window would end the service.
  const [program, ...args] =
    start === 'boot' ? quoted : ['%SystemRoot%\\System32\\conhost.exe', '--headless', ...quoted];
  // Without a UserId, a LogonTrigger applies to every user and needs elevation. The RegistrationTrigger starts
  // the boot task as soon as an administrator has created it.
  const trigger = start === 'boot' ? '<BootTrigger/><RegistrationTrigger/>' : `<LogonTrigger>${user}</LogonTrigger>`;
  const content = `<?xml version="1.0" encoding="UTF-16"?>
<Task version="1.3" xmlns="http://schemas.microsoft.com/windows/2004/02/mit/task">
  <RegistrationInfo><Description>${SERVICE_DESCRIPTION}</Description></RegistrationInfo>
  <Triggers>${trigger}</Triggers>
  <Principals>
    <Principal id="Author">
      ${user}
      <LogonType>${start === 'boot' ? 'S4U' : 'InteractiveToken'}</LogonType>
      <RunLevel>LeastPrivilege</RunLevel>
    </Principal>
  </Principals>
  <Settings>
    <MultipleInstancesPolicy>IgnoreNew</MultipleInstancesPolicy>
    <DisallowStartIfOnBatteries>false</DisallowStartIfOnBatteries>
    <StopIfGoingOnBatteries>false</StopIfGoingOnBatteries>
    <ExecutionTimeLimit>PT0S</ExecutionTimeLimit>
    <Priority>6</Priority>
    <RestartOnFailure><Interval>PT1M</Interval><Count>255</Count></RestartOnFailure>
  </Settings>
  <Actions Context="Author">
    <Exec>
      <Command>${escapeXml(program!)}</Command>
      <Arguments>${escapeXml(args.join(' '))}</Arguments>
    </Exec>
  </Actions>
</Task>
`;
  // schtasks requires UTF-16 with a byte order mark. No batch file is involved, so no code page applies to the paths.
  return { file, content: `\ufeff${content.replaceAll('\n', '\r\n')}`, mode: 0o600, encoding: 'utf16le' };
}

export function scheduledTask(definition: ServiceDefinition): Service {
  const inFolder = (name: string): string => path.win32.join(definition.folder, name);
  const logon = taskFile(inFolder('service.xml'), 'logon', definition);
  const boot = taskFile(inFolder('service-boot.xml'), 'boot', definition);
  return {
    files: [commandFile(definition, path.win32), logon, boot],
    install: [
      ['schtasks', '/Create', '/F', '/TN', SERVICE_NAME, '/XML', logon.file],
      ['schtasks', '/Run', '/TN', SERVICE_NAME],
    ],
    uninstall: [
      ['schtasks', '/End', '/TN', SERVICE_NAME],
      ['schtasks', '/Delete', '/F', '/TN', SERVICE_NAME],
    ],
    disable: [['schtasks', '/Delete', '/F', '/TN', SERVICE_NAME]],
    boot: {
      check: ['schtasks', '/Query', '/TN', BOOT_TASK],
      enable: ['schtasks', '/Create', '/F', '/TN', BOOT_TASK, '/XML', boot.file],
      start: ['schtasks', '/Run', '/TN', BOOT_TASK],
      disable: ['schtasks', '/Delete', '/F', '/TN', BOOT_TASK],
    },
    logs: shellCommand(['type', inFolder(SUPERVISOR_FILES.log)], 'win32'),
  };
}
