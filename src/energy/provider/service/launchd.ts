/**
 * macOS: a launch agent, which runs while the user is logged in, and a launch daemon, which runs as that user from
 * boot. Only root can install the daemon. Both start the supervisor, so neither file holds the link.
 * macOS may deny the agent access to the local network (`util/platform/local-network.ts`).
 */
import { spawnSync } from 'node:child_process';
import path from 'node:path';
import { writeFileAtomic } from '../../../util/files.ts';
import { shellCommand, shellWord } from '../../../util/platform/shell.ts';
import {
  commandFile,
  escapeXml,
  RESTART_S,
  type Service,
  type ServiceDefinition,
  SUPERVISOR_FILES,
  type SupervisedCommand,
  supervisorCommand,
} from './definition.ts';

const AGENT = 'org.heliotrope.home';
const DAEMON = 'org.heliotrope.home.boot';
const SESSION_JOB = 'org.heliotrope.page';
const LAUNCHCTL_TIMEOUT_MS = 30_000;

const string = (text: string): string => `<string>${escapeXml(text)}</string>`;

/** Every ProcessType but Interactive is throttled, and Background is confined to efficiency cores (launchd.plist(5)). */
function propertyList(label: string, definition: SupervisedCommand & { readonly user?: string }): string {
  const { folder, user = '', stopTimeoutS } = definition;
  return `<?xml version="1.0" encoding="UTF-8"?>
<!DOCTYPE plist PUBLIC "-//Apple//DTD PLIST 1.0//EN" "http://www.apple.com/DTDs/PropertyList-1.0.dtd">
<plist version="1.0">
<dict>
  <key>Label</key>
  ${string(label)}${label === DAEMON ? `\n  <key>UserName</key>\n  ${string(user)}` : ''}
  <key>ProgramArguments</key>
  <array>
    ${supervisorCommand(definition).map(string).join('\n    ')}
  </array>
  <key>RunAtLoad</key>
  <true/>
  <key>KeepAlive</key>
  <dict>
    <key>PathState</key>
    <dict>
      <key>${escapeXml(path.posix.join(folder, SUPERVISOR_FILES.command))}</key>
      <true/>
    </dict>
  </dict>
  <key>ThrottleInterval</key>
  <integer>${RESTART_S}</integer>
  <key>ExitTimeOut</key>
  <integer>${stopTimeoutS}</integer>
  <key>ProcessType</key>
  <string>Interactive</string>
  <key>Nice</key>
  <integer>10</integer>
</dict>
</plist>
`;
}

export function launchdService(definition: ServiceDefinition): Service {
  const { folder, home, user } = definition;
  const agent = path.posix.join(home, 'Library/LaunchAgents', `${AGENT}.plist`);
  const prepared = path.posix.join(folder, `${DAEMON}.plist`);
  const daemon = `/Library/LaunchDaemons/${DAEMON}.plist`;
  const copy = shellCommand(['install', '-o', 'root', '-g', 'wheel', '-m', '644', prepared, daemon], 'darwin');
  // The daemon waits for whichever job runs the island or the page now. Either job may be absent.
  const handOver = `for job in ${AGENT} ${SESSION_JOB}; do launchctl bootout gui/$(id -u ${shellWord(user, 'darwin')})/$job 2>/dev/null || :; done`;
  return {
    files: [
      commandFile(definition, path.posix),
      { file: agent, content: propertyList(AGENT, definition), mode: 0o600 },
      { file: prepared, content: propertyList(DAEMON, definition), mode: 0o600 },
    ],
    install: [['launchctl', 'load', '-w', agent]],
    uninstall: [['launchctl', 'unload', '-w', agent]],
    // launchd reads the agent's file at login, so deleting it is enough.
    disable: [],
    boot: {
      check: ['test', '-e', daemon],
      enable: ['sh', '-c', `${copy} && launchctl bootstrap system ${daemon} && ${handOver}`],
      disable: ['sh', '-c', `launchctl bootout system/${DAEMON}; rm ${daemon}`],
    },
    logs: shellCommand(['tail', '-f', path.posix.join(folder, SUPERVISOR_FILES.log)], 'darwin'),
  };
}

/**
 * Runs a supervisor as a launchd job until the user logs out. Its command file must exist. A child process of an app
 * depends on that app's Local Network privilege (Apple's TN3179), even after the app has exited; a job has its own.
 *
 * @returns false if launchd refuses, as in a session without a desktop
 */
export function startSessionJob(definition: SupervisedCommand, env: NodeJS.ProcessEnv): boolean {
  // Outside of ~/Library/LaunchAgents, the file is not loaded at the next login.
  const file = path.join(definition.folder, `${SESSION_JOB}.plist`);
  writeFileAtomic(file, propertyList(SESSION_JOB, definition), 0o600);
  const domain = `gui/${process.getuid!()}`;
  const launchctl = (...args: string[]): boolean =>
    spawnSync('launchctl', args, { env, stdio: 'ignore', timeout: LAUNCHCTL_TIMEOUT_MS }).status === 0;
  // An earlier job stays loaded after its supervisor has ended.
  launchctl('bootout', `${domain}/${SESSION_JOB}`);
  return launchctl('bootstrap', domain, file);
}
