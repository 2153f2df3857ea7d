import { homedir } from 'node:os';
import path from 'node:path';

/** Pure generation of the files and commands of a user service for systemd, launchd or Windows Task Scheduler. */

export interface ServiceInput {
  readonly platform: NodeJS.Platform;
  /** The program and its first arguments: Node and the entry file. */
  readonly program: readonly string[];
  readonly name: string;
  readonly siteFile: string;
  readonly folder: string;
  /** A secret. It is stored in a file that only the owner can read, and never appears on a command line. */
  readonly link: string;
  /** For an island offered on a market: the command's arguments. {@link link} is then the market's link. */
  readonly offers?: readonly string[];
  readonly home?: string;
}

export interface ServiceFile {
  readonly file: string;
  readonly content: string;
  /** File mode: 0o600 if it contains the link. */
  readonly mode: number;
  /** Defaults to UTF-8. */
  readonly encoding?: BufferEncoding;
}

export interface Service {
  readonly files: readonly ServiceFile[];
  /** Commands, each as a program and its arguments. */
  readonly install: readonly (readonly string[])[];
  readonly uninstall: readonly (readonly string[])[];
  readonly logs: string;
  /** Any further manual step. */
  readonly note?: string;
}

const NAME = 'heliotrope-home';
const LABEL = 'org.heliotrope.home';

/** @returns undefined on an unsupported platform */
export function serviceFor(input: ServiceInput): Service | undefined {
  switch (input.platform) {
    case 'linux':
      return systemd(input);
    case 'darwin':
      return launchd(input);
    case 'win32':
      return windows(input);
    default:
      return undefined;
  }
}

const argsOf = ({ name, siteFile, offers }: ServiceInput): readonly string[] =>
  offers ?? ['join', '--name', name, '--site', siteFile];
const variableOf = ({ offers }: ServiceInput): string =>
  offers === undefined ? 'HELIOTROPE_INVITATION' : 'HELIOTROPE_MARKET';

function systemd(input: ServiceInput): Service {
  const { program, folder, link, home = homedir() } = input;
  // systemd expands % and $ in ExecStart.
  const quoted = [...program, ...argsOf(input)].map(
    (word) => `"${word.replace(/["\\]/g, '\\$&').replaceAll('%', '%%').replaceAll('$', '$$$$')}"`,
  );
  const environment = path.posix.join(folder, 'service.env');
  const unit = `[Unit]
Description=Heliotrope: this machine trains when its home has power to spare
After=network-online.target
StartLimitIntervalSec=0

[Service]
ExecStart=${quoted.join(' ')}
EnvironmentFile=${environment.replaceAll('%', '%%')}
# On SIGTERM the island leaves the run cleanly and exits with 130.
KillSignal=SIGTERM
KillMode=mixed
TimeoutStopSec=30
SuccessExitStatus=130
Restart=on-failure
RestartSec=30
# 2: invalid option; 4: refused by the coordinator.
RestartPreventExitStatus=2 4
Nice=10

[Install]
WantedBy=default.target
`;
  return {
    files: [
      { file: environment, content: `${variableOf(input)}='${link}'\n`, mode: 0o600 },
      { file: path.posix.join(home, '.config/systemd/user', `${NAME}.service`), content: unit, mode: 0o644 },
    ],
    install: [
      ['systemctl', '--user', 'daemon-reload'],
      ['systemctl', '--user', 'enable', '--now', `${NAME}.service`],
    ],
    uninstall: [
      ['systemctl', '--user', 'disable', '--now', `${NAME}.service`],
      ['systemctl', '--user', 'daemon-reload'],
    ],
    logs: `journalctl --user -u ${NAME} -f`,
    note: 'To start it at boot and keep it running after you log out: loginctl enable-linger',
  };
}

const xml = (text: string): string =>
  text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;').replaceAll('"', '&quot;');

function launchd(input: ServiceInput): Service {
  const { program, folder, link, home = homedir() } = input;
  const file = path.posix.join(home, 'Library/LaunchAgents', `${LABEL}.plist`);
  const log = path.posix.join(folder, 'service.log');
  const args = [...program, ...argsOf(input)].map((word) => `    <string>${xml(word)}</string>`);
  const content = `<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0">
<dict>
  <key>Label</key>
  <string>${LABEL}</string>
  <key>ProgramArguments</key>
  <array>
${args.join('\n')}
  </array>
  <key>EnvironmentVariables</key>
  <dict>
    <key>${variableOf(input)}</key>
    <string>${xml(link)}</string>
  </dict>
  <key>RunAtLoad</key>
  <true/>
  <key>KeepAlive</key>
  <dict>
    <key>SuccessfulExit</key>
    <false/>
  </dict>
  <key>ThrottleInterval</key>
  <integer>30</integer>
  <key>ProcessType</key>
  <string>Background</string>
  <key>StandardErrorPath</key>
  <string>${xml(log)}</string>
</dict>
</plist>
`;
  return {
    files: [{ file, content, mode: 0o600 }],
    install: [['launchctl', 'load', '-w', file]],
    uninstall: [['launchctl', 'unload', '-w', file]],
    logs: `tail -f ${log}`,
  };
}

function windows(input: ServiceInput): Service {
  const { program, folder, link } = input;
  const script = path.win32.join(folder, 'service.cmd');
  const task = path.win32.join(folder, 'service.xml');
  // In a batch file, % starts a variable.
  const word = (text: string): string => `"${text.replaceAll('"', '').replaceAll('%', '%%')}"`;
  const command = `@echo off\r\nset "${variableOf(input)}=${link.replaceAll('%', '%%')}"\r\n${[...program, ...argsOf(input)].map(word).join(' ')} 2>> ${word(path.win32.join(folder, 'service.log'))}\r\n`;
  const content = `<?xml version="1.0" encoding="UTF-16"?>
<Task version="1.2" xmlns="http://schemas.microsoft.com/windows/2004/02/mit/task">
  <RegistrationInfo><Description>Heliotrope: this machine trains when its home has power to spare</Description></RegistrationInfo>
  <Triggers><LogonTrigger><Enabled>true</Enabled></LogonTrigger></Triggers>
  <Principals><Principal id="Author"><LogonType>InteractiveToken</LogonType><RunLevel>LeastPrivilege</RunLevel></Principal></Principals>
  <Settings>
    <MultipleInstancesPolicy>IgnoreNew</MultipleInstancesPolicy>
    <DisallowStartIfOnBatteries>false</DisallowStartIfOnBatteries>
    <StopIfGoingOnBatteries>false</StopIfGoingOnBatteries>
    <ExecutionTimeLimit>PT0S</ExecutionTimeLimit>
    <Priority>7</Priority>
    <RestartOnFailure><Interval>PT1M</Interval><Count>999</Count></RestartOnFailure>
  </Settings>
  <Actions Context="Author"><Exec><Command>${xml(script)}</Command></Exec></Actions>
</Task>
`;
  return {
    files: [
      { file: script, content: command, mode: 0o600 },
      // Task Scheduler requires UTF-16 with a byte order mark.
      { file: task, content: `\ufeff${content}`, mode: 0o600, encoding: 'utf16le' },
    ],
    install: [
      ['schtasks', '/Create', '/F', '/TN', NAME, '/XML', task],
      ['schtasks', '/Run', '/TN', NAME],
    ],
    uninstall: [
      ['schtasks', '/End', '/TN', NAME],
      ['schtasks', '/Delete', '/F', '/TN', NAME],
    ],
    logs: `type ${path.win32.join(folder, 'service.log')}`,
  };
}
