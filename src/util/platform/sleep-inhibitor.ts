/**
 * Keeps the machine from suspending while it trains. The display may still turn off.
 *
 * A child process holds the system's lock until its stdin ends. So the lock is also released when this process is
 * killed.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';

type Command = readonly [program: string, ...args: string[]];

/** The argument is ES_CONTINUOUS | ES_SYSTEM_REQUIRED. Windows clears the state when the thread ends. */
const EXECUTION_STATE = `$k=Add-Type -Name K -PassThru -MemberDefinition '[DllImport("kernel32.dll")]public static extern uint SetThreadExecutionState(uint f);';if($k::SetThreadExecutionState([uint32]2147483649) -eq 0){exit 1};[Console]::In.ReadToEnd()`;

/** The commands that hold the lock, best first. None where nothing suspends the system, as in a container. */
export function inhibitorCommands(
  platform: NodeJS.Platform = process.platform,
  hasSystemd: boolean = existsSync('/run/systemd/system'),
): readonly Command[] {
  switch (platform) {
    case 'linux':
      // Without a login session, polkit allows only `idle`, which not every desktop honors.
      return (hasSystemd ? ['sleep', 'idle'] : []).map((what) => [
        'systemd-inhibit',
        `--what=${what}`,
        '--who=Heliotrope',
        '--why=Training',
        'cat',
      ]);
    case 'darwin':
      // Only -s holds a dark wake, in which a timer may leave the Mac. It has no effect on battery.
      return [['/usr/bin/caffeinate', '-i', '-s', '/bin/cat']];
    case 'win32':
      return [['powershell', '-NoProfile', '-NonInteractive', '-Command', EXECUTION_STATE]];
    default:
      return [];
  }
}

const POLL_MS = 10_000;
/** After this many polls without training the lock is released. The delay lets a paused island upload its update. */
const RELEASE_AFTER_POLLS = 3;

/**
 * Holds the lock while `isTraining` returns true. A failure is reported once, and training continues.
 *
 * @returns a function that releases the lock and stops polling
 */
export function keepAwakeWhile(
  isTraining: () => boolean,
  warn: (sentence: string) => void,
  commands: readonly Command[] = inhibitorCommands(),
): () => void {
  let holder: ChildProcess | undefined;
  let idlePolls = 0;
  let hasWarned = false;
  /** Commands that have failed since training last started. */
  let failures = 0;

  const hold = ([program, ...args]: Command): void => {
    const child = spawn(program, args, {
      stdio: ['pipe', 'ignore', 'ignore'],
      // Both options keep Ctrl-C from reaching the child. PowerShell exits at once if it is detached.
      detached: process.platform !== 'win32',
      windowsHide: true,
    });
    holder = child;
    const failed = (): void => {
      if (holder !== child) return;
      holder = undefined;
      if (++failures < commands.length || hasWarned) return;
      hasWarned = true;
      warn(`${program} could not keep this machine awake. If it sleeps while training, change its power settings`);
    };
    child.on('error', failed).on('exit', failed);
    child.stdin?.on('error', () => {});
  };
  const release = (): void => {
    holder?.stdin?.end();
    holder = undefined;
    failures = 0;
  };
  const timer = setInterval(() => {
    idlePolls = isTraining() ? 0 : idlePolls + 1;
    const command = commands[failures];
    if (idlePolls >= RELEASE_AFTER_POLLS) release();
    else if (idlePolls === 0 && holder === undefined && command !== undefined) hold(command);
  }, POLL_MS).unref();
  return () => {
    clearInterval(timer);
    release();
  };
}
