/** Linux: a systemd user service. With lingering, the user's service manager runs from boot to shutdown. */
import path from 'node:path';
import {
  FINAL_STATUSES,
  RESTART_S,
  SERVICE_DESCRIPTION,
  SERVICE_NAME,
  type Service,
  type ServiceDefinition,
} from './definition.ts';

/** systemd expands % and $ in ExecStart. */
const quoteArgument = (word: string): string =>
  `"${word.replace(/["\\]/g, '\\$&').replaceAll('%', '%%').replaceAll('$', '$$$$')}"`;

/** An EnvironmentFile is quoted as in a POSIX shell (systemd.exec(5)). */
const quoteValue = (value: string): string =>
  value.includes("'") ? `"${value.replace(/["\\`$]/g, '\\$&')}"` : `'${value}'`;

/** A unit with another program: as many words at the start of its command are replaced as `program` has. */
export const withProgram = (unit: string, program: readonly string[]): string =>
  unit.replace(
    new RegExp(String.raw`(?<=^ExecStart=)(?:"(?:[^"\\]|\\.)*" ){${program.length}}`, 'm'),
    () => `${program.map(quoteArgument).join(' ')} `,
  );

export function systemdService({ folder, home, user, command, environment, stopTimeoutS }: ServiceDefinition): Service {
  const environmentFile = path.posix.join(folder, 'service.env');
  const variables = Object.entries(environment).map(([name, value]) => `${name}=${quoteValue(value)}\n`);
  const unit = `[Unit]
Description=${SERVICE_DESCRIPTION}
After=network-online.target
StartLimitIntervalSec=0

[Service]
ExecStart=${command.map(quoteArgument).join(' ')}
EnvironmentFile=${environmentFile.replaceAll('%', '%%')}
# On SIGTERM the island leaves the run cleanly and exits with 130.
KillSignal=SIGTERM
KillMode=mixed
TimeoutStopSec=${stopTimeoutS}
SuccessExitStatus=130
Restart=on-failure
RestartSec=${RESTART_S}
# 2: invalid option; 4: refused by the coordinator.
RestartPreventExitStatus=${FINAL_STATUSES.join(' ')}
Nice=10

[Install]
WantedBy=default.target
`;
  return {
    files: [
      { file: environmentFile, content: variables.join(''), mode: 0o600 },
      { file: path.posix.join(home, '.config/systemd/user', `${SERVICE_NAME}.service`), content: unit, mode: 0o644 },
    ],
    install: [
      ['systemctl', '--user', 'daemon-reload'],
      ['systemctl', '--user', 'enable', '--now', `${SERVICE_NAME}.service`],
    ],
    uninstall: [
      ['systemctl', '--user', 'disable', '--now', `${SERVICE_NAME}.service`],
      ['systemctl', '--user', 'daemon-reload'],
    ],
    disable: [['systemctl', '--user', 'disable', `${SERVICE_NAME}.service`]],
    boot: {
      check: ['test', '-e', `/var/lib/systemd/linger/${user}`],
      enable: ['loginctl', '--no-ask-password', 'enable-linger', user],
      disable: ['loginctl', '--no-ask-password', 'disable-linger', user],
      isShared: true,
    },
    logs: `journalctl --user -u ${SERVICE_NAME} -f`,
  };
}
